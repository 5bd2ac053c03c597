//! Creates an application outside the workspace.

use std::fs;
use std::path::Path;

use coordinator_servers::Folder;

use super::cargo;
use crate::error::Error;
use crate::packages::write;
use crate::process;

pub(super) const NAME: &str = "application";

/// A temporary project that depends on a checkout, with the checkout's versions of other crates.
pub(super) struct Project(Folder);

impl Project {
    /// Each of `lines` is a `cargo add` command or a manifest entry, with the manual's placeholder
    /// for the repository's URL.
    pub(super) fn new(checkout: &Path, lines: &[&str]) -> Result<Self, Error> {
        let project = Self(Folder::new(None)?);
        let (commands, entries): (Vec<&str>, Vec<&str>) =
            lines.iter().partition(|it| it.starts_with("cargo add "));
        let mut manifest = format!(
            "[workspace]\n[package]\nname = \"{NAME}\"\nedition = \"2024\"\n[dependencies]\n"
        );
        for entry in entries {
            let path = checkout.join(entry.split(' ').next().unwrap_or_default());
            manifest += &entry.replace("git = \"…\"", &format!("path = '{}'", path.display()));
            manifest += "\n";
        }
        write(&project.path().join("Cargo.toml"), &manifest)?;
        project.write_main("fn main() {}")?;
        let copied = fs::copy(checkout.join("Cargo.lock"), project.path().join("Cargo.lock"));
        copied.map_err(Error::io("copy Cargo.lock"))?;
        for command in commands {
            let arguments = command.replacen("cargo add", "add --quiet", 1);
            let mut add = cargo(project.path(), &arguments.replace("--git URL", ""));
            if let Some(name) = command.split(' ').find(|it| it.starts_with("coordinator-")) {
                add.arg("--path").arg(checkout.join(name));
            }
            process::run(&mut add)?;
        }
        Ok(project)
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    pub(super) fn write_main(&self, code: &str) -> Result<(), Error> {
        write(&self.path().join("src/main.rs"), code)
    }
}
