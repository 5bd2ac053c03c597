//! Compiles the released programs against the libraries that the tests have already built.
//!
//! Cargo would first rebuild every dependency with the features that the baseline's manifest asks for,
//! which takes several times longer than the programs themselves. This module reads the manifest and
//! calls rustc directly. `cargo xtask packages` builds them with cargo, as a user would.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use super::guides::{self, Guide};
use super::manifest::{Manifest, Program};
use super::run::Scenario;
use super::sources;
use crate::artifacts;
use crate::error::Error;
use crate::packages::write;
use crate::{process, shared_build};

/// The library that the examples share. It is a separate package, so that the programs that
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

/// Selects the programs to link and run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    All,
    /// Omits those that are identical in the checkout, because CI already runs them there.
    Changed,
}

/// Type-checks every program, and links those that [`linked`] returns.
pub(super) fn all(scope: Scope) -> Result<(), Error> {
    sources::restore(&workspace())?;
    let manifest = Manifest::read(workspace())?;
    if let Some(path) = manifest.unlisted().first() {
        let (baseline, path) = (sources::BASELINE, path.display());
        return Err(Error::Unexpected(format!("{baseline}/Cargo.toml doesn't list {path}")));
    }
    let guides = guides::all(&workspace())?;
    let paths: Vec<_> = guides.iter().map(|it| format!("guides/{}.rs", it.name)).collect();
    let mut programs: Vec<_> = manifest.programs().collect();
    for (Guide { name, code, scenario }, source) in guides.iter().zip(&paths) {
        write(&workspace().join(source), code)?;
        let features = guides::CRATES.to_vec();
        programs.push(Program { name, source, is_library: scenario.is_none(), features });
    }
    let (compiler, linked) = (Compiler::new()?, linked(scope)?);
    let mut failed = Vec::new();
    for program in &programs {
        let mut rustc = compiler.command(&manifest, program)?;
        let is_linked = linked.iter().any(|(executable, _)| executable.ends_with(program.name));
        if process::run_silently(rustc.args((!is_linked).then_some("--emit=metadata"))).is_err() {
            failed.push(program.name);
        }
    }
    if failed.is_empty() {
        println!("{} released programs compile", programs.len());
        return Ok(());
    }
    Err(Error::Unexpected(format!(
        "these released programs don't compile: {}. Undo the break, or record it as \
         {}/README.md describes",
        failed.join(", "),
        sources::BASELINE
    )))
}

/// Returns the executables that [`all`] builds.
pub(super) fn linked(scope: Scope) -> Result<Vec<(PathBuf, Scenario)>, Error> {
    let manifest = Manifest::read(workspace())?;
    let executable = |name: &str| output(&manifest).join(name);
    let programs = manifest.programs().filter(|it| !it.is_library);
    let programs = programs.filter(|it| scope == Scope::All || has_changed(it));
    let mut linked: Vec<_> =
        programs.map(|it| (executable(it.name), Scenario::of(it.name))).collect();
    let current = guides::all(&process::root())?;
    for Guide { name, code, scenario } in guides::all(&workspace())? {
        if scope == Scope::All
            || !current.iter().any(|it| it.code == code && it.scenario == scenario)
        {
            linked.extend(scenario.map(|it| (executable(&name), it)));
        }
    }
    Ok(linked)
}

/// The checkout has no `readme` directory, so the README's programs always count as changed.
fn has_changed(program: &Program<'_>) -> bool {
    let root = Path::new(program.source);
    let own = root.parent().filter(|_| root.ends_with("main.rs")).unwrap_or(root);
    let support = program.features.contains(&SUPPORT).then_some(Path::new("examples/src"));
    support.into_iter().chain([own]).any(|path| !sources::is_unchanged(&workspace(), path))
}

fn workspace() -> PathBuf {
    process::target_dir().join("released")
}

fn output(package: &Manifest) -> PathBuf {
    package.directory.join("out")
}

struct Compiler {
    /// The path of each of the workspace's libraries, by crate name.
    libraries: BTreeMap<String, PathBuf>,
    search_paths: Vec<String>,
}

impl Compiler {
    fn new() -> Result<Self, Error> {
        let list = fs::read_to_string(library_list());
        let list = list.map_err(Error::io("read the list of libraries"))?;
        let libraries = list.lines().filter_map(|it| it.split_once('='));
        let libraries = libraries.map(|(name, path)| (name.to_owned(), path.into()));
        Ok(Self { libraries: libraries.collect(), search_paths: search_paths() })
    }

    /// Returns the command that compiles a program with only the crates that it lists.
    fn command(&self, package: &Manifest, program: &Program<'_>) -> Result<Command, Error> {
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.env("CARGO_MANIFEST_DIR", &package.directory);
        rustc.env("CARGO_PKG_VERSION", "0.1.0");
        rustc.arg(package.directory.join(program.source));
        rustc.args(["--edition=2024", "--cap-lints=allow"]);
        rustc.args(["--crate-name", program.name]);
        rustc.args(program.is_library.then_some("--crate-type=lib"));
        rustc.arg("--out-dir").arg(output(package));
        rustc.args(&self.search_paths);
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
        let (package, name) = (Manifest::read(directory)?, SUPPORT.replace('-', "_"));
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

/// Cargo puts each library in its own directory, `build/PACKAGE/HASH/out`.
fn search_paths() -> Vec<String> {
    let entries = |directory| fs::read_dir(directory).into_iter().flatten().flatten();
    let packages = entries(process::target_dir().join("debug/build"));
    let units = packages.flat_map(|package| entries(package.path()));
    units.map(|unit| search_path(&unit.path().join("out"))).collect()
}

fn search_path(directory: &Path) -> String {
    format!("-Ldependency={}", directory.display())
}
