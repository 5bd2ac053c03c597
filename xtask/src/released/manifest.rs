//! Parses the baseline's `Cargo.toml`. xtask has no TOML parser, so each program, dependency and feature
//! must be on one line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::sources;
use crate::error::Error;

pub(crate) struct Manifest {
    pub(crate) directory: PathBuf,
    text: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Program<'a> {
    pub(crate) name: &'a str,
    /// The crate root, relative to the manifest's directory.
    pub(crate) source: &'a str,
    /// Whether the program is only compiled.
    pub(crate) is_library: bool,
    /// The optional crates and the features that it needs.
    pub(crate) features: Vec<&'a str>,
}

/// These aren't programs of their own: the shared library, and a wrapper that calls the demo.
const NOT_PROGRAMS: [&str; 2] = ["examples/src", "examples/demo.rs"];

impl Manifest {
    pub(crate) fn read(directory: PathBuf) -> Result<Self, Error> {
        Ok(Self { text: sources::read(&directory.join("Cargo.toml"))?, directory })
    }

    /// Returns the programs in the manifest's directory that it doesn't list.
    pub(super) fn unlisted(&self) -> Vec<PathBuf> {
        let entries =
            ["examples", "readme", "rust"].map(|it| fs::read_dir(self.directory.join(it)));
        let mut paths: Vec<_> =
            entries.into_iter().flatten().flatten().flatten().map(|it| it.path()).collect();
        let is_listed = |path: &Path| {
            let listed = self.programs().map(|it| it.source).chain(NOT_PROGRAMS);
            listed.map(|it| self.directory.join(it)).any(|it| it.starts_with(path))
        };
        let is_program = |path: &Path| {
            path.extension().is_some_and(|it| it == "rs") || path.join("Cargo.toml").exists()
        };
        paths.retain(|path| is_program(path) && !is_listed(path));
        paths
    }

    /// Parses the inline tables in the `bin` and `example` arrays.
    pub(crate) fn programs(&self) -> impl Iterator<Item = Program<'_>> {
        self.text.lines().filter_map(|line| {
            let (target, features) = line.split_once("required-features")?;
            let mut strings = quoted(target);
            Some(Program {
                name: strings.next()?,
                source: strings.next()?,
                is_library: strings.next().is_some(),
                features: quoted(features).collect(),
            })
        })
    }

    /// Groups the programs that need the same features.
    pub(crate) fn programs_by_features(&self) -> BTreeMap<BTreeSet<&str>, Vec<Program<'_>>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for program in self.programs() {
            let features = program.features.iter().copied().collect();
            groups.entry(features).or_default().push(program);
        }
        groups
    }

    /// Returns the crates that `features` enable, and those that aren't optional.
    pub(crate) fn dependencies(&self, features: &[&str]) -> impl Iterator<Item = &str> {
        let enabled = features.iter().filter_map(|it| it.split('/').next());
        let enabled: Vec<_> = enabled.collect();
        let all = self.all_dependencies();
        let needed = all.filter(|(name, it)| !it.contains("optional") || enabled.contains(name));
        needed.map(|it| it.0).collect::<Vec<_>>().into_iter()
    }

    /// Returns the directory of a path dependency.
    pub(crate) fn path_of(&self, dependency: &str) -> Option<PathBuf> {
        let (_, source) = self.all_dependencies().find(|it| it.0 == dependency)?;
        let path = quoted(source.split_once("path = ")?.1).next()?;
        Some(self.directory.join(path))
    }

    fn all_dependencies(&self) -> impl Iterator<Item = (&str, &str)> {
        let tables = self.text.split("\n[");
        let tables = tables.filter_map(|it| it.split_once("]\n"));
        let tables = tables.filter(|(name, _)| name.ends_with("dependencies"));
        let lines = tables.flat_map(|(_, table)| table.lines());
        let lines = lines.filter(|line| !line.starts_with('#'));
        lines.filter_map(|line| line.split_once(" = "))
    }
}

fn quoted(line: &str) -> impl Iterator<Item = &str> {
    line.split('"').skip(1).step_by(2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process;

    fn recorded() -> Manifest {
        Manifest::read(process::root().join(sources::BASELINE)).unwrap()
    }

    #[test]
    fn every_program_lists_its_features() {
        let manifest = recorded();
        assert_eq!(manifest.programs().count(), manifest.text.matches("\"released_").count());
    }

    #[test]
    fn an_unlisted_program_is_found() {
        let mut manifest = recorded();
        assert!(manifest.unlisted().is_empty());
        manifest.text = manifest.text.replace("rust/futures.rs", "rust/other.rs");
        assert_eq!(manifest.unlisted(), [manifest.directory.join("rust/futures.rs")]);
    }

    /// Any other crate could enable a feature that hides a missing one.
    #[test]
    fn a_program_gets_only_the_crates_that_it_lists() {
        let manifest = recorded();
        let crates: Vec<_> = manifest.dependencies(&["coordinator-node/memory"]).collect();
        assert_eq!(crates, ["coordinator-node"]);
    }

    /// A network store would enable features that the local ones must work without.
    #[test]
    fn some_programs_have_only_a_local_store_or_none() {
        let manifest = recorded();
        let ours = |program: Program<'_>| {
            let mut features = program.features;
            features.retain(|it| it.starts_with("coordinator-") && !it.ends_with("/signal"));
            features.join(" ")
        };
        let sets: BTreeSet<_> = manifest.programs().map(ours).collect();
        for store in ["", "/sqlite"] {
            assert!(sets.contains(&format!("coordinator-node{store}")), "{store}");
        }
    }
}
