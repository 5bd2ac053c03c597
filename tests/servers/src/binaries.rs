//! Locates the Postgres binaries and detects their version.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;
use crate::programs;

/// The oldest supported Postgres version.
pub const OLDEST: u32 = 14;

/// Install locations, as (parent directory, entry prefix, subdirectory).
const LOCATIONS: &[(&str, &str, &str)] = &[
    ("/usr/lib/postgresql", "", "bin"),         // Debian
    ("/usr/libexec", "postgresql", ""),         // Alpine
    ("/usr", "pgsql-", "bin"),                  // PostgreSQL's own RPMs
    ("/opt/homebrew/opt", "postgresql", "bin"), // Homebrew, Apple silicon
    ("/usr/local/opt", "postgresql", "bin"),    // Homebrew, Intel
    ("/usr/local", "pgsql", "bin"),             // built from source
    ("/Applications/Postgres.app/Contents/Versions", "", "bin"),
];

/// The required binaries.
const PROGRAMS: &[&str] = &["postgres", "initdb", "pg_ctl"];

/// The binaries of a Postgres installation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binaries {
    directory: PathBuf,
    major: u32,
}

impl Binaries {
    /// Locates the binaries. Uses [`POSTGRES_BIN`](crate::POSTGRES_BIN) if set, then `PATH`, then
    /// the newest version in the usual install locations.
    pub fn find() -> Result<Self, Error> {
        if !cfg!(unix) {
            let text = "private servers are only supported on Unix";
            return Err(Error::Missing(text.to_owned()));
        }
        if let Some(directory) = env::var_os(crate::POSTGRES_BIN) {
            return Self::at(Path::new(&directory));
        }
        let on_path = programs::find("postgres", &[]);
        // Resolve symlinks to find the directory that contains the other binaries.
        let on_path = on_path.and_then(|program| program.canonicalize().ok());
        let on_path = on_path.and_then(|program| program.parent().map(Path::to_path_buf));
        let mut found: Vec<Self> = on_path.iter().flat_map(|path| Self::at(path)).collect();
        let mut installed: Vec<Self> = installed().iter().flat_map(|path| Self::at(path)).collect();
        installed.sort_by_key(|binaries| std::cmp::Reverse(binaries.major));
        found.extend(installed);
        found.into_iter().next().ok_or_else(|| {
            Error::Missing(format!(
                "cannot find Postgres {OLDEST} or later on PATH or in the usual install \
                 locations"
            ))
        })
    }

    /// Uses the binaries in `directory`.
    pub fn at(directory: &Path) -> Result<Self, Error> {
        let location = directory.display();
        for program in PROGRAMS {
            if !directory.join(program).is_file() {
                return Err(Error::Missing(format!("cannot find `{program}` in {location}")));
            }
        }
        let output = programs::run(Command::new(directory.join("postgres")).arg("--version"))?;
        match major(&output) {
            Some(major) if major >= OLDEST => {
                Ok(Self { directory: directory.to_path_buf(), major })
            }
            _ => Err(Error::Missing(format!(
                "found `{output}` in {location}, but version {OLDEST} or later is required"
            ))),
        }
    }

    /// Returns the directory that contains the binaries.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the major version.
    pub fn major(&self) -> u32 {
        self.major
    }

    /// Builds a command that runs one of the binaries.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.directory.join(program));
        let ours = env::vars_os().map(|(name, _)| name);
        // Clear `PG*` variables, which could point the command at the user's own servers.
        for name in ours.filter(|name| name.to_string_lossy().starts_with("PG")) {
            command.env_remove(name);
        }
        command.env("LC_ALL", "C");
        command
    }
}

/// Returns the install locations that contain a `postgres` binary.
fn installed() -> Vec<PathBuf> {
    let mut found = Vec::new();
    for (parent, prefix, subdirectory) in LOCATIONS {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let named = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
        found.extend(named.map(|entry| entry.path().join(subdirectory)));
    }
    found.retain(|directory| directory.join("postgres").is_file());
    found
}

/// Parses the major version from the server's `--version` output.
fn major(output: &str) -> Option<u32> {
    let version = output.strip_prefix("postgres (PostgreSQL) ")?;
    let digits = version.find(|c: char| !c.is_ascii_digit());
    version[..digits.unwrap_or(version.len())].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_versions_with_any_suffix() {
        let debian = "postgres (PostgreSQL) 15.13 (Debian 15.13-0+deb12u1)";
        assert_eq!(major(debian), Some(15));
        assert_eq!(major("postgres (PostgreSQL) 18beta2"), Some(18));
        assert_eq!(major("postgres (PostgreSQL) 17"), Some(17));
        assert_eq!(major("something else 17"), None);
    }

    #[test]
    fn the_error_includes_the_missing_binary_and_directory() {
        let missing = Binaries::at(Path::new("/nowhere")).unwrap_err();
        let text = missing.to_string();
        assert!(text.contains("`postgres`") && text.contains("/nowhere"), "{text}");
    }
}
