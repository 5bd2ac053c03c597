//! The directory of built files: their names and their checksums.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::files;
use super::platform::Platform;
use crate::error::Error;
use crate::process;
use crate::provision::pip::PYTHON;

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) const CHECKSUMS: &str = "SHA256SUMS";

/// Prints what `sha256sum` would, which macOS and Windows don't have.
const SHA256SUM: &str = "import hashlib, pathlib, sys
for name in sys.argv[1:]: print(hashlib.sha256(pathlib.Path(name).read_bytes()).hexdigest(), name, sep='  ')";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Profile {
    Debug,
    Release,
}

impl Profile {
    pub(super) fn directory(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Release => "release",
        }
    }

    /// Returns the flag that selects this profile in cargo and maturin.
    pub(super) fn flag(self) -> Option<&'static str> {
        (self == Self::Release).then_some("--release")
    }
}

/// Something that can be selected on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Artifact {
    /// The command, as an archive and as a wheel.
    Command,
    Python,
    Node,
}

impl Artifact {
    pub(super) const ALL: [Self; 3] = [Self::Command, Self::Python, Self::Node];
}

/// One file of a release.
#[derive(Debug, Clone, Copy)]
pub(super) enum File<'a> {
    Archive(&'a Platform),
    CommandWheel(&'a Platform),
    LibraryWheel(&'a Platform),
    NpmPlatform(&'a Platform),
    NpmMain,
}

impl File<'_> {
    /// Returns the file's name, with a `*` wherever a wheel may have further platform tags.
    pub(super) fn pattern(self) -> String {
        match self {
            Self::Archive(it) => {
                let extension = if it.os() == "windows" { "zip" } else { "tar.gz" };
                format!("{}.{extension}", archive_folder(it))
            }
            Self::CommandWheel(it) => {
                format!("coordinator_fleet_cli-{VERSION}-*{}*.whl", it.wheel_tag)
            }
            Self::LibraryWheel(it) => format!("coordinator_fleet-{VERSION}-*{}*.whl", it.wheel_tag),
            Self::NpmPlatform(it) => format!("{}-{VERSION}.tgz", it.npm_package()),
            Self::NpmMain => format!("coordinator-fleet-{VERSION}.tgz"),
        }
    }

    fn matches(self, name: &str) -> bool {
        let pattern = self.pattern();
        match pattern.split('*').collect::<Vec<_>>()[..] {
            [start, tag, end] => {
                name.starts_with(start) && name.contains(tag) && name.ends_with(end)
            }
            _ => name == pattern,
        }
    }
}

/// Returns the name of the folder in the command's archive.
pub(super) fn archive_folder(platform: &Platform) -> String {
    format!("coordinator-{VERSION}-{}", platform.command_target)
}

pub(super) struct Output {
    pub(super) profile: Profile,
    directory: PathBuf,
}

impl Output {
    pub(super) fn new(profile: Profile) -> Self {
        Self::in_directory(profile, process::target_dir().join("dist").join(profile.directory()))
    }

    pub(super) fn in_directory(profile: Profile, directory: PathBuf) -> Self {
        Self { profile, directory }
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Removes the checksums and other versions' files. Files of this version stay, so that a
    /// release can be built in parts.
    pub(super) fn prepare(&self) -> Result<(), Error> {
        files::create_directory(&self.directory)?;
        let mut stale = files::names(&self.directory);
        let marks = [format!("-{VERSION}-"), format!("-{VERSION}.")];
        stale.retain(|name| !marks.iter().any(|mark| name.contains(mark)));
        stale.iter().try_for_each(|name| files::remove(&self.directory.join(name)))
    }

    /// Returns the path of a file that must have been built.
    pub(super) fn find(&self, file: File<'_>) -> Result<PathBuf, Error> {
        let found = files::names(&self.directory).into_iter().find(|name| file.matches(name));
        found.map(|name| self.directory.join(name)).ok_or_else(|| {
            let (name, directory) = (file.pattern(), self.directory.display());
            Error::Unexpected(format!("{name} is not in {directory}; `cargo xtask dist` builds it"))
        })
    }

    pub(super) fn write_checksums(&self) -> Result<String, Error> {
        let checksums = self.checksums()?;
        files::write(&self.directory.join(CHECKSUMS), &checksums)?;
        Ok(checksums)
    }

    pub(super) fn verify_checksums(&self) -> Result<(), Error> {
        if files::read(&self.directory.join(CHECKSUMS))? == self.checksums()? {
            return Ok(());
        }
        let directory = self.directory.display();
        Err(Error::Unexpected(format!("the files in {directory} don't match {CHECKSUMS}")))
    }

    fn checksums(&self) -> Result<String, Error> {
        let mut names = files::names(&self.directory);
        names.retain(|name| name != CHECKSUMS);
        let mut python = Command::new(PYTHON);
        python.current_dir(&self.directory).args(["-c", SHA256SUM]);
        process::output(python.args(names))
    }
}

#[cfg(test)]
mod tests {
    use super::super::platform::PLATFORMS;
    use super::*;

    #[test]
    fn a_wheel_is_found_by_its_package_and_any_of_its_tags() {
        let [glibc, musl, arm, ..] = &PLATFORMS;
        let tags = "manylinux_2_17_x86_64.manylinux2014_x86_64.musllinux_1_2_x86_64";
        let name = format!("coordinator_fleet_cli-{VERSION}-py3-none-{tags}.whl");
        assert!(File::CommandWheel(glibc).matches(&name));
        assert!(File::CommandWheel(musl).matches(&name));
        assert!(!File::CommandWheel(arm).matches(&name));
        assert!(!File::LibraryWheel(glibc).matches(&name));
    }
}
