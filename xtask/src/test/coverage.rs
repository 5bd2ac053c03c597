//! Verifies that every test runs in exactly one tier.
//!
//! Each tier records the tests for which the harness reported a result. The check compares these
//! records with the tests that the binaries contain.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::plan;
use super::tiers::Tier;
use crate::artifacts::Artifact;
use crate::error::Error;
use crate::process;

/// Returns the ID under which a test is recorded.
pub(super) fn id(program: &str, test: &str) -> String {
    format!("{program} {test}")
}

/// Clears a tier's record, so that an aborted run can't pass using stale results.
pub(super) fn forget(tier: Tier) -> Result<(), Error> {
    record(tier, &[])
}

pub(super) fn record(tier: Tier, ran: &[String]) -> Result<(), Error> {
    let path = path(tier);
    let created = fs::create_dir_all(process::target_dir());
    created
        .and_then(|()| fs::write(&path, ran.join("\n")))
        .map_err(Error::io(format!("write {}", path.display())))
}

/// Checks the most recent run of `tiers` against their tests in `programs`.
pub(super) fn check(programs: &[Artifact], tiers: &[Tier]) -> Result<(), Error> {
    let (mut existing, mut others) = (Vec::new(), 0);
    for program in programs {
        let name = plan::name_of(program);
        for (test, tier, _) in plan::classified(program)? {
            if tiers.contains(&tier) {
                existing.push(id(&name, &test));
            } else {
                others += 1;
            }
        }
    }
    let mut ran = Vec::new();
    for path in tiers.iter().copied().map(path) {
        let record = fs::read_to_string(&path);
        let record = record.map_err(Error::io(format!("read {}", path.display())))?;
        ran.extend(record.lines().map(str::to_owned));
    }
    let violations = violations(&existing, &ran);
    if !violations.is_empty() {
        let shown = &violations[..violations.len().min(20)];
        return Err(Error::Unexpected(format!(
            "every test must run in exactly one tier, but {} did not:\n{}",
            violations.len(),
            shown.join("\n")
        )));
    }
    println!("each of {} tests ran in exactly one tier", existing.len());
    if others > 0 {
        println!("{others} more are in other tiers");
    }
    Ok(())
}

fn violations(existing: &[String], ran: &[String]) -> Vec<String> {
    let mut runs: BTreeMap<&str, usize> = existing.iter().map(|id| (id.as_str(), 0)).collect();
    for id in ran {
        *runs.entry(id).or_default() += 1;
    }
    let wrong = runs.into_iter().filter(|&(_, count)| count != 1);
    wrong.map(|(id, count)| format!("  {id} ran {count} times")).collect()
}

fn path(tier: Tier) -> PathBuf {
    process::target_dir().join(format!("{tier}-tier.txt"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_in_neither_tier_or_in_both_is_a_violation() {
        let existing = ["once", "never", "twice"].map(str::to_owned);
        let ran = ["twice", "once", "twice"].map(str::to_owned);
        assert_eq!(violations(&existing, &ran), ["  never ran 0 times", "  twice ran 2 times"]);
    }
}
