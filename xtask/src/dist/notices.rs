//! Collects the licenses that must accompany each binary.

use std::cell::OnceCell;
use std::env::consts::EXE_SUFFIX;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::files;
use super::output::Artifact;
use super::platform::{PLATFORMS, Platform};
use crate::error::Error;
use crate::process::{self, cargo};
use crate::provision::zig;

const CARGO_ABOUT: &str = "0.9.3";

/// The crates in which cargo-about compares license texts. Without optimization, that takes 20
/// minutes. Optimizing its other crates would only slow down the installation.
const HOT_CRATES: [&str; 2] = ["spdx", "regex-automata"];

pub(super) const OWN_LICENSES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

/// Wheel builders include files whose names start with `LICENSE` by default.
pub(super) const THIRD_PARTY: &str = "LICENSE-THIRD-PARTY";

/// The notices for each artifact's crates. Each is generated once, and covers all platforms.
#[derive(Default)]
pub(super) struct Notices([OnceCell<String>; Artifact::ALL.len()]);

impl Notices {
    /// Writes our licenses and the third-party notices to `directory`.
    pub(super) fn write(
        &self,
        artifact: Artifact,
        platform: &Platform,
        directory: &Path,
    ) -> Result<(), Error> {
        copy_own_licenses(directory)?;
        files::write(&directory.join(THIRD_PARTY), &self.text(artifact, platform)?)
    }

    pub(super) fn text(&self, artifact: Artifact, platform: &Platform) -> Result<String, Error> {
        let cached = &self.0[artifact as usize];
        let mut text = cached.get().cloned().map_or_else(|| generate(artifact), Ok)?;
        cached.get_or_init(|| text.clone());
        if artifact == Artifact::Command && platform.os() == "linux" {
            let rule = "=".repeat(80);
            text = format!("{text}\n{rule}\nThe musl C library\n\n{}", zig::musl_license()?);
        }
        Ok(text)
    }
}

pub(super) fn copy_own_licenses(directory: &Path) -> Result<(), Error> {
    let copy = |name| files::copy(&process::root().join(name), &directory.join(name));
    OWN_LICENSES.into_iter().try_for_each(copy)
}

fn generate(artifact: Artifact) -> Result<String, Error> {
    let manifest = match artifact {
        Artifact::Command => "coordinator-cli/Cargo.toml",
        Artifact::Python => "bindings/python/Cargo.toml",
        Artifact::Node => "bindings/node/Cargo.toml",
    };
    // With everything downloaded, cargo-about can run offline, and use only the crates' own files.
    process::run(&mut cargo(["fetch", "--quiet", "--locked", "--manifest-path", manifest]))?;
    let path = files::scratch("notices")?.join(THIRD_PARTY);
    let mut about = Command::new(provide_cargo_about()?);
    about.current_dir(process::root());
    about.args(["generate", "--frozen", "--fail", "--all-features"]);
    about.args(["--manifest-path", manifest, "--config", "packaging/about.toml"]);
    about.args(PLATFORMS.iter().flat_map(|it| ["--target", it.target]));
    about.arg("--output-file").arg(&path);
    process::run_as(
        &format!("cargo-about generate ({manifest})"),
        about.arg("packaging/notices.hbs"),
    )?;
    files::read(&path)
}

fn provide_cargo_about() -> Result<PathBuf, Error> {
    let root = process::target_dir().join(format!("cargo-about-{CARGO_ABOUT}"));
    let program = root.join("bin").join(format!("cargo-about{EXE_SUFFIX}"));
    if !program.exists() {
        let mut install = cargo(["install", "--locked", "--debug", "--features=cli"]);
        install.env("CARGO_PROFILE_DEV_DEBUG", "false");
        for package in HOT_CRATES {
            install.arg(format!("--config=profile.dev.package.{package}.opt-level=3"));
        }
        install.env("CARGO_PROFILE_DEV_DEBUG_ASSERTIONS", "false");
        install.arg(format!("cargo-about@{CARGO_ABOUT}"));
        process::run(install.arg("--root").arg(root))?;
    }
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cargo_about_and_cargo_deny_accept_the_same_licenses() {
        let list = |file: &str| {
            let text = files::read(&process::root().join(file)).unwrap();
            let (_, rest) = text.split_once(" = [").unwrap();
            rest.split_once(']').unwrap().0.to_owned()
        };
        assert!(list("deny.toml").contains("\"MIT\""));
        assert_eq!(list("deny.toml"), list("packaging/about.toml"));
    }
}
