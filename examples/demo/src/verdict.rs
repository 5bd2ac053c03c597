//! Compares the fleet's result with a single-process run and checks the guarantees.

use std::fmt;

use crate::faults::Fault;
use crate::ledger::Ledger;
use crate::state::{counted, thousands};
use crate::world::Record;

/// The outcome of the final checks.
#[derive(Debug, Clone)]
pub(crate) struct Verdict {
    /// One entry per check or statistic.
    findings: Vec<Finding>,
}

#[derive(Debug, Clone)]
struct Finding {
    status: Status,
    text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    Passed,
    Failed,
    /// The finding is informational, and can't fail.
    Statistic,
}

/// The inputs to the final checks.
pub(crate) struct Evidence<'a> {
    pub(crate) record: &'a Record,
    /// The single-process result, to be compared with `found` from the store.
    pub(crate) expected: &'a [Ledger],
    pub(crate) found: &'a [Ledger],
    /// The kinds of faults that were injected.
    pub(crate) faults: &'a [Fault],
}

impl Verdict {
    pub(crate) fn of(evidence: &Evidence<'_>) -> Self {
        let mut findings = vec![totals(evidence), order(evidence), overlaps(evidence)];
        if !evidence.faults.is_empty() {
            findings.extend([late_writes(evidence), faults(evidence)]);
        }
        findings.extend(stats(evidence));
        findings.extend(violations(evidence));
        Self { findings }
    }

    /// Returns whether every check passed.
    pub(crate) fn is_equal(&self) -> bool {
        self.findings.iter().all(|finding| finding.status != Status::Failed)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Finding { status, text } in &self.findings {
            let mark = match status {
                Status::Passed => "ok  ",
                Status::Failed => "FAIL",
                Status::Statistic => "    ",
            };
            writeln!(f, "{mark} {text}")?;
        }
        let word = if self.is_equal() { "equal" } else { "NOT EQUAL" };
        writeln!(f, "verdict: {word}")
    }
}

fn checked(passed: bool, text: String) -> Finding {
    let status = if passed { Status::Passed } else { Status::Failed };
    Finding { status, text }
}

fn totals(evidence: &Evidence<'_>) -> Finding {
    let Evidence { expected, found, .. } = evidence;
    let sums = |ledgers: &[Ledger]| {
        let mut commits = 0;
        let mut lines = 0;
        for totals in ledgers.iter().flat_map(|ledger| ledger.authors.values()) {
            commits += totals.commits;
            lines += totals.insertions + totals.deletions;
        }
        let size = |number| usize::try_from(number).unwrap_or(usize::MAX);
        (size(commits), size(lines))
    };

    let equal = expected.len() == found.len()
        && expected.iter().zip(*found).all(|(a, b)| a.authors == b.authors);
    let authors: usize = expected.iter().map(|ledger| ledger.authors.len()).sum();
    let (commits, lines) = sums(expected);
    let (found_commits, found_lines) = sums(found);
    let text = if equal {
        format!(
            "totals for {} match a single-process run:\n     {}, {}",
            counted(authors, "author"),
            counted(commits, "commit"),
            counted(lines, "line")
        )
    } else {
        format!(
            "totals differ: {commits} commits and {lines} lines in a single process,\n     \
             {found_commits} and {found_lines} in the fleet"
        )
    };
    checked(equal, text)
}

fn order(evidence: &Evidence<'_>) -> Finding {
    let wrong_shards = evidence
        .expected
        .iter()
        .zip(evidence.found)
        .filter(|(a, b)| a.folded != b.folded || a.chain != b.chain)
        .count();
    let events: usize = evidence.found.iter().map(|ledger| ledger.folded).sum();
    let reprocessed = evidence.record.observer.stats().folded.saturating_sub(events);
    let text = match wrong_shards {
        0 => format!(
            "{} counted exactly once, in order ({} reprocessed)",
            counted(events, "event"),
            thousands(reprocessed)
        ),
        wrong_shards => format!(
            "{} out of {} had missing, duplicated or reordered events",
            counted(wrong_shards, "shard"),
            evidence.found.len()
        ),
    };
    checked(wrong_shards == 0, text)
}

fn overlaps(evidence: &Evidence<'_>) -> Finding {
    let overlaps = evidence.record.observer.stats().overlaps;
    let text = counted(overlaps, "overlap") + " in shard ownership";
    checked(overlaps == 0, text)
}

/// Checks that at least one late write was attempted and rejected.
fn late_writes(evidence: &Evidence<'_>) -> Finding {
    let rejected = evidence.record.observer.stats().rejected;
    let text = counted(rejected, "late write") + " from stopped nodes rejected";
    checked(rejected > 0, text)
}

/// Checks that each kind of fault was injected. Except for joins, each kind must also have hit a
/// node that owned shards.
fn faults(evidence: &Evidence<'_>) -> Finding {
    let mut passed = true;
    let mut words = Vec::new();
    for fault in evidence.faults {
        let injections = evidence.record.faults.get(fault).copied().unwrap_or_default();
        let was_exercised = *fault == Fault::Join || injections.under_load > 0;
        passed &= injections.times > 0 && was_exercised;
        let (count, word) = match fault {
            Fault::Join => (injections.times, "joined"),
            Fault::Leave => (injections.under_load, "leaves"),
            Fault::Crash => (injections.under_load, "crashes"),
            Fault::Pause => (injections.under_load, "pauses"),
            Fault::Cut => (injections.under_load, "disconnects"),
        };
        words.push(format!("{count} {word}"));
    }
    let text = format!("faults injected under load: {}", words.join(", "));
    checked(passed, text)
}

fn stats(evidence: &Evidence<'_>) -> [Finding; 3] {
    let Evidence { record, .. } = evidence;
    let stats = record.observer.stats();
    let statistic = |text| Finding { status: Status::Statistic, text };
    [
        statistic(format!(
            "{} ({} graceful); longest time without an owner: {:.1} s",
            counted(stats.handoffs, "handoff"),
            stats.drained,
            stats.longest_unowned.as_secs_f64()
        )),
        statistic(format!(
            "{} moved (minimum possible: {})",
            counted(record.moves.moved(), "shard"),
            record.moves.minimum()
        )),
        statistic(format!(
            "{}: {}",
            counted(record.terms.len(), "planner term"),
            record.terms.join(", ")
        )),
    ]
}

/// Describes the first few violations, which are enough to see what happened.
fn violations(evidence: &Evidence<'_>) -> Vec<Finding> {
    const MAX_SHOWN: usize = 20;
    let violations = evidence.record.observer.violations();
    let failure = |text| Finding { status: Status::Failed, text };
    let mut findings: Vec<Finding> =
        violations.iter().take(MAX_SHOWN).cloned().map(failure).collect();
    if violations.len() > MAX_SHOWN {
        let rest = violations.len() - MAX_SHOWN;
        findings.push(failure(format!("and {rest} more")));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::input::Event;
    use crate::world::Injections;

    fn ledger(seqs: &[u64]) -> Ledger {
        let mut ledger = Ledger::new();
        for seq in seqs {
            ledger.fold(&Event {
                seq: *seq,
                author: "a".into(),
                files: 1,
                insertions: 10,
                deletions: 1,
            });
        }
        ledger
    }

    fn judge(record: &Record, found: &[u64], faults: &[Fault]) -> Verdict {
        Verdict::of(&Evidence {
            record,
            expected: &[ledger(&[1, 2, 3])],
            found: &[ledger(found)],
            faults,
        })
    }

    #[test]
    fn the_same_ledger_is_equal() {
        let verdict = judge(&Record::new(1), &[1, 2, 3], &[]);
        assert!(verdict.is_equal());
        assert!(verdict.to_string().ends_with("verdict: equal\n"));
    }

    #[test]
    fn lost_duplicated_and_reordered_events_fail() {
        for found in [&[1, 2][..], &[1, 2, 3, 3], &[1, 3, 2]] {
            let verdict = judge(&Record::new(1), found, &[]);
            assert!(!verdict.is_equal(), "{found:?}");
            assert!(verdict.to_string().ends_with("verdict: NOT EQUAL\n"));
        }
    }

    #[test]
    fn a_violation_fails_even_if_the_totals_match() {
        let mut record = Record::new(1);
        record.observer.violated("something".into());
        let verdict = judge(&record, &[1, 2, 3], &[]);
        assert!(!verdict.is_equal());
        assert!(verdict.to_string().contains("FAIL something"));
    }

    #[test]
    fn faults_must_hit_busy_nodes() {
        let mut record = Record::new(1);
        for fault in Fault::ALL {
            let hits = Injections { times: 2, under_load: usize::from(fault != Fault::Pause) };
            record.faults.insert(fault, hits);
        }
        let verdict = judge(&record, &[1, 2, 3], &Fault::ALL);
        assert!(!verdict.is_equal());
        assert!(verdict.to_string().contains("FAIL faults injected under load"));
        assert!(verdict.to_string().contains("FAIL 0 late writes from"));
    }
}
