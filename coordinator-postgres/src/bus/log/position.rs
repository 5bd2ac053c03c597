//! Log positions and Postgres snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_core::Topic;
use uuid::Uuid;

use crate::bus::publisher::topic_id;

/// A subscription's topics, ordered by ID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogTopics {
    pub(super) topics: BTreeMap<Uuid, Topic>,
}

impl LogTopics {
    pub(super) fn new(topics: &[Topic]) -> Arc<Self> {
        let topics = topics.iter().map(|topic| (topic_id(topic.name()), topic.clone())).collect();
        Arc::new(Self { topics })
    }

    pub(super) fn ids(&self) -> Vec<String> {
        self.topics.keys().map(Uuid::to_string).collect()
    }

    pub(super) fn names(&self) -> Vec<Vec<u8>> {
        self.topics.values().map(|topic| topic.name().as_bytes().to_vec()).collect()
    }

    pub(super) fn index(&self, id: Uuid) -> Option<usize> {
        self.topics.keys().position(|key| *key == id)
    }

    pub(super) fn topic(&self, index: usize) -> Option<&Topic> {
        self.topics.values().nth(index)
    }

    /// Hashes the topics, so that a counter cursor can't be used with a different set.
    pub(super) fn digest(&self) -> u64 {
        let ids: Vec<u8> = self.topics.keys().flat_map(|id| *id.as_bytes()).collect();
        xxhash_rust::xxh3::xxh3_64(&ids)
    }
}

/// The position of the last row read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LogPosition {
    /// The transaction ID and row ID, which define a total order across topics (U9).
    Watermark { xid: u64, id: i64 },
    /// The number of the last message read from each topic, in topic order (U12).
    Numbers(Vec<i64>),
}

/// A `pg_snapshot`, whose text form is `xmin:xmax:xip_list`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Snapshot {
    xmin: u64,
    xmax: u64,
    in_progress: Vec<u64>,
}

impl Snapshot {
    /// Parses the text form. Invalid input yields a snapshot in which nothing is visible.
    pub(super) fn parse(text: &str) -> Self {
        let mut parts = text.split(':');
        let mut number = || parts.next().and_then(|part| part.parse().ok());
        let xmin = number().unwrap_or(0);
        let xmax = number().unwrap_or(0);
        let in_progress = parts
            .next()
            .unwrap_or_default()
            .split(',')
            .filter_map(|xid| xid.parse().ok())
            .collect();
        Self { xmin, xmax, in_progress }
    }

    /// Returns the oldest transaction that was still in progress.
    pub(super) fn xmin(&self) -> u64 {
        self.xmin
    }

    /// Returns whether the transaction is visible in this snapshot.
    pub(super) fn is_visible(&self, xid: u64) -> bool {
        xid < self.xmin || (xid < self.xmax && !self.in_progress.contains(&xid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_transactions_are_visible() {
        let snapshot = Snapshot::parse("100:105:100,103");
        let shown: Vec<_> = (98..107).filter(|xid| snapshot.is_visible(*xid)).collect();
        assert_eq!(shown, [98, 99, 101, 102, 104]);
        assert!(Snapshot::parse("7:7:").is_visible(6));
        assert!(!Snapshot::parse("rubbish").is_visible(6));
    }
}
