//! What a grant remembers about its topic consumer, across restarts of the work.

use coordinator_backend_kit::Mutex;
use coordinator_core::{Cursor, Topic};

/// The topic whose cursor a consumer keeps in a shard's checkpoint.
pub(crate) struct ConsumedTopic {
    pub(crate) topic: Topic,
    /// The last message that the work failed on, and how many times in a row.
    failures: Mutex<Option<(Cursor, u32)>>,
}

impl ConsumedTopic {
    pub(crate) fn new(topic: Topic) -> Self {
        Self { topic, failures: Mutex::default() }
    }

    /// Records that the work failed on a message, and returns how many times in a row it has.
    pub(crate) fn failed(&self, cursor: &Cursor) -> u32 {
        let mut failures = self.failures.lock();
        let earlier = failures.take().filter(|(last, _)| last == cursor).map_or(0, |(_, n)| n);
        failures.insert((cursor.clone(), earlier.saturating_add(1))).1
    }
}
