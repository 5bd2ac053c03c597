//! Applies a `coordinator-core` rule to a record in a compare-and-swap loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{Refusal, RequestContext, TimedRecord};
use coordinator_core::{Guarantees, Key, StoreId};
use futures_util::future::try_join_all;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep, timeout};

use super::followers::{Followers, Following};
use super::identity::{Identity, IdentityTracker};
use super::name::{Kind, RecordName};
use super::namespace::{Namespace, StoreResult};
use super::record::{CachedBody, Header, Record, damaged};
use super::store::{LeaseHolder, Write};
use super::time::Now;
use crate::mutex::Mutex;
use crate::store_adapter::StoreInfo;
use crate::store_error::StoreError;

/// How long a request waits behind this process's other requests for the same record.
const TURN_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_ATTEMPTS: u32 = 32;

/// The decoded body of a record.
pub(super) trait Body:
    CachedBody + Default + Clone + PartialEq + Send + Sync + 'static
{
    const KIND: Kind;

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        None
    }

    /// Adapts a body that was written under another store identity.
    fn inherit(&mut self) {}

    /// Fills in the header fields that describe the body, and returns the holder's name.
    fn describe(&self, _header: &mut Header) -> Option<String> {
        None
    }

    /// Discards something nonessential to save space. Returns `false` if there is nothing left.
    fn shrink(&mut self) -> bool {
        false
    }
}

/// What a request must verify besides the record's revision.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Check {
    /// The request continues something that the caller already holds, so it first tries a single
    /// swap based on the mirror.
    Renewal,
    /// The request starts something new, so it reads the identity before and after the swap (Y2).
    Grant,
    /// The request changes another process's record, which therefore stays inherited (Y4).
    Intervention,
    /// The result doesn't depend on the identity.
    RevisionOnly,
}

/// A request's inputs other than the body.
pub(super) struct View {
    pub(super) record: Option<Arc<Record>>,
    pub(super) identity: Arc<Identity>,
    pub(super) now: Now,
}

impl View {
    pub(super) fn context(&self) -> RequestContext {
        self.identity.context(self.now)
    }

    /// Returns whether the record was written under another identity, and so may be a restored copy.
    pub(super) fn is_inherited(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.header.identity != self.identity.id())
    }

    pub(super) fn is_unconfirmed(&self) -> bool {
        self.record.as_ref().is_some_and(|record| record.is_unconfirmed(self.now))
    }

    /// Decodes the body as if it had been written when this process first saw it (Y1).
    pub(super) fn decode<B: Body>(&self, name: &RecordName) -> StoreResult<B> {
        let Some(record) = self.record.as_ref().filter(|record| !record.entry.value.is_empty())
        else {
            return Ok(B::default());
        };
        let mut body = record.decode_body::<B>().ok_or_else(|| damaged(name))?.clone();
        if let Some(times) = body.times()
            && !record.header.held_for.is_zero()
        {
            let age = self.now.steady.since(record.value_seen);
            times.rebase(record.header.written_at, self.now.fleet - age);
        }
        if self.is_inherited() {
            body.inherit();
        }
        Ok(body)
    }
}

/// A successful swap that hasn't been confirmed yet.
struct Written {
    name: RecordName,
    view: View,
    header: Header,
}

/// The state that requests and background tasks share.
pub(super) struct Records {
    pub(super) namespace: Arc<Namespace>,
    pub(super) identity: IdentityTracker,
    followers: Mutex<Followers>,
    turns: Mutex<BTreeMap<RecordName, Arc<tokio::sync::Mutex<()>>>>,
}

impl Records {
    pub(super) fn new(namespace: Arc<Namespace>, identity: IdentityTracker) -> Self {
        Self { namespace, identity, followers: Mutex::default(), turns: Mutex::default() }
    }

    /// Pairs a record with the last known identity.
    pub(super) fn view(&self, record: Option<Arc<Record>>) -> View {
        View { record, identity: self.identity.last(), now: self.namespace.clocks.now() }
    }

    pub(super) fn cached(&self, name: &RecordName) -> View {
        self.view(self.namespace.cached(name))
    }

    /// Reads a record without checking the identity, unless the record reveals data loss.
    pub(super) async fn peek(&self, name: &RecordName) -> StoreResult<View> {
        let record = self.namespace.load(name).await?;
        if self.identity.is_suspect() {
            self.identity.read().await?;
        }
        Ok(self.view(record))
    }

    /// Reads a record and the identity under which it was read.
    pub(super) async fn read(&self, name: &RecordName) -> StoreResult<View> {
        loop {
            let id_before = self.identity.last().id();
            let record = self.namespace.load(name).await?;
            let identity = self.identity.read().await?;
            if identity.id() == id_before {
                let now = self.namespace.clocks.now();
                return Ok(View { record, identity, now });
            }
        }
    }

    /// Like [`read`](Self::read), but usually takes one round trip instead of two (Y2).
    ///
    /// The identity may then be older than the record. That is safe for a write, which is confirmed
    /// afterward. A held record can answer a repeated claim without a write, so the process must
    /// have seen it before reading the identity.
    async fn read_concurrently(&self, name: &RecordName) -> StoreResult<View> {
        let id_before = self.identity.last().id();
        let cached = self.namespace.cached(name);
        let (record, _) = tokio::try_join!(self.namespace.load(name), self.identity.read())?;
        let is_doubtful = record.as_ref().is_some_and(|found| {
            let is_new = cached.is_none_or(|cached| cached.entry != found.entry);
            found.header.identity != id_before || (is_new && found.held_until().is_some())
        });
        if self.identity.last().id() == id_before && (is_doubtful || self.identity.is_suspect()) {
            self.identity.read().await?;
        }
        let view = self.view(record);
        if view.identity.id() == id_before {
            return Ok(view);
        }
        self.read(name).await
    }

    /// Runs `decide` on a record as one atomic step. The record is written only if it has changed.
    pub(super) async fn update<B: Body, T>(
        &self,
        key: &[&str],
        check: Check,
        decide: impl Fn(&mut B, &View) -> Result<T, Refusal>,
    ) -> StoreResult<T> {
        self.update_unless(|| None, key, check, decide).await
    }

    /// Like [`update`](Self::update), but first tries `cached_response` before each attempt.
    pub(super) async fn update_unless<B: Body, T>(
        &self,
        cached_response: impl Fn() -> Option<T>,
        key: &[&str],
        check: Check,
        decide: impl Fn(&mut B, &View) -> Result<T, Refusal>,
    ) -> StoreResult<T> {
        let name = B::KIND.name(key);
        let _turn = self.turn(&name).await;
        let mut last_shortcut_attempt = 0;
        for attempt in 0..MAX_ATTEMPTS {
            if let Some(response) = cached_response() {
                return Ok(response);
            }
            let shortcut = self.shortcut(&name, check).filter(|_| attempt <= last_shortcut_attempt);
            let is_shortcut = shortcut.is_some();
            let view = match shortcut {
                Some(view) => view,
                None if check == Check::RevisionOnly => self.peek(&name).await?,
                None => Box::pin(self.read_concurrently(&name)).await?,
            };

            let before: B = view.decode(&name)?;
            let mut after = before.clone();
            let response = decide(&mut after, &view);
            if after == before || response.is_err() {
                // Only a successful swap shows that the mirror was current.
                if is_shortcut {
                    continue;
                }
                return Ok(response?);
            }

            let mut header = self.next_header(key, &view, check);
            let write = self.encode(&mut header, after)?;
            let expected = view.record.as_deref();
            if self.namespace.swap(&name, expected, write, view.now.steady).await? {
                if !is_shortcut && check != Check::RevisionOnly {
                    self.confirm(&[Written { name, view, header }]).await?;
                }
                return Ok(response?);
            }

            if is_shortcut && attempt == 0 && check == Check::Renewal {
                // After an outage, the mirror lacks an earlier renewal whose response was lost. Time
                // is short then, so only load what the watch would have delivered (T6).
                self.namespace.load(&name).await?;
                last_shortcut_attempt = 1;
            }
            // A conflict means another writer made progress. Add jitter so that no writer starves.
            if attempt > 0 {
                sleep(self.namespace.jitter(Duration::from_millis(2 << attempt.min(6)))).await;
            }
        }
        Err(StoreError::unavailable(format!(
            "record `{name}` changed during each of {MAX_ATTEMPTS} attempts to write it"
        )))
    }

    /// Tries once to apply `decide` to each record, like a [`Check::Grant`] whose identity reads are
    /// shared by the batch (Y2). Returns which records were written.
    pub(super) async fn update_each<B: Body>(
        &self,
        keys: &[Key],
        decide: impl Fn(&mut B, &View) -> bool,
    ) -> StoreResult<Vec<bool>> {
        let identity = self.identity.read().await?;
        let mut attempts = Vec::new();
        for key in keys {
            attempts.push(self.swap_once(key, identity.clone(), &decide));
        }
        let outcomes = try_join_all(attempts).await?;
        let results = outcomes.iter().map(Option::is_some).collect();
        let written: Vec<_> = outcomes.into_iter().flatten().collect();
        if !written.is_empty() {
            self.confirm(&written).await?;
        }
        Ok(results)
    }

    /// A swap only succeeds if the mirror's record is current, so it needs no load.
    async fn swap_once<B: Body>(
        &self,
        key: &Key,
        identity: Arc<Identity>,
        decide: &impl Fn(&mut B, &View) -> bool,
    ) -> StoreResult<Option<Written>> {
        let key = [key.as_str()];
        let name = B::KIND.name(&key);
        let record = match self.namespace.cached(&name) {
            None => self.namespace.load(&name).await?,
            cached => cached,
        };
        let view = View { record, identity, now: self.namespace.clocks.now() };
        let mut body: B = view.decode(&name)?;
        if !decide(&mut body, &view) {
            return Ok(None);
        }

        let mut header = self.next_header(&key, &view, Check::Grant);
        let write = self.encode(&mut header, body)?;
        let expected = view.record.as_deref();
        let is_written = self.namespace.swap(&name, expected, write, view.now.steady).await?;
        Ok(is_written.then_some(Written { name, view, header }))
    }

    /// Starts waiting for a topic, which lets the mirror serve later reads of it.
    pub(super) fn follow(&self, topic: String) -> Following {
        self.followers.lock().follow(topic, self.namespace.clocks.steady())
    }

    /// Returns whether the mirror may serve a read. If the result is stale, the caller's wait ends
    /// as soon as the change arrives.
    pub(super) fn is_followed(&self, topic: &str) -> bool {
        let now = self.namespace.clocks.steady();
        let is_followed = self.followers.lock().is_followed(topic, now);
        is_followed && self.namespace.is_mirror_current() && !self.identity.is_suspect()
    }

    /// Calls `timer` whenever the mirror's `topic` changes or the duration that it last returned
    /// elapses, until it returns `None`.
    pub(super) async fn wait(&self, topic: &str, mut timer: impl FnMut() -> Option<Duration>) {
        let signal = self.namespace.mirror.lock().signal(topic);
        loop {
            let changed = signal.notified();
            let Some(limit) = timer() else { return };
            timeout(limit, changed).await.ok();
        }
    }

    pub(super) fn prune(&self) {
        self.namespace.mirror.lock().prune(self.namespace.clocks.steady());
        self.followers.lock().prune();
        self.turns.lock().retain(|_, queue| Arc::strong_count(queue) > 1);
    }

    /// Waits for earlier requests, to avoid conflicts. Safety doesn't depend on this, so a hung
    /// request can't block its retries (T6).
    async fn turn(&self, name: &RecordName) -> Option<OwnedMutexGuard<()>> {
        let queue = self.turns.lock().entry(name.clone()).or_default().clone();
        timeout(TURN_TIMEOUT, queue.lock_owned()).await.ok()
    }

    fn shortcut(&self, name: &RecordName, check: Check) -> Option<View> {
        let view = self.cached(name);
        let is_allowed = matches!(check, Check::Renewal | Check::RevisionOnly);
        let is_intact = view.record.as_ref().is_some_and(|record| record.body.is_some())
            && !view.is_inherited()
            && !self.identity.is_suspect();
        (is_allowed && is_intact).then_some(view)
    }

    fn next_header(&self, key: &[&str], view: &View, check: Check) -> Header {
        let mut header = match &view.record {
            Some(record) => record.header.next(view.now),
            None => Header::new(self.namespace.random_id()).next(view.now),
        };
        key.last().copied().unwrap_or_default().clone_into(&mut header.key);
        if check != Check::Intervention {
            header.identity = view.identity.id();
        }
        header
    }

    fn encode<B: Body>(&self, header: &mut Header, mut body: B) -> StoreResult<Write> {
        let holder_name = body.describe(header);
        let ttl = header.held_for;
        let limit = self.namespace.store.max_value_bytes();
        loop {
            let value = header.encode(&body.to_bytes())?;
            if value.len() <= limit {
                let holder = holder_name.map(|name| LeaseHolder { name, ttl });
                return Ok(Write { value, holder });
            }
            if !body.shrink() {
                let kind = B::KIND.as_str();
                let bytes = value.len();
                return Err(StoreError::rejected(format!(
                    "the {kind} record is {bytes} bytes; this store's limit is {limit}"
                )));
            }
        }
    }

    /// Checks that no swap succeeded only because a competing record was lost or cleaned up while it
    /// was in flight (Y2).
    async fn confirm(&self, swaps: &[Written]) -> StoreResult<()> {
        // The swaps succeeded, so report `Indeterminate`, not `Unavailable`.
        for Written { name, header, .. } in swaps {
            if self.namespace.cached(name).is_none_or(|cached| cached.header != *header) {
                // Another state arrived during the swap. A load reveals whether it is newer or was
                // lost.
                self.namespace.load(name).await.map_err(StoreError::indeterminate)?;
            }
        }

        let identity = self.identity.read().await.map_err(StoreError::indeterminate)?;
        for Written { view, header, .. } in swaps {
            if identity.id() != view.identity.id() {
                return Err(lost_in_flight());
            }
            let overtaken = view.identity.high_water() + 1..=identity.high_water();
            if view.record.is_none() && overtaken.contains(&header.highest_number) {
                return Err(StoreError::indeterminate("the request was delayed past a cleanup"));
            }
        }

        // This process may exit before its janitor runs. If the write fails, the next one repeats it.
        self.identity.end_quarantine(&identity).await.ok();
        Ok(())
    }
}

pub(super) fn lost_in_flight() -> StoreError {
    StoreError::indeterminate("the store lost data during the request")
}

impl StoreInfo for Records {
    fn id(&self) -> StoreId {
        self.namespace.id.clone()
    }

    fn guarantees(&self) -> Guarantees {
        self.namespace.store.guarantees()
    }

    fn max_ttl(&self) -> Duration {
        self.identity.last().max_ttl()
    }
}
