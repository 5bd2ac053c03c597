//! Shares reads between subscribers at the same position, so that a process fetches each row once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::sync::watch;

use super::Log;
use super::batch::{Floors, LogBatch};
use super::cursor::LogIdentity;
use super::position::{LogPosition, LogTopics};
use super::read_state::ReadState;
use crate::store_error::StoreError;

/// Limits on the batches cached for slower subscribers.
const MAX_RECENT_BATCHES: usize = 8;
const MAX_RECENT_BYTES: usize = 8 * 1024 * 1024;

/// The cache key for a read. It includes the log identity because positions aren't comparable
/// across logs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ReadKey {
    topics: Arc<LogTopics>,
    position: LogPosition,
    identity: LogIdentity,
    /// Keeps a subscriber from getting a batch that was read before a deletion that it knows about.
    unpassed_floors: Floors,
}

pub(super) type ReadResult = Result<Arc<LogBatch>, Arc<StoreError>>;

/// A handle to an in-flight or completed read. Dropping it doesn't cancel the read.
#[derive(Debug)]
pub(super) struct PendingRead {
    response: watch::Receiver<Option<ReadResult>>,
    /// Whether the read was started for another subscriber, in which case the result may be missing
    /// the newest rows.
    pub(super) is_shared: bool,
}

impl PendingRead {
    /// Waits for the result. This method is cancel safe.
    pub(super) async fn done(&mut self) -> ReadResult {
        self.response
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|response| response.clone())
            .unwrap_or_else(|| Err(Arc::new(StoreError::unavailable("the read was canceled"))))
    }
}

/// In-flight and recently completed reads.
#[derive(Debug, Default)]
pub(super) struct ReadCache {
    in_flight: BTreeMap<ReadKey, watch::Receiver<Option<ReadResult>>>,
    recent: VecDeque<(ReadKey, Arc<LogBatch>)>,
}

impl Log {
    /// Reads the rows after a subscription's position. If `needs_numbering` is set, pending rows
    /// are numbered first (U12).
    pub(super) fn read(self: &Arc<Self>, state: &ReadState, needs_numbering: bool) -> PendingRead {
        let key = ReadKey {
            topics: state.log_topics.clone(),
            position: state.position.clone(),
            identity: state.identity,
            unpassed_floors: state.unpassed_floors(),
        };
        let mut cache = self.reads.lock();
        if let Some(response) = cache.find(&key) {
            return PendingRead { response, is_shared: true };
        }
        let (sender, response) = watch::channel(None);
        cache.in_flight.insert(key.clone(), response.clone());
        drop(cache);

        let log = self.clone();
        self.runtime.spawn(async move {
            let read = log
                .fetch(&key.topics, &key.position, needs_numbering)
                .await
                .map(Arc::new)
                .map_err(Arc::new);
            log.reads.lock().completed(key, &read);
            sender.send_replace(Some(read));
        });
        PendingRead { response, is_shared: false }
    }
}

impl ReadCache {
    fn find(&self, key: &ReadKey) -> Option<watch::Receiver<Option<ReadResult>>> {
        if let Some((_, batch)) = self.recent.iter().find(|(cached_key, _)| cached_key == key) {
            let (_, response) = watch::channel(Some(Ok(batch.clone())));
            return Some(response);
        }
        // Ignore a read whose task has been dropped because it will never produce a result.
        self.in_flight.get(key).filter(|response| response.has_changed().is_ok()).cloned()
    }

    fn completed(&mut self, key: ReadKey, response: &ReadResult) {
        self.in_flight.remove(&key);
        let Ok(batch) = response else { return };
        // A subscriber must not be served from a log that is known to have been replaced (U15).
        self.recent.retain(|(_, cached)| cached.identity == batch.identity);
        let is_expected_log = key.identity == batch.identity;
        if !batch.rows.is_empty() && is_expected_log {
            self.recent.push_back((key, batch.clone()));
        }
        while self.recent.len() > MAX_RECENT_BATCHES || self.recent_bytes() > MAX_RECENT_BYTES {
            self.recent.pop_front();
        }
    }

    fn recent_bytes(&self) -> usize {
        self.recent.iter().map(|(_, batch)| batch.bytes).sum()
    }
}
