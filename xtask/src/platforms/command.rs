//! Builds the `coordinator` command with every store, and tries it on SQLite.

use std::path::Path;

use super::platform::{self, Platform};
use crate::error::Error;
use crate::{artifacts, packages, process};

pub(super) fn run(platform: &Platform) -> Result<(), Error> {
    let mut build = platform.cargo("build")?;
    build.args(["--locked", "--package=coordinator-cli", "--all-features"]);
    let built = artifacts::build("bin", &mut build)?;
    let missing = || Error::Unexpected("cargo didn't build the command".to_owned());
    let executable = &built.first().ok_or_else(missing)?.executable;

    let directory = platform::scratch("command")?;
    packages::write(&directory.join("crontab"), "# coordinator: name=sync\n@every 1h true\n")?;
    let run =
        |line, succeeds, text| expect(platform, executable, &directory, line, (succeeds, text));
    run("migrate", true, "")?;
    run("doctor", true, "read in")?;
    if platform.is_windows() {
        run("exec --lock job -- cmd", false, "`exec` requires Unix")?;
        run("cron crontab", false, "`cron` requires Unix")
    } else {
        run("exec --lock job -- env", true, "COORDINATOR_TOKEN=")?;
        run("cron --check crontab", true, "sync")
    }
}

/// Runs the command, and checks whether it succeeds and that it prints `text`.
fn expect(
    platform: &Platform,
    executable: &Path,
    directory: &Path,
    line: &str,
    (succeeds, text): (bool, &str),
) -> Result<(), Error> {
    let mut command = platform.command(executable);
    command.current_dir(directory).args(line.split(' '));
    command.env("COORDINATOR_URL", "sqlite:fleet.db");
    process::announce(&command);
    let output = command.output().map_err(Error::io("start the command"))?;
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    if output.status.success() == succeeds && printed.contains(text) {
        return Ok(());
    }
    Err(Error::Unexpected(format!(
        "`coordinator {line}` should print `{text}`, but ended with {} and printed:\n{printed}",
        output.status
    )))
}
