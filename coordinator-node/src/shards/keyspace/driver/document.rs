//! Reads and applies the assignment document.

use std::time::Duration;

use coordinator_core::machine::shard_runner::ShardRunnerEvent as Event;
use coordinator_core::{AssignmentError, Document, MemoryId, Moment, StoredDocument};
use tracing::{debug, warn};

use super::super::served::Stop;
use super::Driver;
use crate::runtime::backend_call;

/// How long to wait before listening again after a hint that changed nothing.
const IDLE_HINT_DELAY: Duration = Duration::from_millis(100);
/// How long to poll quickly after an outage.
const EAGER_PERIOD: Duration = Duration::from_secs(5);

pub(super) type Read = Result<Option<StoredDocument>, AssignmentError>;

impl Driver {
    /// Returns when to read next, or `None` if a read is in flight or this node isn't a member.
    pub(super) fn next_read(&self) -> Option<Moment> {
        (self.reading.is_idle() && self.incarnation.is_some()).then_some(self.read_at)
    }

    pub(super) fn tick(&mut self) {
        let now = self.now();
        if self.machine_deadline.is_some_and(|at| now >= at) {
            // Work that has already stopped didn't exceed its drain timeout.
            self.release_all_dropped();
        }
        self.dispatch(Event::Tick);
        if self.next_stall_check().is_some_and(|at| now >= at) {
            self.cancel_stalled(now);
        }
        if self.next_read().is_some_and(|at| now >= at) {
            self.begin_reading(now);
        }
    }

    /// Starts a read, and tags it with the last store identity seen before the read began (S12).
    fn begin_reading(&mut self, now: Moment) {
        let Some(identity) = self.store_identity.clone() else {
            return;
        };
        self.read_again = false;
        let served = self.served.clone();
        let cached = self.cache.get(Some(&identity)).cloned();
        self.reading.start(async move {
            let store = &*served.store;
            let read =
                served.context.reload_document(store, &served.keyspace, cached.as_ref(), now);
            (identity, read.await)
        });
    }

    pub(super) fn on_read(&mut self, identity: MemoryId, response: Read) {
        let now = self.now();
        match response {
            Ok(stored) => {
                self.backoff.reset();
                self.recovery.succeeded();
                let epoch = stored.as_ref().map(|stored| stored.epoch);
                let was_hinted = std::mem::take(&mut self.read_after_hint);
                let idle_hint = was_hinted && epoch == self.known_epoch;
                self.known_epoch = epoch;
                self.served.losses.lock().assignment_read(&identity, epoch);
                self.read_at = if self.read_again {
                    now
                } else if idle_hint {
                    // Nothing changed. Poll after a delay instead of listening again, to avoid
                    // spinning.
                    now + IDLE_HINT_DELAY
                } else {
                    self.listen();
                    now + self.poll_interval(now)
                };
                self.cache.set(Some(identity.clone()), stored.clone());
                self.apply_document(identity, stored);
                self.replace_fenced(now);
            }
            Err(error) => {
                debug!(keyspace = %self.served.keyspace, error = %error, "failed to read the assignment");
                // The driver outlives the service, whose errors are no longer of interest.
                if self.serving.is_some() {
                    self.recovery.failed(error.kind(), &error);
                }
                self.poll_eagerly();
                self.read_at = now + self.backoff.next(&mut self.random);
            }
        }
    }

    pub(super) fn poll_eagerly(&mut self) {
        self.eager_until = self.now() + EAGER_PERIOD;
    }

    fn poll_interval(&self, now: Moment) -> Duration {
        let timing = self.served.context.timing;
        if now < self.eager_until { timing.max_retry_delay() } else { timing.renew_every() }
    }

    fn apply_document(&mut self, identity: MemoryId, stored: Option<StoredDocument>) {
        let decoded =
            stored.map(|stored| Document::decode(stored.epoch, &stored.document)).transpose();
        let document = match decoded {
            Ok(document) => document,
            // Don't acknowledge a document in `seen` if we can't decode it (S10).
            Err(error) => {
                warn!(keyspace = %self.served.keyspace, error = %error, "cannot decode the assignment");
                return;
            }
        };
        if let (Some(document), Some(request)) = (&document, &self.serving)
            && let Err(mismatch) = document.agrees_with(
                request.layout,
                request.config.routing,
                request.config.items.is_some(),
            )
        {
            warn!(keyspace = %self.served.keyspace, error = %mismatch, "configuration does not match the stored keyspace; draining");
            self.served.state.send_modify(|state| state.mismatch = Some(mismatch));
            self.stop_serving(Stop::Drain);
        }
        if let (Some(document), Some(list_check)) = (&document, &self.list_check) {
            list_check.observe(document);
        }
        self.dispatch(Event::Read { document: document.map(Box::new), under: identity });
    }

    /// Starts waiting for a hint that the document may have changed.
    fn listen(&mut self) {
        let served = self.served.clone();
        let known_epoch = self.known_epoch;
        self.hint.start(async move {
            let changed =
                served.store.changed(&served.context.group, &served.keyspace, known_epoch);
            backend_call::hint(changed).await
        });
    }

    pub(super) fn on_hint(&mut self, may_have_changed: bool) {
        if may_have_changed {
            self.read_after_hint = true;
            self.reload();
        }
    }

    pub(super) fn reload(&mut self) {
        self.read_again = !self.reading.is_idle();
        self.read_at = self.now();
    }
}
