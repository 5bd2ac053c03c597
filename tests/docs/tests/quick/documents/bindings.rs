//! Checks the Python and Node packages against the bridge's definition of their protocol.
//!
//! The bridge rejects any request or field that it doesn't define, so the packages' own tests catch
//! a name that only they use. This catches a name that only the bridge uses.

use std::collections::BTreeSet;
use std::fs;

use coordinator_docs::tree::{self, root};

use crate::documents::TestResult;

const DEFINITIONS: [&str; 3] = ["protocol.rs", "events.rs", "fence.rs"];
/// Python raises a duplicate declaration immediately, and has `stop_service` instead.
const NODE_ONLY: [&str; 1] = ["replace"];

#[test]
fn both_packages_use_every_request_event_and_field() -> TestResult {
    for (language, directory, extension) in
        [("Python", "bindings/python/python", "py"), ("Node", "bindings/node/lib", "ts")]
    {
        let (directory, mut words) = (root().join(directory), BTreeSet::new());
        for path in tree::files(&directory, &[extension])? {
            let source = fs::read_to_string(directory.join(path))?;
            let separates = |it: char| !it.is_alphanumeric() && it != '_';
            words.extend(source.split(separates).map(normalize));
        }
        let mut names = defined_names(language)?;
        assert!(names.len() > 100, "only found {names:?}");
        names.retain(|it| !words.contains(&normalize(it)));
        names.retain(|it| language == "Node" || !NODE_ONLY.contains(&it.as_str()));
        assert!(names.is_empty(), "{language} doesn't use {names:?}");
    }
    Ok(())
}

/// Returns the variants and fields of the serde types, except those documented as "X only".
fn defined_names(language: &str) -> TestResult<Vec<String>> {
    let (mut names, mut is_serde, mut is_for_other) = (Vec::new(), false, false);
    for file in DEFINITIONS {
        for line in fs::read_to_string(root().join("bindings/bridge/src").join(file))?.lines() {
            let text = line.trim_start().trim_start_matches("pub(crate) ");
            if text.starts_with("///") {
                is_for_other = text.ends_with(" only.") && !text.contains(language);
            } else if !line.starts_with(' ') {
                is_serde = line != "}" && (is_serde || line.to_lowercase().contains("serialize)"));
                is_serde |= line.starts_with("#[derive(Deserialize");
            } else if is_serde && !std::mem::take(&mut is_for_other) {
                let name = text.split(|it: char| !it.is_alphanumeric() && it != '_').next();
                names.extend(name.filter(|it| !it.is_empty()).map(str::to_owned));
            }
        }
    }
    Ok(names)
}

/// Makes `time_zone`, `time-zone`, `timeZone` and `TimeZone` equal.
pub(super) fn normalize(name: &str) -> String {
    name.replace(['_', '-'], "").to_lowercase()
}
