//! Runs the backends' tests on the oldest and the newest supported servers.

use coordinator_servers::{POSTGRES_URL, REDIS_URL};

use crate::error::Error;
use crate::process::{self, cargo};
use crate::provision::versions::Versions;
use crate::report::Steps;

/// The tests in the slow tier whose outcome depends on a server's version.
const SUITES: [&str; 6] = [
    "backends",
    "coordinator-mysql",
    "features",
    "mysql_faults",
    "postgres_faults",
    "redis_faults",
];

pub(super) fn run(steps: &mut Steps) {
    let slow = [&["--slow"], &SUITES[..]].concat();
    steps.step("quick tests on the oldest servers", || test(Versions::OLDEST, &[]));
    steps
        .step("slow tests on the oldest servers", || test(Versions::OLDEST_FOR_REPLICATION, &slow));
    steps.step("quick tests on the newest servers", || test(Versions::NEWEST, &[]));
    steps.step("slow tests on the newest servers", || test(Versions::NEWEST, &slow));
}

/// Only the environment differs from the ordinary tiers, so this reuses their test binaries.
fn test(versions: Versions, arguments: &[&str]) -> Result<(), Error> {
    let mut test = cargo(["xtask", "test"]);
    test.env_remove(POSTGRES_URL).env_remove(REDIS_URL);
    process::run(test.args(arguments).envs(versions.provide()?))
}
