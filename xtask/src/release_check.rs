//! `cargo xtask release-check`: runs the hours-long checks that find rare failures.

use crate::error::Error;
use crate::process::{self, cargo};
use crate::report::Steps;
use crate::{mutants, platforms, sim, soak};

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    if let Some(argument) = arguments.first() {
        return Err(Error::Usage(format!("unexpected argument `{argument}` for `release-check`")));
    }
    let mut steps = Steps::default();
    steps.step("tests", tests);
    steps.step("Redis faults and topologies with fred", tests_with_fred);
    steps.step("demo (release build)", || {
        process::run(&mut cargo(["run", "--release", "--example", "demo"]))
    });
    steps.step("other platforms", || platforms::run(&[]));
    steps.step("simulation", || sim::run(&["--minutes", "60"]));
    steps.step("clockless simulation", || sim::run(&[sim::CLOCKLESS, "--seeds", "100000"]));
    steps.step("mutants", || mutants::run(&[]));
    steps.step("soak on Postgres", || soak::run(&["--backend", "postgres"]));
    steps.step("soak on Redis", || soak::run(&["--backend", "redis"]));
    steps.step("soak on SQLite", || soak::run(&["--backend", "sqlite"]));
    steps.finish()
}

fn tests() -> Result<(), Error> {
    let mut command = cargo(["xtask", "test", "--all"]);
    command.env("COORDINATOR_TEST_FULL_QUEUE", "1");
    command.env("COORDINATOR_TEST_CHANGES", "50");
    command.env("COORDINATOR_TEST_TIMEOUT", "1800");
    process::run(&mut command)
}

fn tests_with_fred() -> Result<(), Error> {
    ["--slow", "--extended"].into_iter().try_for_each(|tier| {
        let mut command = cargo(["xtask", "test", tier, "redis_faults", "redis_topologies"]);
        process::run(command.env("COORDINATOR_TEST_REDIS_CLIENTS", "fred"))
    })
}
