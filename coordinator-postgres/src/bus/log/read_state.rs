//! Where a reader of the log stands.

use std::sync::Arc;

use coordinator_core::{Cursor, Topic};

use super::cursor::{self, LogIdentity};
use super::position::{LogPosition, LogTopics, Snapshot};

/// The state of a reader: its topics and its position.
#[derive(Debug, Clone)]
pub(in crate::bus) struct ReadState {
    pub(super) log_topics: Arc<LogTopics>,
    pub(super) position: LogPosition,
    /// The log of the position. `None`: any.
    pub(super) identity: Option<LogIdentity>,
    /// When the row at the position was stored, in milliseconds of the server's clock.
    pub(super) at: i64,
    /// The transactions that were committed before the subscription. Their messages are skipped.
    pub(super) already_committed: Option<Snapshot>,
}

impl ReadState {
    /// Starts after everything that the snapshot shows. `at`: the server's time of the snapshot.
    pub(super) fn after_snapshot(
        topics: &[Topic],
        snapshot: &str,
        at: i64,
        identity: LogIdentity,
    ) -> Self {
        let already_committed = Snapshot::parse(snapshot);
        Self {
            log_topics: LogTopics::new(topics),
            position: LogPosition::Watermark {
                xid: already_committed.xmin().saturating_sub(1),
                id: i64::MAX,
            },
            identity: Some(identity),
            at,
            already_committed: Some(already_committed),
        }
    }

    /// Whether this transaction was committed before the subscription.
    pub(super) fn skips(&self, xid: u64) -> bool {
        let snapshot = self.already_committed.as_ref();
        snapshot.is_some_and(|snapshot| snapshot.shows(xid))
    }

    pub(super) fn cursor(&self, position: &LogPosition) -> Cursor {
        let identity = self.identity.unwrap_or(LogIdentity(0));
        cursor::write(identity, self.at, position, &self.log_topics)
    }
}
