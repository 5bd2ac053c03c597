//! Applies requests to records in a compare-and-swap loop.
//!
//! Requests for the same record from the same runtime are batched into one swap, so they never
//! conflict.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::MAX_TTL;
use coordinator_core::Moment;
use coordinator_core::rules::{LeaseRecord, RequestContext};
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::identity::{Identity, damaged};
use super::namespace::{IfEmpty, Namespace, with_timeout};
use super::store::Record;
use super::stored_record::{Kind, decode, encode, key_segment};
use super::timestamp::{STEP_TOLERANCE, Timestamp};
use crate::mutex::Mutex;
use crate::per_runtime::PerRuntime;
use crate::safe_name::{KEPT_BYTES, original_text, safe_name};
use crate::store_error::StoreError;

/// How long a batch keeps running after all its callers are canceled, so that the next request sees
/// its effect.
const ABANDONED_GRACE: Duration = Duration::from_millis(500);

/// A request's inputs other than the record itself.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) context: RequestContext,
    pub(super) identity: Identity,
    pub(super) revision: Option<u64>,
    timestamp: Timestamp,
}

impl Attempt {
    /// Returns the context for one lease, whose holder may have ended its quarantine (I9).
    pub(super) fn context_for(self, lease: &LeaseRecord) -> RequestContext {
        match self.context.quarantine {
            Some(_) => lease.context_under(&self.identity.id(), self.context),
            None => self.context,
        }
    }
}

/// Provides access to all records of one kind.
pub(super) struct Table<R> {
    namespace: Arc<Namespace>,
    queues: PerRuntime<Queues<R>>,
}

/// Requests waiting for the next swap. A record has an entry as long as it has a [`Writer`].
type Queues<R> = Mutex<BTreeMap<String, Vec<Request<R>>>>;

type Decide<R> = Box<dyn Fn(&mut R, Attempt) + Send>;

struct Request<R> {
    decide: Decide<R>,
    done: oneshot::Sender<Result<(), StoreError>>,
}

impl<R: Kind> Table<R> {
    pub(super) fn new(namespace: &Arc<Namespace>) -> Arc<Self> {
        Arc::new(Self { namespace: namespace.clone(), queues: PerRuntime::default() })
    }

    fn name(key: &[&str]) -> String {
        let parts: Vec<_> = key.iter().copied().map(safe_name).collect();
        format!("{}{}", R::PREFIX, parts.join("."))
    }

    /// Runs `decide` on a record as one atomic step. The record is written only if it has changed.
    pub(super) async fn apply<T: Send + 'static>(
        self: &Arc<Self>,
        key: &[&str],
        decide: impl Fn(&mut R, Attempt) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let response = Arc::new(Mutex::new(None));
        let slot = response.clone();
        let (done, outcome) = oneshot::channel();
        let decide: Decide<R> =
            Box::new(move |record, attempt| *slot.lock() = Some(decide(record, attempt)));
        self.enqueue(key, Request { decide, done });
        let dropped = || StoreError::indeterminate("the async runtime has shut down");
        outcome.await.map_err(|_| dropped())??;
        response.lock().take().ok_or_else(dropped)
    }

    /// Deletes a record that matches a condition. Returns whether the record is gone, or `None` if
    /// the store can't delete records.
    pub(super) async fn remove_if(
        self: &Arc<Self>,
        key: &[&str],
        matches: impl Fn(&R) -> bool + Send + 'static,
    ) -> Result<Option<bool>, StoreError> {
        let Some(cleanup) = self.namespace.store.record_cleanup() else {
            return Ok(None);
        };
        let name = Self::name(key);
        let matching_revision = self
            .apply(key, move |record, attempt| {
                let revision = attempt.revision?;
                matches(record).then_some(revision)
            })
            .await?;
        if let Some(revision) = matching_revision {
            let removal = cleanup.remove(vec![(name.clone(), revision)]);
            with_timeout(async { removal.await.map_err(StoreError::from_write) }).await?;
        }
        Ok(Some(with_timeout(self.namespace.load(&name)).await?.is_none()))
    }

    /// Reads the records directly under `parent` whose last key segment starts with `prefix`. That
    /// segment is passed to `pick`.
    pub(super) async fn list<T, C: FromIterator<T>>(
        &self,
        parent: &[&str],
        prefix: &str,
        pick: impl Fn(&str, R, Moment) -> Option<T>,
    ) -> Result<C, StoreError> {
        let namespace = &self.namespace;
        let mut name_prefix = Self::name(&[parent, &[""]].concat());
        name_prefix.extend(safe_name(prefix).chars().take(KEPT_BYTES));
        let (found, identity, now) = with_timeout(async {
            tokio::try_join!(
                self.find(&name_prefix),
                namespace.identity(IfEmpty::Quarantine),
                namespace.now()
            )
        })
        .await?;

        let mut picked = Vec::new();
        for (name, mut stored) in found {
            if stored.is_none() {
                stored = with_timeout(namespace.load(&name)).await?;
            }
            if let Some(stored) = stored {
                let (key, record) =
                    decode(&stored.value, identity, now).ok_or_else(|| damaged(&name))?;
                let segment =
                    key[parent.len()].as_str().filter(|segment| segment.starts_with(prefix));
                picked.extend(segment.and_then(|segment| pick(segment, record, now.wall)));
            }
        }
        Ok(picked.into_iter().collect())
    }

    /// Returns the second segment of every key whose first is `parent`.
    pub(super) async fn children(&self, parent: &str) -> Result<BTreeSet<String>, StoreError> {
        let namespace = &self.namespace;
        let name_prefix = Self::name(&[parent, ""]);
        let names = namespace.store.names(&name_prefix).await.map_err(StoreError::from_read)?;
        let mut children = BTreeSet::new();
        for name in names {
            let Some(rest) = name.strip_prefix(&name_prefix) else {
                continue;
            };
            if let Some(child) = rest.split('.').next().and_then(original_text) {
                children.insert(child);
            } else if let Some(stored) = with_timeout(namespace.load(&name)).await? {
                children.insert(key_segment(&stored.value, 1).ok_or_else(|| damaged(&name))?);
            }
        }
        Ok(children)
    }

    /// Returns the names to list, along with their records if the store supports searching.
    async fn find(&self, prefix: &str) -> Result<Vec<(String, Option<Record>)>, StoreError> {
        let store = &self.namespace.store;
        if let Some(text) = R::LISTED_TEXT
            && let Some(found) = store.search(prefix, text).await.map_err(StoreError::from_read)?
        {
            return Ok(found.into_iter().map(|(name, record)| (name, Some(record))).collect());
        }
        let names = store.names(prefix).await.map_err(StoreError::from_read)?;
        Ok(names.into_iter().map(|name| (name, None)).collect())
    }

    /// Waits up to `limit` for a record to change. May return spuriously.
    pub(super) async fn watch(
        &self,
        key: &[&str],
        known: Option<u64>,
        limit: Option<Duration>,
    ) -> Result<(), StoreError> {
        let name = Self::name(key);
        let changed = self.namespace.store.watch(&name, known);
        // Always time out because a watch can fail silently when its connection drops.
        let limit = limit.unwrap_or(self.namespace.configured_max_ttl).min(MAX_TTL);
        tokio::time::timeout(limit, changed).await.unwrap_or(Ok(())).map_err(StoreError::from_read)
    }

    fn enqueue(self: &Arc<Self>, key: &[&str], request: Request<R>) {
        let name = Self::name(key);
        let own_queues = self.queues.current();
        let mut queues = own_queues.lock();
        if let Some(queue) = queues.get_mut(&name) {
            queue.push(request);
            return;
        }
        queues.insert(name.clone(), vec![request]);
        drop(queues);
        let writer = Writer {
            table: self.clone(),
            queues: own_queues,
            name,
            key: key.into(),
            owns_queue: true,
        };
        // Spawn a task so that canceling one caller doesn't fail the rest of the batch.
        tokio::spawn(writer.run());
    }
}

/// Sleeps for a random duration of up to `limit`.
pub(super) async fn sleep_up_to(limit: Duration) {
    let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ());
    sleep(limit * u32::from(random.to_le_bytes()[0]) / 256).await;
}

/// Processes one record's queue until it is empty.
struct Writer<R> {
    table: Arc<Table<R>>,
    queues: Arc<Queues<R>>,
    name: String,
    key: Value,
    /// Whether the entry for `name` in `queues` still belongs to this writer.
    owns_queue: bool,
}

impl<R: Kind> Writer<R> {
    async fn run(mut self) {
        while let Some(batch) = self.next_batch() {
            let (mut decisions, mut callers): (Vec<_>, Vec<_>) =
                batch.into_iter().map(|request| (request.decide, request.done)).unzip();
            // Once all callers are canceled, don't make their retries wait behind a hung call (T6).
            let abandoned = async {
                for caller in &mut callers {
                    caller.closed().await;
                }
                sleep(ABANDONED_GRACE).await;
            };
            let outcome = tokio::select! {
                outcome = with_timeout(self.commit(&mut decisions)) => outcome,
                () = abandoned => continue,
            };
            for caller in callers {
                caller.send(outcome.clone()).ok();
            }
        }
    }

    fn next_batch(&mut self) -> Option<Vec<Request<R>>> {
        let mut queues = self.queues.lock();
        let mut batch = std::mem::take(queues.get_mut(&self.name)?);
        batch.retain(|request| !request.done.is_closed());
        if batch.is_empty() {
            queues.remove(&self.name);
            self.owns_queue = false;
            return None;
        }
        Some(batch)
    }

    async fn commit(&self, batch: &mut [Decide<R>]) -> Result<(), StoreError> {
        let namespace = &self.table.namespace;
        let mut conflicts = 0_u32;
        loop {
            let began = Instant::now();
            let (mut record, attempt) = self.load().await?;
            let was_shortened = self.shorten(&mut record, attempt.context);
            let before = record.clone();
            for decide in &mut *batch {
                decide(&mut record, attempt);
            }
            let needs_repair = was_shortened && !namespace.is_read_only;
            if record == before && !needs_repair {
                return Ok(());
            }

            let value = encode(&self.key, &record, attempt.identity, attempt.timestamp);
            if namespace.swap(&self.name, attempt.revision, value).await? {
                let high_water = self.confirm(attempt.identity).await?.high_water;
                // If the swap was delayed for minutes, the record may have been created and deleted
                // in the meantime. Retry with the new high-water mark (K3).
                let is_outranked = record.last_token().is_some_and(|token| token <= high_water);
                if attempt.revision.is_none() && is_outranked {
                    continue;
                }
                return Ok(());
            }

            // A conflict means another writer made progress. Add jitter so that no writer starves.
            conflicts += 1;
            if conflicts > 1 {
                // Attempts take longer under contention, so scale the delay accordingly.
                let scaled_delay = (began.elapsed() * conflicts.min(8)).min(Duration::from_secs(1));
                sleep_up_to(scaled_delay.max(Duration::from_millis(1 << conflicts.min(7)))).await;
            }
        }
    }

    /// Shortens expiry times after the store's clock is set back (R3). Returns whether the record
    /// must be written even if the request changes nothing.
    fn shorten(&self, record: &mut R, context: RequestContext) -> bool {
        let Some(times) = record.times() else {
            return false;
        };
        let excess = times.clamp_to(context.now, context.max_ttl);
        if excess <= STEP_TOLERANCE {
            return false;
        }
        tracing::warn!(
            store = %self.table.namespace.id,
            record = self.name,
            "the store's clock was set back by at least {excess:.0?}; shortening expiries to their TTL"
        );
        true
    }

    async fn load(&self) -> Result<(R, Attempt), StoreError> {
        let namespace = &self.table.namespace;
        loop {
            let id_before = *namespace.last_id.lock();
            let stored = namespace.load(&self.name).await?;
            // Read the clock after the record, so time never goes backward between writes. If the
            // store identity is the same before and after the load, the record was read under that
            // identity.
            let (identity, now) = namespace.identity_and_time().await?;
            if identity.began == id_before {
                let revision = stored.as_ref().map(|stored| stored.revision);
                let record = match stored {
                    Some(stored) => self.decode(&stored.value, identity, now),
                    None => Some(R::default()),
                };
                let attempt =
                    Attempt { context: identity.context(now), identity, revision, timestamp: now };
                return Ok((record.ok_or_else(|| damaged(&self.name))?, attempt));
            }
        }
    }

    fn decode(&self, value: &[u8], identity: Identity, now: Timestamp) -> Option<R> {
        let (key, record) = decode(value, identity, now)?;
        (key == self.key).then_some(record)
    }

    /// Rechecks the identity, since a swap may have succeeded only because the store lost a
    /// competing write (I2).
    async fn confirm(&self, identity: Identity) -> Result<Identity, StoreError> {
        match self.table.namespace.identity_and_time().await {
            Ok((found, _)) if found.began == identity.began => Ok(found),
            Ok(_) => Err(StoreError::indeterminate("the store lost data during the request")),
            // The swap succeeded, so report `Indeterminate`, not `Unavailable`.
            Err(error) => Err(StoreError::indeterminate(error)),
        }
    }
}

impl<R> Drop for Writer<R> {
    /// Fails the queued requests if the runtime shuts down. The next request starts a new writer.
    fn drop(&mut self) {
        if self.owns_queue {
            self.queues.lock().remove(&self.name);
        }
    }
}
