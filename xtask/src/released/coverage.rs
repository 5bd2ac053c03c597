//! Checks that the manifests list each distinct program once. A release's manifest omits the programs
//! that are unchanged since an earlier release.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::manifest::Release;
use crate::error::Error;

/// These aren't programs of their own: the shared library, and a wrapper that calls the demo.
const NOT_PROGRAMS: [&str; 2] = ["examples/src", "examples/demo.rs"];

pub(super) fn check(releases: &[Release]) -> Result<(), Error> {
    let problems = problems(releases).map_err(Error::io("read the released programs"))?;
    if problems.is_empty() {
        return Ok(());
    }
    Err(Error::Unexpected(problems.join("; ")))
}

fn problems(releases: &[Release]) -> io::Result<Vec<String>> {
    let (mut listed, mut problems) = (BTreeMap::new(), Vec::new());
    for release in releases {
        for program in release.programs() {
            let (name, root) = (program.name, release.directory.join(program.source));
            if let Some(other) = listed.insert(sources(&root)?, name) {
                problems.push(format!("{name} is the same as {other}; keep the older one"));
            }
        }
    }
    for release in releases {
        for root in crate_roots(&release.directory) {
            if !listed.contains_key(&sources(&root)?) {
                problems.push(format!("no release's manifest lists {}", root.display()));
            }
        }
    }
    Ok(problems)
}

/// Finds the programs in a release's directory.
fn crate_roots(release: &Path) -> Vec<PathBuf> {
    let entries = ["api", "examples", "readme"].into_iter();
    let entries = entries.flat_map(|it| fs::read_dir(release.join(it)).into_iter().flatten());
    let paths = entries.flatten().map(|it| it.path());
    let paths = paths.filter(|path| !NOT_PROGRAMS.iter().any(|it| path.ends_with(it)));
    let root = |path: PathBuf| {
        if path.extension().is_some_and(|it| it == "rs") {
            return Some(path);
        }
        let roots = ["main.rs", "src/main.rs", "src/lib.rs"].map(|it| path.join(it));
        roots.into_iter().find(|it| it.is_file())
    };
    paths.filter_map(root).collect()
}

/// Returns the contents of a program's files. Only `main.rs` and `lib.rs` have modules.
fn sources(root: &Path) -> io::Result<Vec<Vec<u8>>> {
    let has_modules = root.ends_with("main.rs") || root.ends_with("lib.rs");
    contents(root.parent().filter(|_| has_modules).unwrap_or(root))
}

fn contents(path: &Path) -> io::Result<Vec<Vec<u8>>> {
    if !path.is_dir() {
        return Ok(vec![fs::read(path)?]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        files.extend(contents(&entry?.path())?);
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use coordinator_servers::Folder;

    use super::*;
    use crate::packages::write;

    /// Returns the problems of two releases, of which the first lists `a.rs` and `b/main.rs`.
    fn problems_with(files: &[(&str, &str)], listed: &[&str]) -> Vec<String> {
        let folder = Folder::new(None).unwrap();
        let release = |name: &str, files: &[(&str, &str)], listed: &[&str]| {
            let directory = folder.path().join(name);
            for (path, text) in files {
                write(&directory.join("examples").join(path), text).unwrap();
            }
            let line = |it| format!("\"{name}\" \"examples/{it}\" required-features\n");
            let lines: Vec<_> = listed.iter().map(line).collect();
            write(&directory.join("Cargo.toml"), &lines.concat()).unwrap();
            Release::read(directory).unwrap()
        };
        let old = [("a.rs", "a"), ("b/main.rs", "b"), ("b/module.rs", "c")];
        let old = release("old", &old, &["a.rs", "b/main.rs"]);
        problems(&[old, release("new", files, listed)]).unwrap()
    }

    #[test]
    fn an_unchanged_program_must_not_be_listed_again() {
        assert!(problems_with(&[("a.rs", "a")], &[]).is_empty());
        assert_eq!(
            problems_with(&[("a.rs", "a")], &["a.rs"]),
            ["new is the same as old; keep the older one"]
        );
    }

    #[test]
    fn a_program_with_a_changed_module_must_be_listed() {
        let files = [("b/main.rs", "b"), ("b/module.rs", "changed")];
        assert!(problems_with(&files, &["b/main.rs"]).is_empty());
        let problems = problems_with(&files, &[]);
        assert!(matches!(&problems[..], [it] if it.ends_with("main.rs")));
    }
}
