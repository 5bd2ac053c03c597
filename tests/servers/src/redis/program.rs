//! Locates the Redis or Valkey binary and detects its version.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::error::Error;
use crate::programs;

/// The oldest supported Redis version.
pub const OLDEST: (u32, u32) = (6, 2);

/// Binary names, in order of preference.
const NAMES: &[&str] = &["redis-server", "valkey-server"];

/// Directories to search in addition to `PATH`.
const LOCATIONS: &[&str] = &[
    "/usr/bin",
    "/usr/sbin",
    "/usr/local/bin",
    "/opt/homebrew/bin",
    "/opt/homebrew/opt/redis/bin",
    "/opt/homebrew/opt/valkey/bin",
    "/snap/bin",
];

/// The first version in which `DEBUG` must be enabled explicitly.
const DEBUG_OPT_IN_SINCE: (u32, u32) = (7, 0);

/// A Redis or Valkey server binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisProgram {
    path: PathBuf,
    valkey: bool,
    version: (u32, u32),
}

impl RedisProgram {
    /// Locates the binary. Uses [`REDIS_BIN`](crate::REDIS_BIN) if set, and otherwise the first
    /// supported version on `PATH` or in the usual install locations.
    pub fn find() -> Result<Self, Error> {
        if !cfg!(unix) {
            let text = "private servers are only supported on Unix";
            return Err(Error::Missing(text.to_owned()));
        }
        if let Some(directory) = env::var_os(crate::REDIS_BIN) {
            return Self::in_directory(Path::new(&directory));
        }
        let mut errors = Vec::new();
        for path in NAMES.iter().filter_map(|name| programs::find(name, LOCATIONS)) {
            match Self::at(&path) {
                Ok(program) => return Ok(program),
                Err(error) => errors.push(error.to_string()),
            }
        }
        let (major, minor) = OLDEST;
        errors.push(format!(
            "cannot find Redis or Valkey {major}.{minor} or later on PATH or in the usual \
             install locations"
        ));
        Err(Error::Missing(errors.join("; ")))
    }

    /// Uses the binary in `directory`.
    pub fn in_directory(directory: &Path) -> Result<Self, Error> {
        let mut paths = NAMES.iter().map(|name| directory.join(name));
        let Some(path) = paths.find(|path| path.is_file()) else {
            let (names, location) = (NAMES.join("` or `"), directory.display());
            return Err(Error::Missing(format!("cannot find `{names}` in {location}")));
        };
        Self::at(&path)
    }

    /// Uses the binary at `path`. Symlinks aren't resolved, because the binary's name determines
    /// its mode.
    pub fn at(path: &Path) -> Result<Self, Error> {
        let output = programs::run(Command::new(path).arg("--version"))?;
        match version(&output) {
            Some(version) if version >= OLDEST => {
                Ok(Self { path: path.to_path_buf(), valkey: output.starts_with("Valkey"), version })
            }
            _ => {
                let (location, (major, minor)) = (path.display(), OLDEST);
                Err(Error::Missing(format!(
                    "found `{output}` at {location}, but version {major}.{minor} or later is \
                     required"
                )))
            }
        }
    }

    /// Returns the binary's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory that contains the binary.
    pub fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }

    /// Returns the major and minor version.
    pub fn version(&self) -> (u32, u32) {
        self.version
    }

    /// Returns the product name.
    pub fn name(&self) -> &'static str {
        if self.valkey { "Valkey" } else { "Redis" }
    }

    /// Returns the extra settings that this version needs.
    pub(super) fn version_settings(&self) -> &'static [(&'static str, &'static str)] {
        if self.version >= DEBUG_OPT_IN_SINCE { &[("enable-debug-command", "yes")] } else { &[] }
    }
}

/// Parses the version from output such as `Redis server v=7.0.15 sha=…`.
fn version(output: &str) -> Option<(u32, u32)> {
    let (_, rest) = output.split_once(" v=")?;
    let mut parts = rest.split(|c: char| !c.is_ascii_digit());
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_redis_and_valkey_versions() {
        let redis = "Redis server v=7.0.15 sha=00000000:0 malloc=jemalloc-5.3.0 bits=64";
        assert_eq!(version(redis), Some((7, 0)));
        let valkey = "Valkey server v=8.1.3 sha=00000000:0 malloc=libc bits=64";
        assert_eq!(version(valkey), Some((8, 1)));
        assert_eq!(version("something else 7.0"), None);
    }

    #[test]
    fn the_error_includes_the_missing_binary_and_directory() {
        let missing = RedisProgram::in_directory(Path::new("/nowhere")).unwrap_err();
        let text = missing.to_string();
        assert!(text.contains("`redis-server`") && text.contains("/nowhere"), "{text}");
    }
}
