//! Creates a copy of the workspace containing all mutants, and builds the simulation from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::list::Mutant;
use super::splice::{Numbered, splice};
use crate::artifacts;
use crate::error::Error;
use crate::process;

/// The root files of the crates that contain mutants.
const CRATES: &[&str] = &[
    "coordinator-core/src/lib.rs",
    "coordinator-memory/src/lib.rs",
    "coordinator-node/src/lib.rs",
];

/// Suppresses warnings caused by the injected code.
const QUIET: &str = "#![allow(warnings)]\n";

/// Code appended to the copy of the core crate. It lets the crate refer to itself by name, and
/// declares the switch module.
const SWITCH: &str = "\nextern crate self as coordinator_core;\npub mod mutant;\n";

const SWITCH_FILE: &str = "coordinator-core/src/mutant.rs";

const SWITCH_CODE: &str = r#"//! Enables the mutant selected by `COORDINATOR_MUTANT`.

use std::sync::OnceLock;

/// Returns whether this mutant is enabled.
pub fn is(number: u32) -> bool {
    static ENABLED: OnceLock<Option<u32>> = OnceLock::new();
    let enabled = ENABLED.get_or_init(|| std::env::var("COORDINATOR_MUTANT").ok()?.parse().ok());
    *enabled == Some(number)
}
"#;

/// Creates the mutated copy of the workspace, and returns its path.
pub(crate) fn write(mutants: &[Mutant]) -> Result<PathBuf, Error> {
    let tree = process::target_dir().join("mutants/tree");
    let sources = sources(mutants)?;
    remove_others(&tree, &tree, &sources)?;
    for (path, text) in &sources {
        write_if_changed(&tree.join(path), text)?;
    }
    Ok(tree)
}

/// Returns the contents of every file in the copy.
fn sources(mutants: &[Mutant]) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let mut sources = BTreeMap::new();
    for path in listed()? {
        let file = process::root().join(&path);
        // Git may still list a deleted file.
        if file.exists() {
            sources.insert(path, read(&file)?);
        }
    }
    for (path, edits) in by_file(mutants) {
        let text = sources.get(path).map(|text| String::from_utf8_lossy(text));
        let text = text.ok_or_else(|| Error::Unexpected(format!("{path} not found")))?;
        let spliced = splice(&text, &edits).map_err(Error::Unexpected)?;
        sources.insert(path.to_owned(), spliced.into_bytes());
    }
    for root in CRATES {
        if let Some(text) = sources.get_mut(*root) {
            text.splice(0..0, QUIET.bytes());
        }
    }
    if let Some(core) = sources.get_mut(CRATES[0]) {
        core.extend(SWITCH.bytes());
    }
    sources.insert(SWITCH_FILE.to_owned(), SWITCH_CODE.into());
    if let Some(manifest) = sources.get_mut("Cargo.toml") {
        *manifest = renumbered(&String::from_utf8_lossy(manifest)).into_bytes();
    }
    Ok(sources)
}

/// Groups the numbered edits by file.
pub(crate) fn by_file(mutants: &[Mutant]) -> BTreeMap<&'static str, Vec<Numbered>> {
    let mut files: BTreeMap<&'static str, Vec<Numbered>> = BTreeMap::new();
    for (number, mutant) in (1..).zip(mutants) {
        for edit in mutant.edits {
            files.entry(edit.file).or_default().push((number, *edit));
        }
    }
    files
}

/// Changes the workspace version so that cargo treats the copied crates as distinct from the
/// originals. Both can then share a target directory and its compiled dependencies.
fn renumbered(manifest: &str) -> String {
    // Version requirements ignore everything after a plus sign.
    let version = concat!("\nversion = \"", env!("CARGO_PKG_VERSION"));
    manifest.replacen(version, &format!("{version}+mutants"), 1)
}

/// Lists the workspace's files, including untracked ones.
fn listed() -> Result<Vec<String>, Error> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
    let output = git.current_dir(process::root()).output();
    let output = output.map_err(Error::io("start `git`"))?;
    process::succeeded(&git, output.status)?;
    let names = output.stdout.split(|byte| *byte == 0);
    let names = names.filter(|name| !name.is_empty());
    Ok(names.map(|name| String::from_utf8_lossy(name).into_owned()).collect())
}

/// Removes stale files left by an earlier copy.
fn remove_others(
    tree: &Path,
    directory: &Path,
    sources: &BTreeMap<String, Vec<u8>>,
) -> Result<(), Error> {
    let Ok(entries) = fs::read_dir(directory) else {
        return Ok(()); // No previous copy.
    };
    for entry in entries.flatten() {
        let path = entry.path();
        if path.is_dir() {
            remove_others(tree, &path, sources)?;
            continue;
        }
        let name = path.strip_prefix(tree).unwrap_or(&path);
        let name = name.to_string_lossy().replace('\\', "/");
        if !sources.contains_key(&name) && name != "Cargo.lock" {
            let operation = format!("remove {}", path.display());
            fs::remove_file(&path).map_err(Error::io(operation))?;
        }
    }
    Ok(())
}

/// Writes a file only if its contents changed, which preserves its modification time and avoids a
/// rebuild.
fn write_if_changed(path: &Path, text: &[u8]) -> Result<(), Error> {
    if fs::read(path).is_ok_and(|present| present == text) {
        return Ok(());
    }
    let operation = || format!("write {}", path.display());
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory).map_err(Error::io(operation()))?;
    }
    fs::write(path, text).map_err(Error::io(operation()))
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(Error::io(format!("read {}", path.display())))
}

/// Builds the simulation from the mutated workspace. The executable is copied to another directory
/// because the next regular build would overwrite it.
pub(crate) fn build(tree: &Path) -> Result<PathBuf, Error> {
    let arguments = ["build", "--release", "-p", "coordinator-sim", "--bin", "sim"];
    let mut command = process::cargo(arguments);
    command.current_dir(tree);
    command.env("CARGO_TARGET_DIR", process::target_dir());
    let built = artifacts::build("bin", &mut command)?;
    let names: BTreeSet<_> = built.iter().map(|program| program.name.as_str()).collect();
    let [program] = &built[..] else {
        let error = format!("expected one executable, but cargo built {names:?}");
        return Err(Error::Unexpected(error));
    };
    let aside = tree.with_file_name("sim").with_extension(std::env::consts::EXE_EXTENSION);
    let copied = fs::copy(&program.executable, &aside);
    copied.map_err(Error::io(format!("write {}", aside.display())))?;
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copy_has_a_distinct_version() {
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(
            renumbered(&format!("[workspace.package]\nversion = \"{version}\"\n")),
            format!("[workspace.package]\nversion = \"{version}+mutants\"\n")
        );
    }
}
