//! Finds or installs emulators for other platforms, and the interpreters that run in them.

use std::path::{Path, PathBuf};

use coordinator_servers::find_program;

use super::conda;
use super::install::{Package, install, manual_command};
use crate::error::Error;
use crate::process;

/// The C compiler that comes with the toolchain for Windows.
pub(crate) const MINGW: &str = "x86_64-w64-mingw32-gcc";

/// Where Debian and Ubuntu install the C library for ARM64.
pub(crate) const ARM64_ROOT: &str = "/usr/aarch64-linux-gnu";

pub(crate) fn provide_wine() -> Result<PathBuf, Error> {
    provide(Package::Wine, || find_program("wine", &[]))
}

pub(crate) fn provide_qemu() -> Result<PathBuf, Error> {
    let has_libraries = || Path::new(ARM64_ROOT).join("lib/libc.so.6").exists();
    let find = || find_program("qemu-aarch64", &[]).filter(|_| has_libraries());
    provide(Package::Qemu, find)
}

pub(crate) fn provide_windows_python() -> Result<PathBuf, Error> {
    provide_for_windows("python=3.11", "python.exe")
}

pub(crate) fn provide_windows_node() -> Result<PathBuf, Error> {
    provide_for_windows("nodejs=26", "node.exe")
}

fn provide(package: Package, find: impl Fn() -> Option<PathBuf>) -> Result<PathBuf, Error> {
    if find().is_none() {
        install(package)?;
    }
    let advice = || format!("install the emulator first ({})", manual_command(&[package]));
    find().ok_or_else(|| Error::Server(advice()))
}

fn provide_for_windows(package: &str, program: &str) -> Result<PathBuf, Error> {
    let name = format!("cross/windows-{}", package.replace('=', "-"));
    let path = process::target_dir().join(&name).join(program);
    if !path.exists() {
        conda::create(&name, &["--platform=win-64", package])?;
    }
    let missing = || Error::Server(format!("cannot install `{package}`; install micromamba"));
    path.exists().then_some(path).ok_or_else(missing)
}
