//! Checks that code and tests cite exactly the ids that the documents define, and that the documents refer to existing
//! code and tests.
//!
//! `docs/protocols.md` defines rules, `docs/scenarios.md` scenarios; sources cite their ids. With
//! `COORDINATOR_UPDATE_DOCS=1` the tests regenerate the tables of both documents.

mod index;
mod scan;
mod validity;

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use coordinator_docs::tree::root;
use index::{Defined, Index};
use scan::{Citation, Place};

type Checked<T = ()> = Result<T, Box<dyn Error>>;

/// Scenarios marked C that the memory backend cannot show, and why. There is none at present.
const NOT_SHOWN: &[(&str, &str)] = &[];

/// Scenarios marked S that no simulation can show, and why. There is none at present.
const NOT_SIMULATED: &[(&str, &str)] = &[];

/// Scenarios marked F that no test on a real server shows, and why.
const NOT_FAULTED: &[(&str, &str)] = &[(
    "B20",
    "what publishing costs the host application is measured, not tested",
)];

/// Scenarios marked F that no test on a real Redis shows, and why.
const NOT_FAULTED_ON_REDIS: &[(&str, &str)] = &[
    ("L6", "there is no pooler in front of a Redis"),
    ("B15", "a Redis has no transactions of the caller's"),
    ("B19", "a Redis has no long transactions"),
    ("B20", "a Redis has no transactions of the host application"),
];

/// The directories of tests that inject faults into real servers. Those in `common_faults` run on both stores.
const FAULTS: &[&str] = &[
    "tests/integration/tests/postgres/",
    "tests/integration/tests/postgres_faults/",
    "tests/integration/tests/common_faults/",
];
const FAULTS_ON_REDIS: &[&str] = &[
    "tests/integration/tests/redis/",
    "tests/integration/tests/redis_faults/",
    "tests/integration/tests/redis_topologies/",
    "tests/integration/tests/common_faults/",
];

/// The directory of the simulation tests.
const SIMULATION: &str = "tests/sim/tests/";

/// Rules that no test can show yet, and why.
const RULES_NOT_SHOWN: &[(&str, &str)] = &[];

fn document(name: &str) -> Result<(PathBuf, String), Box<dyn Error>> {
    let path = root().join("docs").join(name);
    let text = fs::read_to_string(&path).map_err(|error| format!("{name}: {error}"))?;
    Ok((path, text))
}

fn no_violations(violations: &[String]) -> Checked {
    if violations.is_empty() {
        return Ok(());
    }
    Err(format!("\n{}\n", violations.join("\n")).into())
}

#[test]
fn every_conformance_scenario_is_shown_by_a_test_or_named_with_the_reason() -> Checked {
    let scenarios = index::scenarios(&document("scenarios.md")?.1);
    let conformance = scenarios
        .iter()
        .filter(|scenario| scenario.marks.contains('C'));
    complete(&conformance.collect::<Vec<_>>(), &[""], NOT_SHOWN)
}

#[test]
fn every_simulated_scenario_is_shown_by_a_test_of_its_name_or_named_with_the_reason() -> Checked {
    let scenarios = index::scenarios(&document("scenarios.md")?.1);
    let simulated = scenarios
        .iter()
        .filter(|scenario| scenario.marks.contains('S'));
    let simulated = simulated.collect::<Vec<_>>();
    complete(&simulated, &[SIMULATION], NOT_SIMULATED)?;
    let citations = scan::citations(&root())?;
    let nameless = simulated.iter().filter(|scenario| {
        let head = format!("{}_", scenario.id.to_lowercase());
        let named = |cited: &Citation| match &cited.place {
            Place::Test(name) => cited.file.starts_with(SIMULATION) && name.starts_with(&head),
            _ => false,
        };
        !citations.iter().any(named)
    });
    let violation = |scenario: &&Defined| format!("{}: no test is named after it", scenario.id);
    no_violations(&nameless.map(violation).collect::<Vec<_>>())
}

#[test]
fn every_fault_scenario_is_shown_on_a_real_server_or_named_with_the_reason() -> Checked {
    let scenarios = index::scenarios(&document("scenarios.md")?.1);
    let faulted = scenarios
        .iter()
        .filter(|scenario| scenario.marks.contains('F'));
    let faulted = faulted.collect::<Vec<_>>();
    complete(&faulted, FAULTS, NOT_FAULTED)?;
    complete(&faulted, FAULTS_ON_REDIS, NOT_FAULTED_ON_REDIS)
}

#[test]
fn every_rule_is_shown_by_a_test_or_named_with_the_reason() -> Checked {
    let rules = index::rules(&document("protocols.md")?.1);
    complete(&rules.iter().collect::<Vec<_>>(), &[""], RULES_NOT_SHOWN)
}

/// Checks that each id is cited by a test below one of these directories, or is listed as an exception.
fn complete(wanted: &[&Defined], below: &[&str], exceptions: &[(&str, &str)]) -> Checked {
    let citations = scan::citations(&root())?;
    let tests = citations.iter().filter(|cited| {
        matches!(cited.place, Place::Test(_) | Place::Check(_))
            && below.iter().any(|below| cited.file.starts_with(below))
    });
    no_violations(&uncovered(
        wanted,
        &tests.collect::<Vec<_>>(),
        "test",
        exceptions,
    ))
}

/// Reports ids that are neither cited nor listed as exceptions, and exceptions that are obsolete. `source` says where
/// the citations come from.
fn uncovered(
    wanted: &[&Defined],
    citations: &[&Citation],
    source: &str,
    exceptions: &[(&str, &str)],
) -> Vec<String> {
    assert!(!wanted.is_empty(), "the document defines nothing");
    let mut violations = Vec::new();
    for Defined { id, .. } in wanted {
        let is_cited = citations.iter().any(|cited| cited.id == *id);
        match (is_cited, exceptions.iter().find(|(it, _)| it == id)) {
            (false, None) => violations.push(format!("{id}: no {source} cites it")),
            (false, Some(_)) | (true, None) => {}
            (true, Some((_, reason))) => violations.push(format!(
                "{id} is cited now: remove its exception (\"{reason}\")"
            )),
        }
    }
    for (id, _) in exceptions {
        if wanted.iter().all(|one| one.id != *id) {
            violations.push(format!("{id} needs no exception: remove it"));
        }
    }
    violations
}

#[test]
fn the_table_of_rules_is_current() -> Checked {
    let (path, text) = document("protocols.md")?;
    let citations = scan::citations(&root())?;
    let rows = index::rules(&text);
    truthful("rules", &path, &text, &Index::of_rules(&rows, &citations))
}

#[test]
fn the_table_of_scenarios_is_current() -> Checked {
    let (path, text) = document("scenarios.md")?;
    let citations = scan::citations(&root())?;
    let rows = index::scenarios(&text);
    truthful(
        "scenarios",
        &path,
        &text,
        &Index::of_scenarios(&rows, &citations),
    )
}

/// Checks that every entry in the table is true. Citations that were added later may be missing from it.
fn truthful(name: &str, path: &Path, text: &str, now: &Index) -> Checked {
    if env::var_os("COORDINATOR_UPDATE_DOCS").is_some() {
        fs::write(path, now.written_into(name, text)?)?;
        return Ok(());
    }
    let written = Index::read(name, text)?;
    let false_entries = written.entries().filter(|entry| !now.has(entry));
    let mut violations: Vec<_> = false_entries
        .map(|(id, entry)| format!("{id}: not so any more: {entry}"))
        .collect();
    let missing = now
        .ids()
        .filter(|id| !written.ids().any(|written| written == *id));
    violations.extend(missing.map(|id| format!("{id}: has no row")));
    if !violations.is_empty() {
        violations.push("COORDINATOR_UPDATE_DOCS=1 cargo test -p coordinator-docs".to_owned());
    }
    no_violations(&violations)
}
