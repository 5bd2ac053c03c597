//! Parses a release's `Cargo.toml`. xtask has no TOML parser, so each program, dependency and feature
//! must be on one line.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::sources;
use crate::error::Error;

pub(crate) struct Release {
    pub(crate) directory: PathBuf,
    manifest: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Program<'a> {
    pub(crate) name: &'a str,
    /// The crate root, relative to the release's directory.
    pub(crate) source: &'a str,
    /// Whether the program is only compiled.
    pub(crate) is_library: bool,
    /// The optional crates and the features that it needs.
    pub(crate) features: Vec<&'a str>,
}

impl Release {
    /// Reads every release in `tests/released`, or in a copy of it.
    pub(crate) fn all(workspace: &Path) -> Result<Vec<Self>, Error> {
        let names = sources::releases()?.into_iter();
        names.map(|it| Self::read(workspace.join(it))).collect()
    }

    pub(crate) fn read(directory: PathBuf) -> Result<Self, Error> {
        let path = directory.join("Cargo.toml");
        let manifest = fs::read_to_string(&path);
        Ok(Self {
            manifest: manifest.map_err(Error::io(format!("read {}", path.display())))?,
            directory,
        })
    }

    /// Parses the inline tables in the `bin` and `example` arrays.
    pub(crate) fn programs(&self) -> impl Iterator<Item = Program<'_>> {
        self.manifest.lines().filter_map(|line| {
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
        let tables = self.manifest.split("\n[");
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

    fn recorded() -> Vec<Release> {
        Release::all(&process::root().join(sources::RELEASES)).unwrap()
    }

    #[test]
    fn every_program_lists_its_features() {
        for release in recorded() {
            let declared = release.manifest.matches("\"released_").count();
            assert_eq!(release.programs().count(), declared);
        }
    }

    /// Any other crate could enable a feature that hides a missing one.
    #[test]
    fn a_program_gets_only_the_crates_that_it_lists() {
        for release in recorded() {
            let crates: Vec<_> = release.dependencies(&["coordinator-node/memory"]).collect();
            assert_eq!(crates, ["coordinator-node"]);
        }
    }

    /// A network store would enable features that the local ones must work without.
    #[test]
    fn some_programs_have_only_a_local_store_or_none() {
        let releases = recorded();
        let programs = releases.iter().flat_map(Release::programs);
        let ours = |program: Program<'_>| {
            let mut features = program.features;
            features.retain(|it| it.starts_with("coordinator-") && !it.ends_with("/signal"));
            features.join(" ")
        };
        let sets: BTreeSet<_> = programs.map(ours).collect();
        for store in ["", "/memory", "/sqlite"] {
            assert!(sets.contains(&format!("coordinator-node{store}")), "{store}");
        }
    }
}
