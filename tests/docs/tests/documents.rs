//! Checks the documents against the tree: paths and links resolve, and tables match the code.

use std::env;
use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::Path;

use coordinator_docs::tree::{self, root};
use coordinator_node::telemetry::{METRICS, MetricKind};

type Checked = Result<(), Box<dyn Error>>;

#[test]
fn every_file_that_a_document_names_or_links_to_exists() -> Checked {
    let documents = tree::files(&root(), &["md"])?;
    assert!(
        documents
            .iter()
            .any(|it| it == "coordinator-node/README.md")
    );
    let mut violations = Vec::new();
    for document in documents {
        let text = fs::read_to_string(root().join(&document))?;
        violations.extend(broken_paths(&document, &text));
    }
    assert!(violations.is_empty(), "{violations:#?}");
    Ok(())
}

#[test]
fn planted_paths_that_do_not_exist_are_found() {
    let text = "`src/lib.rs`, `tests/sim`, `src/gone.sql`, `tests/gone`, `and/or`, [a](Cargo.toml), [b](gone.md)";
    let expected = [
        "coordinator-node/README.md names src/gone.sql",
        "coordinator-node/README.md names tests/gone",
        "coordinator-node/README.md links to gone.md",
    ];
    assert_eq!(broken_paths("coordinator-node/README.md", text), expected);
}

/// A link is relative to its document. A path in backticks may also be relative to the project root, or to the
/// crate that holds the SQL or the Lua.
fn broken_paths(document: &str, text: &str) -> Vec<String> {
    let directory = root().join(Path::new(document).with_file_name(""));
    let is_missing = |path: &&str| !directory.join(path).exists();
    let bases = ["", "coordinator-postgres", "coordinator-redis"].map(|base| root().join(base));
    let is_elsewhere = |path: &str| bases.iter().any(|base| base.join(path).exists());
    let named = named(text).filter(|path| is_missing(path) && !is_elsewhere(path));
    let named = named.map(|path| format!("{document} names {path}"));
    let linked = linked(text).filter(is_missing);
    let linked = linked.map(|path| format!("{document} links to {path}"));
    named.chain(linked).collect()
}

/// The paths in backticks: words with a slash that have a known extension, or start in a known directory.
fn named(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split('`').skip(1).step_by(2);
    let endings = [".rs", ".md", ".toml", ".csv", ".sql", ".lua"];
    let directories = ["docs/", "examples/", "tests/", "xtask/"];
    code.filter(move |code| {
        let is_path = code.contains('/') && !code.contains([' ', '*', '<', '{', ':', '\n']);
        is_path
            && (endings.iter().any(|ending| code.ends_with(ending))
                || directories.iter().any(|it| code.starts_with(it)))
    })
}

/// Targets of links that stay within the project.
fn linked(text: &str) -> impl Iterator<Item = &str> {
    let targets = text
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'));
    let targets = targets.map(|(target, _)| target.split('#').next().unwrap_or_default());
    targets.filter(|target| !target.is_empty() && !target.contains(':'))
}

#[test]
fn the_table_of_metrics_is_the_codes_own() -> Checked {
    let path = root().join("docs/metrics.md");
    let text = fs::read_to_string(&path)?;
    let (before, rest) = text
        .split_once("begin -->\n")
        .ok_or("no beginning of the table")?;
    let (_, after) = rest
        .split_once("<!-- metrics: end")
        .ok_or("no end of the table")?;
    let expected = format!("{before}begin -->\n{}<!-- metrics: end{after}", metrics()?);
    if env::var_os("COORDINATOR_UPDATE_DOCS").is_some() {
        fs::write(path, expected)?;
        return Ok(());
    }
    let hint = "COORDINATOR_UPDATE_DOCS=1 cargo test -p coordinator-docs";
    assert!(
        text == expected,
        "docs/metrics.md is not the code's table; {hint} writes it"
    );
    Ok(())
}

fn metrics() -> Result<String, Box<dyn Error>> {
    let mut table =
        String::from("| metric | kind | labels | what it counts |\n|---|---|---|---|\n");
    for metric in METRICS {
        let kind = match metric.kind {
            MetricKind::Counter => "counter",
            MetricKind::Gauge => "gauge",
            MetricKind::Histogram => "histogram",
        };
        let labels: Vec<_> = metric
            .labels
            .iter()
            .map(|label| format!("`{label}`"))
            .collect();
        let labels = labels.join(", ");
        writeln!(
            table,
            "| `{}` | {kind} | {labels} | {} |",
            metric.name, metric.help
        )?;
    }
    Ok(table)
}
