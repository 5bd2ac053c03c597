//! Tracks a node's running work, for shutdown and health reports.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Keyspace, Moment, ShardId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// An owned shard whose work failed or panicked. See [`Health::failing`](crate::Health::failing).
#[derive(Debug, Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct FailingShard {
    /// The keyspace.
    pub keyspace: Keyspace,
    /// The shard.
    pub shard: ShardId,
    /// The item's name, if the keyspace is an item set. `shard` is then its internal slot.
    pub item: Option<String>,
    /// The number of failures since the work last recovered or made progress.
    pub failures: u32,
    /// The last error, with its causes. Secrets in URLs are redacted.
    pub error: String,
}

/// Determines how work is treated during shutdown (W8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkKind {
    /// A term or a shard. It can't start once draining has begun.
    Ownership,
    /// A lock. It can be acquired until draining ends.
    Lock,
    /// A [`DrainGuard`](crate::DrainGuard). It can be taken until draining ends.
    Hold,
}

/// All work in progress, by name: terms, held locks, shards and drain guards.
#[derive(Default)]
pub(crate) struct ActiveWork {
    entries: Arc<Mutex<BTreeMap<u64, Entry>>>,
    next_id: AtomicU64,
    ended: Arc<Notify>,
    closed: CancellationToken,
}

struct Entry {
    kind: WorkKind,
    name: String,
    drain_timeout: Duration,
    /// The latest failure.
    failure: Option<Box<ListedFailure>>,
}

struct ListedFailure {
    shard: FailingShard,
    /// When to stop reporting the failure.
    until: Option<Moment>,
}

impl ActiveWork {
    /// Registers work as running until the ticket is dropped. `drain_timeout` is how long the work
    /// may take to drain.
    pub(crate) fn begin(
        &self,
        kind: WorkKind,
        name: impl Into<String>,
        drain_timeout: Duration,
    ) -> WorkTicket {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        self.entries
            .lock()
            .insert(id, Entry { kind, name: name.into(), drain_timeout, failure: None });
        WorkTicket { id, entries: self.entries.clone(), ended: self.ended.clone() }
    }

    /// Returns the names of all running work.
    pub(crate) fn names(&self) -> Vec<String> {
        self.entries.lock().values().map(|entry| entry.name.clone()).collect()
    }

    /// Returns the shards whose work has failed and not yet recovered.
    pub(crate) fn failing(&self, now: Moment) -> Vec<FailingShard> {
        self.entries
            .lock()
            .values()
            .filter_map(|entry| entry.failure.as_deref())
            .filter(|failure| failure.until.is_none_or(|until| now < until))
            .map(|failure| failure.shard.clone())
            .collect()
    }

    /// Returns the longest drain timeout of any running work.
    pub(crate) fn max_drain_timeout(&self) -> Duration {
        self.entries.lock().values().map(|entry| entry.drain_timeout).max().unwrap_or_default()
    }

    /// Returns a token that is canceled when draining ends. If the token is not yet canceled when
    /// [`Self::begin`] returns, shutdown is guaranteed to wait for that work.
    pub(crate) fn closed(&self) -> &CancellationToken {
        &self.closed
    }

    /// Ends draining once all work that might need a lock has finished (W8).
    ///
    /// Waits for the work in progress. Then waits for any locks acquired in the meantime, since
    /// their work may need nested locks. Locks acquired after that are ignored. Otherwise, tasks
    /// that keep acquiring locks could prevent the drain from finishing.
    pub(crate) async fn close_when_drained(&self) {
        for is_last_round in [false, true] {
            let first_late_id = self.next_id.load(Ordering::Relaxed);
            self.wait_until(|entries| {
                let drained = entries
                    .iter()
                    .all(|(id, entry)| entry.kind == WorkKind::Lock && *id >= first_late_id);
                if drained && is_last_round {
                    self.closed.cancel();
                }
                drained
            })
            .await;
        }
    }

    /// Ends draining now. Stops waiting for drain guards, and returns their names.
    pub(crate) fn close(&self) -> Vec<String> {
        self.closed.cancel();
        self.entries
            .lock()
            .extract_if(.., |_, entry| entry.kind == WorkKind::Hold)
            .map(|(_, entry)| entry.name)
            .collect()
    }

    /// Waits until no work is in progress.
    pub(crate) async fn idle(&self) {
        self.wait_until(BTreeMap::is_empty).await;
    }

    async fn wait_until(&self, done: impl Fn(&BTreeMap<u64, Entry>) -> bool) {
        loop {
            let ended = self.ended.notified();
            if done(&self.entries.lock()) {
                return;
            }
            ended.await;
        }
    }
}

/// Keeps work registered as running until dropped.
pub(crate) struct WorkTicket {
    id: u64,
    entries: Arc<Mutex<BTreeMap<u64, Entry>>>,
    ended: Arc<Notify>,
}

impl WorkTicket {
    /// Lists a failure in the health report until the given time. If `until` is `None`, the failure
    /// stays listed until this method is called again.
    pub(crate) fn report(&self, failure: FailingShard, until: Option<Moment>) {
        if let Some(entry) = self.entries.lock().get_mut(&self.id) {
            entry.failure = Some(Box::new(ListedFailure { shard: failure, until }));
        }
    }
}

impl Drop for WorkTicket {
    fn drop(&mut self) {
        self.entries.lock().remove(&self.id);
        self.ended.notify_waiters();
    }
}
