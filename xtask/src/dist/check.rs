//! Installs each artifact as a user would, and runs its quick start.

mod quick_start;
mod system;

use std::ffi::OsString;
use std::process::Command;

use self::system::{Contents, System};
use super::npm::NPM;
use super::output::{Artifact, File, Output, Profile, archive_folder};
use super::platform::Platform;
use super::wheels::{COMMAND_PROJECT, LIBRARY_PROJECT};
use super::{archive, files, notices};
use crate::error::Error;
use crate::process;
use crate::provision::pip::{PROGRAMS, PYTHON};
use crate::report::Steps;

/// Checks the built files, without a network. On Linux, this uses minimal root file systems.
pub(super) fn built_files(artifacts: &[Artifact], output: &Output) -> Result<(), Error> {
    let host = Platform::host()?;
    output.verify_checksums()?;
    let system = System::minimal(&Contents::PYTHON, output.directory())?;
    let wheel = |file| Ok::<_, Error>(["--no-index".into(), output.find(file)?.into()]);
    let mut steps = Steps::default();
    if artifacts.contains(&Artifact::Command) {
        steps.step("command from its archive", || from_archive(&system, host, output));
        steps.step("command from its wheel", || {
            command_from_pip(&system, &wheel(File::CommandWheel(host))?)
        });
    }
    if artifacts.contains(&Artifact::Python) {
        steps.step("Python package", || {
            library_from_pip(&system, &wheel(File::LibraryWheel(host))?)
        });
    }
    if artifacts.contains(&Artifact::Node) {
        steps.step("Node package and its command", || {
            let (main, native) =
                (output.find(File::NpmMain)?, output.find(File::NpmPlatform(host))?);
            let system = System::minimal(&Contents::NODE, output.directory())?;
            let system =
                library_from_npm(&system, &["--offline".into(), main.into(), native.into()])?;
            let mut npx = system.command(NPM);
            npx.args(["exec", "--no", "--offline", "--", "coordinator"]);
            quick_start::command(npx, "coordinator".as_ref())
        });
    }
    steps.finish()
}

/// Checks that cargo, pip and npm can install the last commit from a git URL.
pub(super) fn git_url(artifacts: &[Artifact], profile: Profile) -> Result<(), Error> {
    let clone = files::scratch("git")?;
    let mut git = Command::new("git");
    process::run(git.args(["clone", "--quiet"]).arg(process::root()).arg(&clone))?;
    let path = clone.to_string_lossy().replace('\\', "/");
    let url = format!("file:///{}", path.trim_start_matches('/'));
    let system = System::for_building(profile);
    let project = |directory| [format!("git+{url}#subdirectory={directory}").into()];
    let mut steps = Steps::default();
    if artifacts.contains(&Artifact::Command) {
        steps.step("command with cargo", || {
            let system = system.in_new_directory("cargo")?;
            let mut install = system.command("cargo");
            install.args(["install", "--locked", "--all-features", "--root=."]);
            process::run(install.args(["--git", &url, "coordinator-cli"]))?;
            let command = system.directory().join("bin").join("coordinator");
            quick_start::command(system.command(&command), &command)
        });
        steps.step("command with pip", || command_from_pip(&system, &project(COMMAND_PROJECT)));
    }
    if artifacts.contains(&Artifact::Python) {
        steps.step("Python package", || library_from_pip(&system, &project(LIBRARY_PROJECT)));
    }
    if artifacts.contains(&Artifact::Node) {
        steps.step("Node package", || {
            let arguments = ["--allow-git=root".into(), format!("git+{url}").into()];
            library_from_npm(&system, &arguments).map(drop)
        });
    }
    steps.finish()
}

fn from_archive(system: &System, host: &Platform, output: &Output) -> Result<(), Error> {
    let system = system.in_new_directory("archive")?;
    let mut tar = system.command(archive::tar());
    process::run_as("tar -xf", tar.arg("-xf").arg(output.find(File::Archive(host))?))?;
    let folder = system.directory().join(archive_folder(host));
    let expected = [
        ("man/coordinator-status.1", ".SH OPTIONS"),
        ("completions/coordinator.bash", "--backend"),
        (notices::THIRD_PARTY, "tokio"),
    ];
    for (name, text) in expected {
        if !files::read(&folder.join(name))?.contains(text) {
            return Err(Error::Unexpected(format!("{name} doesn't contain `{text}`")));
        }
    }
    let (alone, command) = system.with_only(&folder.join(host.executable()))?;
    quick_start::command(alone, &command)
}

fn command_from_pip(system: &System, arguments: &[OsString]) -> Result<(), Error> {
    let system = pip_install(system, "pip-command", arguments)?;
    let command = system.directory().join("venv").join(PROGRAMS).join("coordinator");
    quick_start::command(system.command(&command), &command)
}

fn library_from_pip(system: &System, arguments: &[OsString]) -> Result<(), Error> {
    let system = pip_install(system, "pip-library", arguments)?;
    let python = system.directory().join("venv").join(PROGRAMS).join("python");
    quick_start::python(system.command(python), system.directory())
}

fn pip_install(system: &System, name: &str, arguments: &[OsString]) -> Result<System, Error> {
    let system = system.in_new_directory(name)?;
    process::run_as("python -m venv", system.command(PYTHON).args(["-m", "venv", "venv"]))?;
    let mut pip = system.command(system.directory().join("venv").join(PROGRAMS).join("pip"));
    pip.args(["install", "--disable-pip-version-check", "--no-cache-dir"]);
    process::run_as("pip install", pip.args(arguments))?;
    Ok(system)
}

fn library_from_npm(system: &System, arguments: &[OsString]) -> Result<System, Error> {
    let system = system.in_new_directory("npm")?;
    files::write(&system.directory().join("package.json"), "{}")?;
    let mut npm = system.command(NPM);
    npm.args(["install", "--no-audit", "--no-fund", "--no-update-notifier"]);
    process::run_as("npm install", npm.args(arguments))?;
    quick_start::node(system.command("node"), system.directory())?;
    Ok(system)
}
