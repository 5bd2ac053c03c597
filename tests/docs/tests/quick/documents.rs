//! Checks the Markdown documents' links, examples and generated tables.

mod backend_methods;
mod bindings;
mod doctests;
mod figures;
mod links;
mod manual;
mod messages;
mod metrics;
mod programs;
mod samples;
mod schedule_options;
mod shard_hash;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;

use coordinator_docs::tree::{self, root};

type TestResult<T = ()> = Result<T, Box<dyn Error>>;

/// Returns the contents of every Markdown file, by path.
fn documents() -> TestResult<BTreeMap<String, String>> {
    let mut documents = BTreeMap::new();
    for path in tree::files(&root(), &["md"])? {
        let text = fs::read_to_string(root().join(&path))?;
        documents.insert(path, text);
    }
    assert!(documents.contains_key("coordinator-node/README.md"));
    Ok(documents)
}
