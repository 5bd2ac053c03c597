//! Packs the command with its man pages, shell completions and licenses.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::notices::Notices;
use super::output::{Artifact, File, Output, archive_folder};
use super::platform::Platform;
use super::{compile, files};
use crate::error::Error;
use crate::process;

/// Each shell, and the file name that it looks for.
const COMPLETIONS: [(&str, &str); 4] = [
    ("bash", "coordinator.bash"),
    ("fish", "coordinator.fish"),
    ("powershell", "_coordinator.ps1"),
    ("zsh", "_coordinator"),
];

pub(super) fn build(platform: &Platform, notices: &Notices, output: &Output) -> Result<(), Error> {
    let (parent, name) = (files::scratch("archive")?, archive_folder(platform));
    let folder = parent.join(&name);
    files::create_directory(&folder)?;
    let command = compile::command(platform, output.profile)?;
    files::copy(&command, &folder.join(platform.executable()))?;
    notices.write(Artifact::Command, platform, &folder)?;
    // The command generates its own documentation, so that takes a build that runs here.
    write_documentation(&compile::command(Platform::host()?, output.profile)?, &folder)?;

    let mut tar = Command::new(tar());
    // Otherwise, macOS adds a file with each file's extended attributes.
    tar.current_dir(parent).env("COPYFILE_DISABLE", "1");
    if cfg!(target_os = "linux") {
        // Otherwise, files that root extracts would belong to the builder's user ID.
        tar.args(["--owner=0", "--group=0"]);
    }
    let archive = output.directory().join(File::Archive(platform).pattern());
    process::run(tar.arg("-caf").arg(archive).arg(name))
}

fn write_documentation(command: &Path, folder: &Path) -> Result<(), Error> {
    process::run(Command::new(command).args(["man", "--into"]).arg(folder.join("man")))?;
    let completions = folder.join("completions");
    files::create_directory(&completions)?;
    COMPLETIONS.into_iter().try_for_each(|(shell, name)| {
        let script = process::output(Command::new(command).args(["completions", shell]))?;
        files::write(&completions.join(name), &script)
    })
}

/// Returns the system's `tar`. On Windows, `PATH` may have Git's first, which can't handle zip files.
pub(super) fn tar() -> PathBuf {
    let windows = env::var_os("SystemRoot").filter(|_| cfg!(windows));
    windows.map_or_else(|| "tar".into(), |it| Path::new(&it).join(r"System32\tar.exe"))
}
