//! Runs Windows programs in a private Wine prefix.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use coordinator_servers::memory_dir;

use crate::error::Error;
use crate::process;
use crate::provision::emulators::{self, MINGW};

const BOOT_LIMIT: Duration = Duration::from_mins(5);

/// Dropping this ends every process in the prefix.
pub(super) struct Wine {
    prefix: PathBuf,
}

impl Wine {
    pub(super) fn start(prefix: &Path) -> Result<Self, Error> {
        emulators::provide_wine()?;
        fs::create_dir_all(prefix).map_err(Error::io("create the Wine prefix"))?;
        let wine = Self { prefix: prefix.to_owned() };
        // Start the background processes now. Otherwise, they would inherit a program's pipes.
        wine.stop();
        process::run(wine.tool("wineserver").arg("--persistent"))?;
        process::run_for(wine.tool("wine").args(["wineboot", "--init"]), BOOT_LIMIT)?;
        process::run(wine.tool("wine").args(["winecfg", "-v", "win10"]))?;
        // While a build is running, a flush to disk can take longer than a test's TTL.
        let temporary = format!("Z:{}", memory_dir().display()).replace('/', "\\");
        let mut set = wine.tool("wine");
        set.args(["reg", "add", r"HKCU\Environment", "/f", "/v", "TMP", "/d"]);
        process::run(set.arg(temporary))?;
        let mut compile = Command::new(MINGW);
        compile.args(["-shared", "-Wall", "-Werror", "-o"]);
        compile.arg(prefix.join("drive_c/windows/system32/bcryptprimitives.dll"));
        compile.arg(process::root().join("xtask/src/platforms/wine.c"));
        process::run(compile.args(["-ladvapi32", "-lntdll"]))?;
        Ok(wine)
    }

    pub(super) fn command(&self, executable: &Path) -> Command {
        let mut wine = self.in_prefix("wine");
        wine.arg(executable);
        wine
    }

    fn stop(&self) {
        // The first command fails if no server is running.
        for flag in ["--kill", "--wait"] {
            self.tool("wineserver").arg(flag).status().ok();
        }
    }

    fn tool(&self, program: &str) -> Command {
        let mut command = self.in_prefix(program);
        command.stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    fn in_prefix(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("WINEPREFIX", &self.prefix);
        command.env("WINEDEBUG", "-all");
        // Load `wine.c`, and don't offer to download .NET or a browser, or open a debugger.
        let overrides = "bcryptprimitives=n,b;mscoree,mshtml,winedbg.exe,winemenubuilder.exe=";
        command.env("WINEDLLOVERRIDES", overrides);
        command
    }
}

impl Drop for Wine {
    fn drop(&mut self) {
        self.stop();
    }
}
