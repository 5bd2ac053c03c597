//! Reads and writes the recorded behavior of past releases. Each release has a file for each area
//! of the CLI that it extended, with one fact per line.

use std::collections::BTreeSet;
use std::env;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

/// Set this environment variable to a release name to record the facts that are new in that release.
/// Existing files are never overwritten.
const RECORD: &str = "COORDINATOR_TEST_RECORD_CLI";

pub(crate) type Facts = BTreeSet<String>;

/// Fails unless `observed` contains all the facts recorded for earlier releases.
pub(crate) fn check(aspect: &str, observed: &Facts) {
    if let Some(release) = env::var_os(RECORD) {
        record(&releases().join(release).join("cli"), aspect, observed);
    }
    let missing = missing(aspect, observed);
    assert!(
        missing.is_empty(),
        "these facts in tests/released/*/cli/{aspect}.txt no longer hold:\n{}",
        missing.join("\n")
    );
}

fn record(folder: &Path, aspect: &str, observed: &Facts) {
    let added = observed - &recorded(aspect);
    if added.is_empty() {
        return;
    }
    fs::create_dir_all(folder).unwrap();
    let mut file = File::create_new(folder.join(format!("{aspect}.txt"))).unwrap();
    for fact in added {
        writeln!(file, "{fact}").unwrap();
    }
}

/// Returns the recorded facts that are missing from `observed`.
pub(crate) fn missing(aspect: &str, observed: &Facts) -> Vec<String> {
    let recorded = recorded(aspect);
    assert!(!recorded.is_empty(), "no release has recorded {aspect}");
    recorded.difference(observed).cloned().collect()
}

fn recorded(aspect: &str) -> Facts {
    let mut recorded = Facts::new();
    for release in releases().read_dir().unwrap() {
        let file = release.unwrap().path().join(format!("cli/{aspect}.txt"));
        if file.exists() {
            let text = fs::read_to_string(file).unwrap();
            recorded.extend(text.lines().map(str::to_owned));
        }
    }
    recorded
}

/// Returns the statements that are true.
pub(crate) fn holding(statements: impl IntoIterator<Item = (bool, impl AsRef<str>)>) -> Facts {
    let facts = statements.into_iter().filter(|(holds, _)| *holds);
    facts.map(|(_, fact)| fact.as_ref().to_owned()).collect()
}

fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/released")
}
