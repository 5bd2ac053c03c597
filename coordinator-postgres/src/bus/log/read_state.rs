//! A log reader's topics and position.

use std::sync::Arc;

use coordinator_core::{Cursor, Topic};
use tokio::time::Instant;

use super::batch::{Floors, LogRow};
use super::cursor::{self, LogIdentity};
use super::position::{LogPosition, LogTopics, Snapshot};
use crate::store_error::milliseconds;

#[derive(Debug, Clone)]
pub(in crate::bus) struct ReadState {
    pub(super) log_topics: Arc<LogTopics>,
    pub(super) position: LogPosition,
    /// The log that `position` refers to.
    pub(super) identity: LogIdentity,
    /// The server timestamp of the last row read, in milliseconds.
    pub(super) timestamp: i64,
    /// Transactions that committed before the subscription started. Their messages are skipped.
    pub(super) already_committed: Option<AlreadyCommitted>,
    /// In watermark mode, the floors that need no gap because they were already reported or predate
    /// the subscription. `position` can't move there, since messages may remain below a floor.
    pub(super) known_floors: Floors,
}

impl ReadState {
    /// Creates a state that skips everything visible in `snapshot`, which was taken at server time
    /// `timestamp`. `end` is the transaction ID after the topics' newest message.
    pub(super) fn after_snapshot(
        topics: &[Topic],
        snapshot: &str,
        end: u64,
        timestamp: i64,
        identity: LogIdentity,
    ) -> Self {
        let snapshot = Snapshot::parse(snapshot);
        Self {
            log_topics: LogTopics::new(topics),
            position: LogPosition::Watermark {
                xid: snapshot.xmin().min(end).saturating_sub(1),
                id: i64::MAX,
            },
            identity,
            timestamp,
            already_committed: Some(AlreadyCommitted {
                snapshot,
                end,
                taken_at: timestamp,
                received_at: Instant::now(),
                stored_by: None,
            }),
            known_floors: Floors::new(),
        }
    }

    /// Returns whether the row was committed before the subscription started.
    pub(super) fn skips(&self, row: &LogRow) -> bool {
        let Some(start) = &self.already_committed else { return false };
        match (start.stored_by, &self.position) {
            (Some(latest), _) => {
                start.snapshot.is_visible(row.transaction) && row.timestamp <= latest
            }
            (None, LogPosition::Watermark { .. }) => {
                row.xid < start.end && start.snapshot.is_visible(row.transaction)
            }
            // The numbers already exclude those rows. The snapshot could also match new ones,
            // because a crash reuses the transaction IDs of asynchronous commits that it lost.
            (None, LogPosition::Numbers(_)) => false,
        }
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

/// Identifies the rows that were committed when a subscription started (U17).
#[derive(Debug, Clone)]
pub(super) struct AlreadyCommitted {
    snapshot: Snapshot,
    /// A crash can issue the snapshot's transaction IDs again from here on (U9).
    end: u64,
    /// The server time of the snapshot, in milliseconds.
    taken_at: i64,
    received_at: Instant,
    /// The latest timestamp that such a row can have. `None` until the log is replaced.
    stored_by: Option<i64>,
}

impl AlreadyCommitted {
    /// A new server can issue the snapshot's transaction IDs again, so only the time tells its rows
    /// from the old ones. Its clock may be behind, so this also works out the start by that clock,
    /// which read `server_time` just after `requested_at`.
    pub(super) fn log_replaced(&mut self, server_time: i64, requested_at: Instant) {
        let elapsed = milliseconds(requested_at.duration_since(self.received_at));
        self.stored_by = Some(self.stored_by.unwrap_or(self.taken_at).min(server_time - elapsed));
    }
}
