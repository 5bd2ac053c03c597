//! The programs of a Postgres server: where they are on this machine, and of which version.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;
use crate::programs;

/// The oldest version that we support.
pub const OLDEST: u32 = 14;

/// Install locations: the parent folder, the prefix of its entries, and the subfolder.
const PLACES: &[(&str, &str, &str)] = &[
    ("/usr/lib/postgresql", "", "bin"),         // Debian
    ("/usr/libexec", "postgresql", ""),         // Alpine
    ("/usr", "pgsql-", "bin"),                  // PostgreSQL's own RPMs
    ("/opt/homebrew/opt", "postgresql", "bin"), // Homebrew, Apple silicon
    ("/usr/local/opt", "postgresql", "bin"),    // Homebrew, Intel
    ("/usr/local", "pgsql", "bin"),             // built from source
    ("/Applications/Postgres.app/Contents/Versions", "", "bin"),
];

/// The required programs.
const PROGRAMS: &[&str] = &["postgres", "initdb", "pg_ctl"];

/// The programs of one version of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Binaries {
    directory: PathBuf,
    major: u32,
}

impl Binaries {
    /// Finds the programs: in the directory that [`POSTGRES_BIN`](crate::POSTGRES_BIN) names, else
    /// on the search path, else the newest in the usual install locations.
    pub fn find() -> Result<Self, Error> {
        if !cfg!(unix) {
            let text = "private servers are started on Unix only";
            return Err(Error::Missing(text.to_owned()));
        }
        if let Some(directory) = env::var_os(crate::POSTGRES_BIN) {
            return Self::at(Path::new(&directory));
        }
        let on_path = programs::find("postgres", &[]);
        // Resolve a symlink to find the directory with the other programs.
        let on_path = on_path.and_then(|program| program.canonicalize().ok());
        let on_path = on_path.and_then(|program| program.parent().map(Path::to_path_buf));
        let mut found: Vec<Self> = on_path.iter().flat_map(|path| Self::at(path)).collect();
        let mut installed: Vec<Self> = installed().iter().flat_map(|path| Self::at(path)).collect();
        installed.sort_by_key(|binaries| std::cmp::Reverse(binaries.major));
        found.extend(installed);
        found.into_iter().next().ok_or_else(|| {
            Error::Missing(format!(
                "no Postgres server of version {OLDEST} or later is on the search path or where \
                 packages put it"
            ))
        })
    }

    /// The programs in `directory`.
    pub fn at(directory: &Path) -> Result<Self, Error> {
        let place = directory.display();
        for program in PROGRAMS {
            if !directory.join(program).is_file() {
                return Err(Error::Missing(format!(
                    "there is no `{program}` in {place}"
                )));
            }
        }
        let output = programs::run(Command::new(directory.join("postgres")).arg("--version"))?;
        match major(&output) {
            Some(major) if major >= OLDEST => Ok(Self {
                directory: directory.to_path_buf(),
                major,
            }),
            _ => Err(Error::Missing(format!(
                "{place} has `{output}`; version {OLDEST} or later is needed"
            ))),
        }
    }

    /// The directory of the programs.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Their major version.
    pub fn major(&self) -> u32 {
        self.major
    }

    /// A command that runs one of them.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.directory.join(program));
        let ours = env::vars_os().map(|(name, _)| name);
        // The user's `PG*` variables must not direct us to the user's own servers.
        for name in ours.filter(|name| name.to_string_lossy().starts_with("PG")) {
            command.env_remove(name);
        }
        command.env("LC_ALL", "C");
        command
    }
}

/// The directories at the usual places.
fn installed() -> Vec<PathBuf> {
    let mut found = Vec::new();
    for (parent, beginning, below) in PLACES {
        let entries = fs::read_dir(parent).into_iter().flatten().flatten();
        let named =
            entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(beginning));
        found.extend(named.map(|entry| entry.path().join(below)));
    }
    found.retain(|directory| directory.join("postgres").is_file());
    found
}

/// Parses the major version from the server's `--version` output.
fn major(output: &str) -> Option<u32> {
    let version = output.strip_prefix("postgres (PostgreSQL) ")?;
    let digits = version.find(|letter: char| !letter.is_ascii_digit());
    version[..digits.unwrap_or(version.len())].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_however_it_ends() {
        let debian = "postgres (PostgreSQL) 15.13 (Debian 15.13-0+deb12u1)";
        assert_eq!(major(debian), Some(15));
        assert_eq!(major("postgres (PostgreSQL) 18beta2"), Some(18));
        assert_eq!(major("postgres (PostgreSQL) 17"), Some(17));
        assert_eq!(major("something else 17"), None);
    }

    #[test]
    fn a_directory_without_a_server_says_what_is_missing() {
        let missing = Binaries::at(Path::new("/nowhere")).unwrap_err();
        let text = missing.to_string();
        assert!(
            text.contains("`postgres`") && text.contains("/nowhere"),
            "{text}"
        );
    }
}
