//! Runs ARM64 Linux programs under qemu-user.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;
use crate::process;
use crate::provision::cross::Toolchain;
use crate::provision::emulators::{self, ARM64_ROOT};

pub(super) struct Qemu {
    program: PathBuf,
    /// The library built from `qemu.c`.
    preload: PathBuf,
}

impl Qemu {
    pub(super) fn provide(toolchain: &Toolchain, directory: &Path) -> Result<Self, Error> {
        let program = emulators::provide_qemu()?;
        fs::create_dir_all(directory).map_err(Error::io("create a directory for qemu"))?;
        let preload = directory.join("respawn.so");
        let mut compile = Command::new("cargo-zigbuild");
        toolchain.configure(&mut compile)?;
        compile.args(["zig", "cc", "--", "-target", "aarch64-linux-gnu"]);
        compile.args(["-shared", "-Wall", "-Werror", "-o"]).arg(&preload);
        compile.arg(format!("-DEMULATOR=\"{}\"", program.display()));
        process::run(compile.arg(process::root().join("xtask/src/platforms/qemu.c")))?;
        Ok(Self { program, preload })
    }

    pub(super) fn command(&self, executable: &Path) -> Command {
        let mut preload = OsString::from("LD_PRELOAD=");
        preload.push(&self.preload);
        let mut qemu = Command::new(&self.program);
        // Unlike options, variables also apply to the emulators that the program starts.
        qemu.env("QEMU_LD_PREFIX", ARM64_ROOT);
        qemu.env("QEMU_SET_ENV", preload);
        qemu.arg(executable);
        qemu
    }
}
