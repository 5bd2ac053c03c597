//! Compiles the released programs against the libraries that the tests have already built.
//!
//! Cargo would first rebuild every dependency with the features that the releases' manifests ask for,
//! which takes several times longer than the programs themselves. This module reads the manifests and
//! calls rustc directly. `cargo xtask packages` builds them with cargo, as a user would.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::{process, shared_build};

/// The name and source of the library that each release's examples share.
const SUPPORT: (&str, &str) = ("coordinator_examples", "examples/src/lib.rs");

/// Builds the workspace's libraries and saves their paths, so that [`all`] needn't run cargo.
pub(crate) fn list_libraries() -> Result<(), Error> {
    let mut build = shared_build::cargo("build");
    let libraries = artifacts::build_libraries(build.args(["--lib", "--bins", "--examples"]))?;
    let lines = libraries
        .iter()
        .map(|(name, path)| format!("{name}={}", path.display()));
    let written = fs::write(library_list(), lines.collect::<Vec<_>>().join("\n"));
    written.map_err(Error::io("save the list of libraries"))
}

fn library_list() -> PathBuf {
    process::target_dir().join("libraries.txt")
}

/// Type-checks every program, and links those that [`linked`] returns.
pub(crate) fn all() -> Result<(), Error> {
    let list = fs::read_to_string(library_list());
    let list = list.map_err(Error::io("read the list of libraries"))?;
    let libraries = list.lines().filter_map(|it| it.split_once('=')).collect();
    let (mut count, mut failed) = (0, Vec::new());
    for release in Release::all()? {
        let created = fs::create_dir_all(&release.output);
        created.map_err(Error::io(format!("create {}", release.output.display())))?;
        let mut support = release.rustc(SUPPORT, &libraries)?;
        process::run_silently(support.arg("--crate-type=lib"))?;
        let support = release.output.join(format!("lib{}.rlib", SUPPORT.0));
        for program in release.programs() {
            let mut rustc = release.rustc((program.name, program.source), &libraries)?;
            rustc.arg(format!("--extern={}={}", SUPPORT.0, support.display()));
            rustc.args(program.is_library.then_some("--crate-type=lib"));
            rustc.args((!program.is_linked()).then_some("--emit=metadata"));
            if process::run_silently(&mut rustc).is_err() {
                failed.push(program.name.to_owned());
            }
            count += 1;
        }
    }
    if failed.is_empty() {
        println!("{count} released programs compile");
        return Ok(());
    }
    Err(Error::Unexpected(format!(
        "these released programs don't compile: {}",
        failed.join(", ")
    )))
}

/// Returns the executables that [`all`] builds.
pub(super) fn linked() -> Result<Vec<Artifact>, Error> {
    let mut linked = Vec::new();
    for release in Release::all()? {
        let programs = release.programs().filter(Program::is_linked);
        linked.extend(programs.map(|program| Artifact {
            name: program.name.to_owned(),
            executable: release.output.join(program.name),
            package: release.directory.clone(),
            is_library: false,
        }));
    }
    Ok(linked)
}

struct Release {
    directory: PathBuf,
    manifest: String,
    output: PathBuf,
}

#[derive(Debug, PartialEq, Eq)]
struct Program<'a> {
    name: &'a str,
    source: &'a str,
    is_library: bool,
}

impl Program<'_> {
    /// Selects the README's programs, and one program for each server.
    fn is_linked(&self) -> bool {
        let on_a_server = ["_postgres_leader", "_redis_jobs"].map(|it| self.name.ends_with(it));
        !self.is_library && (self.name.contains("_readme_") || on_a_server.contains(&true))
    }
}

impl Release {
    fn all() -> Result<Vec<Self>, Error> {
        let entries = fs::read_dir(process::root().join("tests/released"));
        let entries = entries.map_err(Error::io("list tests/released"))?.flatten();
        let releases = entries.filter(|it| it.path().is_dir()).map(|entry| {
            let path = entry.path().join("Cargo.toml");
            let manifest = fs::read_to_string(&path);
            Ok(Self {
                manifest: manifest.map_err(Error::io(format!("read {}", path.display())))?,
                directory: entry.path(),
                output: process::target_dir()
                    .join("released")
                    .join(entry.file_name()),
            })
        });
        releases.collect()
    }

    /// Parses the inline tables in the manifest's `bin` and `example` arrays.
    fn programs(&self) -> impl Iterator<Item = Program<'_>> {
        self.manifest.split("{ name").skip(1).filter_map(|text| {
            let mut strings = quoted(text.split_once('}')?.0);
            Some(Program {
                name: strings.next()?,
                source: strings.next()?,
                is_library: strings.next().is_some(),
            })
        })
    }

    fn dependencies(&self) -> impl Iterator<Item = String> {
        let tables = self
            .manifest
            .split("\n[")
            .filter_map(|it| it.split_once("]\n"));
        let tables = tables.filter(|(name, _)| name.ends_with("dependencies"));
        let lines = tables.flat_map(|(_, table)| table.lines());
        let lines = lines.filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| Some(line.split_once(" = ")?.0.replace('-', "_")))
    }

    fn default_features(&self) -> impl Iterator<Item = &str> {
        let lines = self.manifest.lines();
        lines
            .filter(|it| it.starts_with("default = "))
            .flat_map(quoted)
    }

    fn rustc(
        &self,
        (name, source): (&str, &str),
        libraries: &BTreeMap<&str, &str>,
    ) -> Result<Command, Error> {
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.env("CARGO_MANIFEST_DIR", &self.directory);
        rustc.arg(self.directory.join(source));
        rustc.args(["--edition=2024", "--cap-lints=allow", "--crate-name", name]);
        rustc.arg("--out-dir").arg(&self.output);
        rustc.arg(search_path(&process::target_dir().join("debug/deps")));
        rustc.args(
            self.default_features()
                .map(|it| format!("--cfg=feature=\"{it}\"")),
        );
        for dependency in self.dependencies() {
            let library = libraries.get(&*dependency).ok_or_else(|| {
                Error::Unexpected(format!(
                    "{} needs `{dependency}`, so add it to a package in the workspace",
                    self.directory.display()
                ))
            })?;
            rustc.arg(format!("--extern={dependency}={library}"));
        }
        Ok(rustc)
    }
}

fn search_path(directory: &Path) -> String {
    format!("-Ldependency={}", directory.display())
}

fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_program_in_a_manifest_is_found() {
        for release in Release::all().unwrap() {
            let declared = release.manifest.matches("\"released_").count();
            assert_eq!(release.programs().count(), declared);
            assert!(release.programs().any(|it| it.is_linked()));
            assert!(
                release
                    .programs()
                    .all(|it| release.directory.join(it.source).exists())
            );
            assert!(release.dependencies().any(|it| it == "coordinator_node"));
        }
    }
}
