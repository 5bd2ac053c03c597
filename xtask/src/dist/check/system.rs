//! The system that an artifact is installed on.

use std::env::consts;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::dist::files;
use crate::dist::output::Profile;
use crate::error::Error;
use crate::process;
use crate::provision::conda;
use crate::provision::zig::GLIBC;

/// All that a minimal root contains: the oldest runtime we support, and the oldest glibc for it.
pub(super) struct Contents {
    name: &'static str,
    glibc: &'static str,
    packages: &'static [&'static str],
}

impl Contents {
    pub(super) const PYTHON: Self = Self {
        name: "python",
        glibc: GLIBC,
        packages: &["python=3.10", "pip", "bash", "coreutils", "tar", "gzip"],
    };

    /// Node itself needs a newer glibc than the addon does.
    pub(super) const NODE: Self =
        Self { name: "node", glibc: "2.28", packages: &["nodejs=26", "bash", "coreutils"] };
}

/// Runs programs in a working directory, either on this system or in a root of their own.
#[derive(Clone)]
pub(super) struct System {
    directory: PathBuf,
    root: Option<Root>,
    variables: Vec<(&'static str, OsString)>,
}

/// A root file system that bubblewrap assembles, with no network.
#[derive(Clone)]
struct Root {
    bubblewrap: PathBuf,
    glibc: PathBuf,
    packages: PathBuf,
    built_files: PathBuf,
}

impl System {
    /// On Linux, returns a root with only `contents`, and so without Rust or a C compiler.
    /// Elsewhere, returns this system.
    pub(super) fn minimal(contents: &Contents, built_files: &Path) -> Result<Self, Error> {
        let root = cfg!(target_os = "linux").then(|| Root::provide(contents, built_files));
        Ok(Self { directory: PathBuf::new(), root: root.transpose()?, variables: Vec::new() })
    }

    /// Returns this system, set up so that all installers share their compiled dependencies.
    pub(super) fn for_building(profile: Profile) -> Self {
        let build = process::target_dir().join("dist").join("git-build");
        let mut variables = vec![("CARGO_TARGET_DIR", build.into())];
        if profile == Profile::Debug {
            variables.push(("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0".into()));
        }
        Self { directory: PathBuf::new(), root: None, variables }
    }

    pub(super) fn in_new_directory(&self, name: &str) -> Result<Self, Error> {
        let directory = files::scratch(&format!("check-{name}"))?;
        Ok(Self { directory, ..self.clone() })
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    pub(super) fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = match &self.root {
            Some(root) => root.command(&self.directory, program.as_ref()),
            None => Command::new(program),
        };
        process::remove_package_variables(&mut command);
        // The quick starts would use this store instead of a new SQLite file.
        command.env_remove("DATABASE_URL");
        command.envs(self.variables.iter().cloned());
        command.current_dir(&self.directory).stdin(Stdio::null());
        command
    }

    /// Creates a command that runs `program` in an otherwise empty root, if this system has roots.
    /// Also returns the program's path in there.
    pub(super) fn with_only(&self, program: &Path) -> Result<(Command, PathBuf), Error> {
        let Some(root) = &self.root else {
            return Ok((self.command(program), program.to_owned()));
        };
        let empty = files::scratch("check-empty")?;
        files::copy(program, &empty.join("program"))?;
        let mut command = root.isolated();
        // `exec` needs a temporary directory, and this root has no `/tmp`.
        command.args(["--setenv", "TMPDIR", "/"]);
        command.arg("--bind").arg(empty).args(["/", "/program"]);
        Ok((command, "/program".into()))
    }
}

impl Root {
    fn provide(contents: &Contents, built_files: &Path) -> Result<Self, Error> {
        let Contents { name, glibc, packages } = *contents;
        let otherwise = "skip this check";
        let bubblewrap = conda::provide("dist/bubblewrap", "bubblewrap", "bwrap", otherwise)?;
        let subdirectory = if consts::ARCH == "x86_64" { "64" } else { consts::ARCH };
        let sysroot = format!("sysroot_linux-{subdirectory}={glibc}");
        let sysroot = conda::provide_for_glibc(&format!("dist/glibc-{glibc}"), &[&sysroot], glibc)?;
        Ok(Self {
            bubblewrap: bubblewrap.join("bwrap"),
            glibc: sysroot.join(format!("{}-conda-linux-gnu/sysroot/lib64", consts::ARCH)),
            packages: conda::provide_for_glibc(&format!("dist/root-{name}"), packages, glibc)?,
            built_files: built_files.to_owned(),
        })
    }

    fn command(&self, directory: &Path, program: &OsStr) -> Command {
        let programs = self.packages.join("bin");
        let mut command = self.isolated();
        command.args(["--dev", "/dev", "--proc", "/proc", "--tmpfs", "/tmp"]);
        // The dynamic loader is in `/lib64` on x86-64, and in `/lib` on ARM64.
        for path in ["/lib64", "/lib"] {
            command.arg("--ro-bind").arg(&self.glibc).arg(path);
        }
        for path in ["/bin", "/usr/bin"] {
            command.arg("--symlink").arg(&programs).arg(path);
        }
        for path in [&self.packages, &self.built_files] {
            command.arg("--ro-bind").args([path, path]);
        }
        command.arg("--bind").args([directory, directory]);
        command.args(["--setenv", "HOME", "/tmp", "--setenv", "PATH"]).arg(programs);
        // conda-forge's Bash doesn't provide `sh`.
        command.args(["--setenv", "npm_config_script_shell", "bash"]);
        command.arg("--chdir").arg(directory).arg(program);
        command
    }

    fn isolated(&self) -> Command {
        let mut command = Command::new(&self.bubblewrap);
        command.args(["--unshare-all", "--die-with-parent", "--clearenv"]);
        command.stdin(Stdio::null());
        command
    }
}
