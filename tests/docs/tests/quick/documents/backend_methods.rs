//! Checks that the backend guide lists every method that a wrapper must forward.

use std::collections::BTreeSet;
use std::fs;

use coordinator_docs::tree::root;

use crate::documents::TestResult;

const GUIDE: &str = "docs/your-own-backend.md";

/// Each trait that a `Backend` consists of, and its module in `coordinator-core`.
const TRAITS: [(&str, &str); 8] = [
    ("LockBackend", "lock"),
    ("MembershipStore", "member"),
    ("AssignmentStore", "assignment"),
    ("CheckpointStore", "checkpoint"),
    ("ClusterBus", "bus"),
    ("Feed", "bus"),
    ("Clock", "time"),
    ("Executor", "backend"),
];

#[test]
fn the_guide_lists_every_method_of_every_backend_trait() -> TestResult {
    let guide = fs::read_to_string(root().join(GUIDE))?;
    for (name, module) in TRAITS {
        let source = fs::read_to_string(root().join(format!("coordinator-core/src/{module}.rs")))?;
        let methods = declared(&source, name);
        assert!(!methods.is_empty(), "found no trait `{name}` in {module}.rs");
        assert_eq!(listed(&guide, name), methods, "update the row of `{name}` in {GUIDE}");
        for hidden in methods.iter().filter(|method| method.starts_with("__")) {
            let signature = format!("fn {hidden}(");
            assert!(guide.contains(&signature), "add the signature of `{hidden}` to {GUIDE}");
        }
    }
    Ok(())
}

#[test]
fn planted_methods_are_found_in_their_own_trait_and_row() {
    let source = "\
pub trait Store: Send {
    /// `async fn documented(&self)`
    async fn load(
        &self,
    );
    #[doc(hidden)]
    fn __flush<T>(&self) {
        fn nested() {}
    }
}
pub trait StoreExt {
    fn other(&self);
}
";
    assert_eq!(declared(source, "Store"), BTreeSet::from(["__flush", "load"]));
    let guide = "| `Store` | `load` | |\n| `StoreExt` | `other` | `__flush` |";
    assert_eq!(listed(guide, "Store"), BTreeSet::from(["load"]));
}

/// Returns the names of a trait's methods, relying on rustfmt's indentation.
fn declared<'a>(source: &'a str, name: &str) -> BTreeSet<&'a str> {
    let is_header = |line: &str| {
        let rest = line.strip_prefix("pub trait ");
        rest.is_some_and(|rest| rest.split([':', ' ', '<']).next() == Some(name))
    };
    let body = source.lines().skip_while(|line| !is_header(line)).take_while(|line| *line != "}");
    body.filter_map(|line| line.strip_prefix("    fn ").or(line.strip_prefix("    async fn ")))
        .filter_map(|rest| rest.split(['(', '<']).next())
        .collect()
}

/// Returns the names in the trait's row of the guide's table.
fn listed<'a>(guide: &'a str, name: &str) -> BTreeSet<&'a str> {
    let start = format!("| `{name}` |");
    let rows = guide.lines().filter_map(|line| line.strip_prefix(&start));
    rows.flat_map(|row| row.split('`').skip(1).step_by(2)).collect()
}
