//! Setup shared by the test targets.

use std::path::Path;
use std::process::Stdio;

use tokio::process::Command;

/// Returns the binary under test. Set `COORDINATOR_TEST_CLI` to test another build, such as an
/// earlier release.
pub(crate) fn binary() -> String {
    std::env::var("COORDINATOR_TEST_CLI")
        .unwrap_or_else(|_| env!("CARGO_BIN_EXE_coordinator").into())
}

/// Clears a command's environment and gives it its own home directory, store and group. Its output
/// is captured, and the process is killed on drop.
pub(crate) fn isolate(command: &mut Command, home: &Path, url: &str, group: &str) {
    command
        .env_clear()
        .env("HOME", home)
        .env("TZ", "UTC")
        .env("COORDINATOR_URL", url)
        .env("COORDINATOR_GROUP", group)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
}
