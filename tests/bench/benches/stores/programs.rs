//! The executables that `cargo xtask bench` builds for the benchmarks.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};
use coordinator_harness::Program;

pub(crate) fn test_node() -> Result<PathBuf> {
    path_in("COORDINATOR_TEST_NODE")
}

pub(crate) fn peers() -> Result<PathBuf> {
    path_in("COORDINATOR_TEST_PEERS")
}

pub(crate) fn coordinator() -> Result<PathBuf> {
    path_in("COORDINATOR_TEST_CLI")
}

/// Returns a `coordinator` command for the store at `url`.
pub(crate) fn cli(url: &str) -> Result<Command> {
    let mut command = Command::new(coordinator()?);
    command.env("COORDINATOR_URL", url).stdin(Stdio::null());
    Ok(command)
}

/// Shuts down `exec` or `cron`. After `SIGKILL`, their releaser would keep using the store.
pub(crate) async fn stop(mut process: Program) -> Result<()> {
    process.terminate()?;
    process.end().await?;
    Ok(())
}

fn path_in(variable: &str) -> Result<PathBuf> {
    let path = env::var_os(variable).map(PathBuf::from);
    path.with_context(|| {
        format!("{variable} is not set; run this benchmark with `cargo xtask bench`")
    })
}
