//! `cargo xtask ci`: runs every check that must pass before a change lands.
//!
//! Many tests spend their time waiting for leases to expire, so the CPU-bound checks run alongside
//! them at the lowest priority. Only the simulation and the models are built in release mode.
//! Everything else reuses the test build.

use std::env;
use std::ffi::OsStr;
use std::process::{Command, Stdio};

use coordinator_servers::{Kubernetes, MySql};

use crate::background::{self, Background};
use crate::error::Error;
use crate::process::{self, cargo};
use crate::provision::{Servers, Store, kubernetes, languages, mysql};
use crate::report::Steps;
use crate::{bindings, docs, examples, models, packages, script_lints, sim, test};

/// Demo seeds. Each produces different faults and handoffs.
const SEEDS: [&str; 2] = ["1", "2"];

/// The number of seeds to simulate. Using a count instead of a time limit gives slow and fast
/// machines the same coverage.
const SIMULATED_SEEDS: &str = "12000";
const CLOCKLESS_SEEDS: &str = "2000";

/// Soak arguments, to be followed by the store name. This seed covers most fault types, and
/// `release-check` covers them all.
const ONE_MINUTE: [&str; 5] = ["--minutes", "1", "--seed", "1", "--backend"];

/// The internal flag that selects the background checks.
const BACKGROUND_CHECKS: &str = "--background-checks";

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    match arguments {
        [] => everything(),
        [only] if only == BACKGROUND_CHECKS => background_checks(),
        [argument, ..] => Err(Error::Usage(format!(
            "unexpected argument `{argument}` for `ci`"
        ))),
    }
}

fn everything() -> Result<(), Error> {
    let mut steps = Steps::default();
    let mut totals = test::Totals::default();
    steps.step("format", || {
        process::run(&mut cargo(["fmt", "--all", "--check"]))
    });
    // Install these now, because the slow tier may be using the package manager later.
    steps.step("Python and Node", || languages::if_available(|| Ok(())));
    steps.step("eslint", script_lints::eslint);
    steps.step("ruff", script_lints::ruff);
    // This is the only step that builds the demo without the `servers` feature.
    steps.step("first demo", || {
        process::run(&mut cargo(["run", "-p", "coordinator-demo"]))
    });
    steps.step("quick tests", || test::run_as_command(&[], &mut totals));
    // Cargo locks a profile's directory while it builds, so build everything before the lints start.
    steps.step("build slow tests", || test::build_all().map(drop));
    // Including an example makes cargo select the same features as for the tests.
    steps.step("build soak", || {
        process::run(&mut cargo([
            "build",
            "--workspace",
            "--all-features",
            "--bin=soak",
            "--example=leader",
        ]))
    });
    let mut built = Vec::new();
    steps.step("build examples", || {
        examples::build(&[]).map(|examples| built = examples)
    });
    let checks = start_idle("background-checks", &["ci", BACKGROUND_CHECKS]);
    steps.step("slow tests", || {
        test::run_as_command(&["--slow"], &mut totals)
    });
    steps.step("examples", || examples::run_each(&built));
    let soak = |store| {
        let mut soak = process::built("debug", "soak");
        soak.args(ONE_MINUTE).arg(store);
        soak
    };
    let redis = Background::start("soak-on-redis", &mut soak("redis"));
    steps.step("soak on Postgres", || {
        process::run_silently(&mut soak("postgres"))
    });
    steps.step("soak on Redis", || redis?.finish());
    steps.step("demo", demo);
    steps.step("demo on Postgres", || demo_on("Postgres", Store::Postgres));
    steps.step("demo on Redis", || demo_on("Redis", Store::Redis));
    steps.step("background checks", || checks?.finish());
    steps.step("bindings tests", || {
        languages::if_available(bindings::test_for_ci)
    });
    steps.step("demo on MySQL", || {
        demo_at("MySQL", mysql::start()?.as_ref().map(MySql::url))
    });
    steps.step("demo on Kubernetes", || {
        demo_at(
            "Kubernetes",
            kubernetes::start()?.as_ref().map(Kubernetes::url),
        )
    });
    // The released programs are frozen with 500 ms timeouts, so they need an idle machine.
    steps.step("packages", packages::run);
    steps.step("every test in one tier", test::check_coverage);
    let outcome = steps.finish();
    println!("{}", totals.in_libtest_format());
    outcome
}

/// Starts another xtask command at the lowest priority.
fn start_idle(name: &'static str, arguments: &[&str]) -> Result<Background, Error> {
    let ours = env::current_exe().map_err(Error::io("find the xtask executable"))?;
    Background::start(name, background::idle(ours).args(arguments))
}

fn background_checks() -> Result<(), Error> {
    let mut steps = Steps::default();
    steps.step("release build", || {
        process::build_release(&process::CHECKERS)
    });
    steps.step("lints", lints);
    steps.step("build bindings", || {
        languages::if_available(bindings::build_for_ci)
    });
    steps.step("bindings lints", || languages::if_available(bindings::lint));
    // Order matters: each step overwrites the other's output.
    steps.step("public API", || docs::api(&[]));
    steps.step("docs", docs::build);
    steps.step("models", || models::run(&[]));
    steps.step("simulation", || sim::run(&["--seeds", SIMULATED_SEEDS]));
    steps.step("clockless simulation", || {
        sim::run(&[sim::CLOCKLESS, "--seeds", CLOCKLESS_SEEDS])
    });
    steps.finish()
}

fn lints() -> Result<(), Error> {
    let deny = ["--", "-D", "warnings"];
    process::run(cargo(["clippy", "--workspace", "--all-targets", "--all-features"]).args(deny))?;
    // The benchmarks' third-party clients are outside the workspace.
    let peers = ["--manifest-path", "tests/peers/Cargo.toml"];
    process::run(cargo(["fmt", "--check"]).args(peers))?;
    let mut clippy = cargo(["clippy", "--locked", "--target-dir"]);
    clippy.arg(process::target_dir().join("peers"));
    process::run(clippy.args(peers).args(deny))?;
    // The default build of the CLI has code that `--all-features` leaves out.
    process::run(cargo(["clippy", "-p", "coordinator-cli"]).args(deny))?;
    // Features are additive, so the runtime must compile with none enabled.
    process::run(cargo(["clippy", "-p", "coordinator-node", "--no-default-features"]).args(deny))
}

/// Returns a command for the demo, which was built along with the examples.
fn demo_program() -> Command {
    let mut demo = process::built("debug", "examples/demo");
    demo.current_dir(process::root()).stdin(Stdio::null());
    demo
}

fn demo() -> Result<(), Error> {
    for seed in SEEDS {
        process::run(demo_program().args(["--seed", seed]))?;
    }
    Ok(())
}

fn demo_on(name: &str, store: Store) -> Result<(), Error> {
    let servers = Servers::if_available(store)?;
    let no_url = || Error::Server("the server has no URL".to_owned());
    let url = servers.as_ref().map(|it| it.url(store).ok_or_else(no_url));
    demo_at(name, url.transpose()?)
}

/// Runs the demo against a real store, killing and freezing real processes.
fn demo_at(name: &str, url: Option<impl AsRef<OsStr>>) -> Result<(), Error> {
    let Some(url) = url else {
        println!("SKIPPED the demo on {name}: no server available");
        return Ok(());
    };
    // Don't print the URL, which may contain a password.
    process::run_as(
        &format!("the demo on {name}"),
        demo_program().arg("--backend").arg(url),
    )
}
