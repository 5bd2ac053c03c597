//! Builds and runs programs for one platform.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::qemu::Qemu;
use super::wine::Wine;
use crate::error::Error;
use crate::process;
use crate::provision::cross::Toolchain;

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-gnu";
const ARM64: &str = "aarch64-unknown-linux-gnu";

pub(super) struct Platform {
    /// The target and its toolchain, unless this is the host.
    cross: Option<(&'static str, Toolchain)>,
    emulator: Option<Emulator>,
}

enum Emulator {
    Wine(Wine),
    Qemu(Qemu),
}

impl Platform {
    pub(super) fn host() -> Self {
        Self { cross: None, emulator: None }
    }

    /// Programs can be checked for this platform, but not linked or run.
    pub(super) fn macos() -> Result<Self, Error> {
        Self::cross(MACOS, |_| Ok(None))
    }

    pub(super) fn windows() -> Result<Self, Error> {
        let start = |_: &_| Wine::start(&directory().join("wine"));
        Self::cross(WINDOWS, |it| Ok(Some(Emulator::Wine(start(it)?))))
    }

    pub(super) fn arm64() -> Result<Self, Error> {
        let provide = |it: &_| Qemu::provide(it, &directory().join("qemu"));
        Self::cross(ARM64, |it| Ok(Some(Emulator::Qemu(provide(it)?))))
    }

    fn cross(
        target: &'static str,
        emulator: impl FnOnce(&Toolchain) -> Result<Option<Emulator>, Error>,
    ) -> Result<Self, Error> {
        let toolchain = Toolchain::provide(target)?;
        Ok(Self { emulator: emulator(&toolchain)?, cross: Some((target, toolchain)) })
    }

    pub(super) fn is_windows(&self) -> bool {
        (self.cross.as_ref()).map_or(cfg!(windows), |(target, _)| *target == WINDOWS)
    }

    /// Returns whether we can send a program the equivalent of Ctrl-C. Wine translates SIGINT.
    pub(super) fn can_interrupt(&self) -> bool {
        self.emulator.is_some() || !self.is_windows()
    }

    /// Creates a cargo command. For other platforms, warnings are errors, because no other check
    /// compiles their code.
    pub(super) fn cargo(&self, subcommand: &str) -> Result<Command, Error> {
        let Some((target, toolchain)) = &self.cross else {
            let mut cargo = process::cargo([subcommand]);
            cargo.env("CARGO_TARGET_DIR", process::target_dir());
            return Ok(cargo);
        };
        let mut cargo = toolchain.cargo(subcommand)?;
        let name = target.to_uppercase().replace('-', "_");
        cargo.env(format!("CARGO_TARGET_{name}_RUSTFLAGS"), "-Dwarnings");
        // The toolchain for Windows sets a variable that would rerun the others' build scripts.
        let builds = if self.is_windows() { "windows" } else { "unix" };
        cargo.env("CARGO_TARGET_DIR", directory().join(builds));
        cargo.env("CARGO_INCREMENTAL", "0");
        // Cargo would ignore the target's flags.
        cargo.env_remove("RUSTFLAGS");
        Ok(cargo)
    }

    /// Like [`Self::cargo`], for another workspace.
    pub(super) fn cargo_in(&self, workspace: &Path, subcommand: &str) -> Result<Command, Error> {
        let mut cargo = self.cargo(subcommand)?;
        cargo.current_dir(workspace);
        if matches!(self.emulator, Some(Emulator::Wine(_))) {
            cargo.env("CARGO_TARGET_DIR", other_workspaces());
        }
        Ok(cargo)
    }

    /// Creates a command that runs one of this platform's executables.
    pub(super) fn command(&self, executable: &Path) -> Command {
        match &self.emulator {
            Some(Emulator::Wine(wine)) => wine.command(executable),
            Some(Emulator::Qemu(qemu)) => qemu.command(executable),
            None => Command::new(executable),
        }
    }
}

/// Returns the directory for everything that these checks create.
pub(super) fn directory() -> PathBuf {
    process::target_dir().join("platforms")
}

/// The standard library for Windows may be built from source. If the main workspace shared a target
/// directory with the others, cargo would rebuild everything on each switch between them.
fn other_workspaces() -> PathBuf {
    directory().join("windows-other")
}

/// Returns the path of a library that [`Platform::cargo`] has built for Windows.
pub(super) fn windows_library(name: &str) -> PathBuf {
    let build = directory().join("windows").join(WINDOWS);
    build.join("debug").join(name)
}

/// Returns an empty directory, which is kept afterward to help with debugging.
pub(super) fn scratch(name: &str) -> Result<PathBuf, Error> {
    let path = directory().join("scratch").join(name);
    let removed = if path.exists() { fs::remove_dir_all(&path) } else { Ok(()) };
    let created = removed.and_then(|()| fs::create_dir_all(&path));
    created.map_err(Error::io(format!("create {}", path.display())))?;
    Ok(path)
}
