//! A log reader's topics and position.

use std::sync::Arc;

use coordinator_core::{Cursor, Topic};

use super::batch::Floors;
use super::cursor::{self, LogIdentity};
use super::position::{LogPosition, LogTopics, Snapshot};

#[derive(Debug, Clone)]
pub(in crate::bus) struct ReadState {
    pub(super) log_topics: Arc<LogTopics>,
    pub(super) position: LogPosition,
    /// The log that `position` refers to.
    pub(super) identity: LogIdentity,
    /// The server timestamp of the last row read, in milliseconds.
    pub(super) timestamp: i64,
    /// Transactions that committed before the subscription started. Their messages are skipped.
    pub(super) already_committed: Option<Snapshot>,
    /// In watermark mode, the floors that need no gap because they were already reported or predate
    /// the subscription. `position` can't move there, since messages may remain below a floor.
    pub(super) known_floors: Floors,
}

impl ReadState {
    /// Creates a state that skips everything visible in `snapshot`, which was taken at server time
    /// `timestamp`.
    pub(super) fn after_snapshot(
        topics: &[Topic],
        snapshot: &str,
        timestamp: i64,
        identity: LogIdentity,
    ) -> Self {
        let already_committed = Snapshot::parse(snapshot);
        Self {
            log_topics: LogTopics::new(topics),
            position: LogPosition::Watermark {
                xid: already_committed.xmin().saturating_sub(1),
                id: i64::MAX,
            },
            identity,
            timestamp,
            already_committed: Some(already_committed),
            known_floors: Floors::new(),
        }
    }

    /// Returns whether the transaction committed before the subscription started.
    pub(super) fn skips(&self, xid: u64) -> bool {
        self.already_committed.as_ref().is_some_and(|snapshot| snapshot.is_visible(xid))
    }

    /// Returns the known floors that are ahead of `position`.
    pub(super) fn unpassed_floors(&self) -> Floors {
        let mut floors = self.known_floors.clone();
        floors.retain(|_, floor| floor.position() > self.position);
        floors
    }

    pub(super) fn cursor(&self, position: &LogPosition) -> Cursor {
        cursor::write(self.identity, self.timestamp, position, &self.log_topics)
    }
}
