//! The history of lease holders, from the nodes' reports.

use std::collections::BTreeMap;
use std::time::Duration;

/// A period in which one node held a lease, from the node's first report to its last.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Hold {
    began: Duration,
    last: Duration,
    token: u64,
    process_name: String,
}

/// The ownership history of every lease.
#[derive(Debug, Default)]
pub(super) struct HoldLog {
    leases: BTreeMap<String, Vec<Hold>>,
}

impl HoldLog {
    /// Records that a node was still within its trust window for `lease` at time `at`.
    pub(super) fn trusted(&mut self, process_name: &str, lease: &str, token: u64, at: Duration) {
        let holds = self.leases.entry(lease.to_owned()).or_default();
        let same = |hold: &&mut Hold| hold.token == token && hold.process_name == process_name;
        // Search from the end because a report usually concerns a recent hold.
        if let Some(hold) = holds.iter_mut().rev().find(same) {
            hold.last = hold.last.max(at);
            return;
        }
        holds.push(Hold { began: at, last: at, token, process_name: process_name.to_owned() });
    }

    /// Counts the holds of leases whose names start with `prefix`.
    pub(super) fn count(&self, prefix: &str) -> usize {
        let ours = self.leases.iter().filter(|(name, _)| name.starts_with(prefix));
        ours.map(|(_, holds)| holds.len()).sum()
    }

    /// Returns one line for each pair of overlapping holds and each token that didn't increase.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (lease, holds) in &self.leases {
            let mut holds: Vec<_> = holds.iter().collect();
            holds.sort_by_key(|hold| hold.began);
            for (at, hold) in holds.iter().enumerate() {
                for later in &holds[at + 1..] {
                    if later.began <= hold.last {
                        let both = hold.last.min(later.last).saturating_sub(later.began);
                        found.push(format!(
                            "{lease} had two holders for {both:?} at {:?}: {} (token {}) and {} (token {})",
                            later.began, hold.process_name, hold.token, later.process_name, later.token
                        ));
                    }
                    if later.token <= hold.token {
                        found.push(format!(
                            "{lease}: token {} of {} came after {} of {}",
                            later.token, later.process_name, hold.token, hold.process_name
                        ));
                    }
                    if later.began > hold.last && later.token > hold.token {
                        break;
                    }
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    #[test]
    fn consecutive_holds_are_allowed() {
        let mut hold_log = HoldLog::default();
        for at in [1, 2, 5] {
            hold_log.trusted("a", "election", 1, ms(at));
        }
        hold_log.trusted("b", "election", 2, ms(6));
        hold_log.trusted("b", "lock", 1, ms(2));
        assert_eq!(hold_log.count("ele"), 2);
        assert!(hold_log.violations().is_empty());
    }

    #[test]
    fn overlaps_and_decreasing_tokens_are_detected() {
        let mut hold_log = HoldLog::default();
        hold_log.trusted("a", "e", 1, ms(1));
        hold_log.trusted("b", "e", 2, ms(4));
        hold_log.trusted("a", "e", 1, ms(9));
        let found = hold_log.violations();
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].contains("two holders"), "{found:?}");
        hold_log.trusted("c", "e", 1, ms(20));
        let found = hold_log.violations();
        assert!(found.iter().any(|line| line.contains("came after")), "{found:?}");
    }
}
