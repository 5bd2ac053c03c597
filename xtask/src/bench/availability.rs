//! `cargo xtask bench availability`: measures how long work stops when a store fails.

use coordinator_servers::KUBERNETES_BIN;

use crate::error::Error;
use crate::provision::kubernetes;
use crate::shared_build;
use crate::{beside, process};

pub(super) fn run(arguments: &[String]) -> Result<(), Error> {
    let is_debug = arguments.iter().any(|it| it == "--debug");
    let has_binary = arguments.iter().any(|it| it.starts_with("--binary"));
    // The benchmark itself only waits, so it isn't optimized. Selecting an example enables the same
    // features as in the slow tests, whose dependencies are then reused.
    let mut build = shared_build::cargo("build");
    build.args(["--example=leader", "--bin=availability"]);
    process::run(build.args((is_debug && !has_binary).then_some("--bin=coordinator")))?;

    let mut bench = process::built("debug", "availability");
    let profile = if is_debug { "debug" } else { "release" };
    for argument in arguments.iter().filter(|it| *it != "--debug") {
        match argument.strip_prefix("--against=") {
            Some(revision) => {
                bench.arg("--baseline").arg(beside::build_command(revision, profile)?)
            }
            None => bench.arg(argument),
        };
    }
    if !has_binary {
        if !is_debug {
            process::build_cli(profile)?;
        }
        let cli = process::built(profile, "coordinator");
        bench.arg("--binary").arg(cli.get_program());
    }
    if let Some(programs) = kubernetes::provide()? {
        bench.env(KUBERNETES_BIN, programs.directory());
    }
    process::run_silently(&mut bench)
}
