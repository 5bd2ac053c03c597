//! Compares the published messages with the received ones.

use std::collections::{BTreeMap, BTreeSet};

/// The size of the sequence number range allocated to each publisher process. The ranges don't
/// overlap.
pub(super) const NUMBERS_PER_PROCESS: u64 = 1_000_000;

/// The messages that one subscriber has received from each publisher process.
#[derive(Debug, Default)]
struct Received {
    /// The last sequence number received from each process.
    last: BTreeMap<u64, u64>,
    /// Sequence numbers that were skipped without a reported gap.
    silent: BTreeSet<u64>,
    /// The processes for which a gap was reported since their last message.
    reported: BTreeSet<u64>,
    count: u64,
    gaps: u64,
    violations: Vec<String>,
}

/// Tracks the messages published and received on one topic.
#[derive(Debug, Default)]
pub(super) struct Messages {
    accepted: BTreeSet<u64>,
    failed: BTreeSet<u64>,
    received: Received,
}

impl Messages {
    pub(super) fn accepted(&mut self, number: u64) {
        self.accepted.insert(number);
    }

    /// Records a message that was not sent, or whose outcome is unknown.
    pub(super) fn failed(&mut self, number: u64) {
        self.failed.insert(number);
    }

    /// Records a message that the subscriber received.
    pub(super) fn received(&mut self, number: u64) {
        let received = &mut self.received;
        let generation = number / NUMBERS_PER_PROCESS;
        received.count += 1;
        let was_reported = received.reported.remove(&generation);
        match received.last.insert(generation, number) {
            Some(last) if number <= last => {
                received.last.insert(generation, last);
                received.violations.push(format!("message {number} came after {last}"));
            }
            Some(last) if !was_reported => received.silent.extend(last + 1..number),
            _ => (),
        }
    }

    /// Records a gap. It counts for all origins because one origin may represent several processes.
    pub(super) fn gap(&mut self) {
        self.received.gaps += 1;
        self.received.reported.extend(self.received.last.keys());
    }

    /// Returns the counts of accepted, failed and received messages, and of reported gaps.
    pub(super) fn counts(&self) -> [u64; 4] {
        let of = |set: &BTreeSet<u64>| set.len() as u64;
        [of(&self.accepted), of(&self.failed), self.received.count, self.received.gaps]
    }

    /// Reports accepted messages that a late reader did not find in the log.
    pub(super) fn lost_durably(&self, received: &BTreeSet<u64>) -> Vec<String> {
        let mut found = Vec::new();
        let missing: Vec<_> = self.accepted.difference(received).take(10).collect();
        if !missing.is_empty() {
            let count = self.accepted.difference(received).count();
            found.push(format!("{count} accepted messages are not in the log: {missing:?}…"));
        }
        found
    }

    /// Counts the accepted messages that the subscriber hasn't received yet.
    pub(super) fn outstanding(&self) -> usize {
        let last = |number: &u64| {
            self.received.last.get(&(number / NUMBERS_PER_PROCESS)).copied().unwrap_or(0)
        };
        self.accepted.iter().filter(|number| **number > last(number)).count()
    }

    /// Reports messages that the subscriber received out of order, or missed without a reported
    /// gap. A topic without traffic is also reported, because the check would otherwise pass
    /// vacuously.
    pub(super) fn delivery_violations(&self) -> Vec<String> {
        let mut found = self.received.violations.clone();
        if self.accepted.is_empty() || self.received.count == 0 {
            found.push("no message was both accepted and received".to_owned());
        }
        let lost: Vec<_> = self.received.silent.difference(&self.failed).collect();
        // A message's outcome is unknown if its publisher was killed before the reply.
        let lost: Vec<_> = lost.iter().filter(|number| self.accepted.contains(number)).collect();
        if !lost.is_empty() {
            let shown: Vec<_> = lost.iter().take(10).collect();
            found.push(format!(
                "{} messages are missing and no gap was reported: {shown:?}…",
                lost.len()
            ));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_that_delivered_nothing_is_not_clean() {
        let mut messages = Messages::default();
        assert_eq!(messages.delivery_violations().len(), 1);
        messages.accepted(1);
        assert_eq!(messages.delivery_violations().len(), 1);
        messages.received(1);
        assert!(messages.delivery_violations().is_empty());
    }

    #[test]
    fn a_message_missing_without_a_gap_is_found() {
        let mut messages = Messages::default();
        (1..9).for_each(|number| messages.accepted(number));
        (1..=2).for_each(|number| messages.received(number));
        assert!(messages.delivery_violations().is_empty());
        messages.gap();
        messages.received(5);
        assert!(messages.delivery_violations().is_empty(), "the gap was reported");
        messages.received(8);
        assert_eq!(messages.delivery_violations().len(), 1);
        assert_eq!(messages.outstanding(), 0);
        messages.received(8);
        assert_eq!(messages.delivery_violations().len(), 2, "twice");
    }

    #[test]
    fn only_failed_messages_may_be_missing() {
        let mut messages = Messages::default();
        messages.accepted(1);
        messages.failed(2);
        messages.accepted(3);
        for number in [1, 3] {
            messages.received(number);
        }
        assert!(messages.delivery_violations().is_empty());
        let log = BTreeSet::from([1, 3]);
        assert!(messages.lost_durably(&log).is_empty());
        assert_eq!(messages.lost_durably(&BTreeSet::from([1])).len(), 1);
        assert_eq!(messages.outstanding(), 0);
    }
}
