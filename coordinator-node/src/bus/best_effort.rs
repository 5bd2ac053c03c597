//! Warns when a durable subscriber receives messages that their publisher didn't store (U20).

use std::collections::BTreeSet;

use coordinator_backend_kit::Mutex;
use coordinator_core::{MemberId, Topic};
use tracing::warn;

/// Member IDs are often random, so stop after this many to bound both memory and the log.
const MAX_REPORTED: usize = 100;

/// The best-effort publishers that a node has warned about, across all of its topics.
#[derive(Debug, Default)]
pub(super) struct BestEffortPublishers(Mutex<BTreeSet<MemberId>>);

impl BestEffortPublishers {
    /// Logs a warning, unless there has already been one for this publisher.
    pub(super) fn report(&self, publisher: &MemberId, topic: &Topic) {
        let mut reported = self.0.lock();
        let is_new = reported.len() < MAX_REPORTED && reported.insert(publisher.clone());
        drop(reported);
        if is_new {
            warn!(
                %publisher,
                %topic,
                "a publisher isn't durable, so its messages have no cursor and can't be replayed; \
                 add `durable=true` to its URL"
            );
        }
    }
}
