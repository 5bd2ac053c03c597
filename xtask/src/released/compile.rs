//! Compiles the released programs against the libraries that the tests have already built.
//!
//! Cargo would first rebuild every dependency with the features that the releases' manifests ask for,
//! which takes several times longer than the programs themselves. This module reads the manifests and
//! calls rustc directly. `cargo xtask packages` builds them with cargo, as a user would.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use super::manifest::{Program, Release};
use super::{coverage, sources};
use crate::artifacts::{self, Artifact};
use crate::error::Error;
use crate::{process, shared_build};

/// The library that a release's examples share. It is a separate package, so that the programs that
/// don't use it don't get its stores.
const SUPPORT: &str = "coordinator-examples";

/// Builds the workspace's libraries and saves their paths, so that [`all`] needn't run cargo.
pub(crate) fn list_libraries() -> Result<(), Error> {
    let mut build = shared_build::cargo("build");
    let libraries = artifacts::build_libraries(build.args(["--lib", "--bins", "--examples"]))?;
    let lines = libraries.iter().map(|(name, path)| format!("{name}={}", path.display()));
    let written = fs::write(library_list(), lines.collect::<Vec<_>>().join("\n"));
    written.map_err(Error::io("save the list of libraries"))
}

fn library_list() -> PathBuf {
    process::target_dir().join("libraries.txt")
}

/// Type-checks every program, and links those that [`linked`] returns.
pub(crate) fn all() -> Result<(), Error> {
    if !sources::has_history("the released programs")? {
        return Ok(());
    }
    sources::restore_rust(&workspace())?;
    let releases = Release::all(&workspace())?;
    coverage::check(&releases)?;
    let compiler = Compiler::new()?;
    let (mut count, mut failed) = (0, Vec::new());
    for release in &releases {
        for program in release.programs() {
            let mut rustc = compiler.command(release, &program)?;
            rustc.args((!is_linked(&program)).then_some("--emit=metadata"));
            if process::run_silently(&mut rustc).is_err() {
                failed.push(program.name);
            }
            count += 1;
        }
    }
    if failed.is_empty() {
        println!("{count} released programs compile");
        return Ok(());
    }
    Err(Error::Unexpected(format!("these released programs don't compile: {}", failed.join(", "))))
}

/// Returns the executables that [`all`] builds.
pub(super) fn linked() -> Result<Vec<Artifact>, Error> {
    let mut linked = Vec::new();
    for release in Release::all(&workspace())? {
        let programs = release.programs().filter(is_linked);
        linked.extend(programs.map(|program| Artifact {
            name: program.name.to_owned(),
            executable: output(&release).join(program.name),
            package: release.directory.clone(),
            is_library: false,
        }));
    }
    Ok(linked)
}

/// Selects the README's programs, and one program for each server.
fn is_linked(program: &Program<'_>) -> bool {
    let on_a_server = ["_postgres_leader", "_redis_jobs"].map(|it| program.name.ends_with(it));
    !program.is_library && (program.name.contains("_readme_") || on_a_server.contains(&true))
}

fn workspace() -> PathBuf {
    process::target_dir().join("released")
}

fn output(package: &Release) -> PathBuf {
    package.directory.join("out")
}

struct Compiler {
    /// The path of each of the workspace's libraries, by crate name.
    libraries: BTreeMap<String, PathBuf>,
}

impl Compiler {
    fn new() -> Result<Self, Error> {
        let list = fs::read_to_string(library_list());
        let list = list.map_err(Error::io("read the list of libraries"))?;
        let libraries = list.lines().filter_map(|it| it.split_once('='));
        let libraries = libraries.map(|(name, path)| (name.to_owned(), path.into()));
        Ok(Self { libraries: libraries.collect() })
    }

    /// Returns the command that compiles a program with only the crates that it lists.
    fn command(&self, package: &Release, program: &Program<'_>) -> Result<Command, Error> {
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.env("CARGO_MANIFEST_DIR", &package.directory);
        rustc.env("CARGO_PKG_VERSION", "0.1.0");
        rustc.arg(package.directory.join(program.source));
        rustc.args(["--edition=2024", "--cap-lints=allow"]);
        rustc.args(["--crate-name", program.name]);
        rustc.args(program.is_library.then_some("--crate-type=lib"));
        rustc.arg("--out-dir").arg(output(package));
        rustc.arg(search_path(&process::target_dir().join("debug/deps")));
        let features = program.features.iter();
        rustc.args(features.map(|it| format!("--cfg=feature=\"{it}\"")));
        for dependency in package.dependencies(&program.features) {
            let name = dependency.replace('-', "_");
            let library = match package.path_of(dependency) {
                Some(directory) => self.support(directory)?,
                None => self.libraries.get(&name).cloned().ok_or_else(|| {
                    Error::Unexpected(format!(
                        "{} needs `{dependency}`, so add it to a package in the workspace",
                        program.name
                    ))
                })?,
            };
            rustc.arg(format!("--extern={name}={}", library.display()));
        }
        Ok(rustc)
    }

    /// Builds a [`SUPPORT`] library unless another program has needed it, and returns its path.
    fn support(&self, directory: PathBuf) -> Result<PathBuf, Error> {
        let (package, name) = (Release::read(directory)?, SUPPORT.replace('-', "_"));
        let library = output(&package).join(format!("lib{name}.rlib"));
        if !library.exists() {
            let program = Program {
                name: &name,
                source: "../examples/src/lib.rs",
                is_library: true,
                features: Vec::new(),
            };
            process::run_silently(&mut self.command(&package, &program)?)?;
        }
        Ok(library)
    }
}

fn search_path(directory: &Path) -> String {
    format!("-Ldependency={}", directory.display())
}
