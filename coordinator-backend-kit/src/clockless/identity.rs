//! Reads the store identity, and replaces it to start a quarantine after data loss (Y3).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::RequestContext;
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{MAX_TTL, MemoryId, Moment, QuarantineCause};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::name::RecordName;
use super::namespace::{Namespace, StoreResult, read};
use super::record::{Header, Record, damaged, duration_nanos};
use super::time::Now;
use crate::max_ttl::{check_max_ttl, check_raise};
use crate::mutex::Mutex;
use crate::store_error::StoreError;

/// The record format version. Bump it only to lock out older releases.
const FORMAT: u64 = 1;

/// No `max_ttl` is higher, so there is no need to record a greater age.
const MAX_AGE: Duration = Duration::from_hours(24);

/// The body of the identity record. In the header, `lineage` is the identity, `held_for` is the
/// quarantine, and `highest_number` is the high-water mark (K3).
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Body {
    format: u64,
    #[serde(with = "duration_nanos")]
    max_ttl: Duration,
    /// The fleet time at which the quarantine began, or zero if it was skipped.
    #[serde(with = "duration_nanos")]
    quarantined: Duration,
    /// How long before this write the quarantine began, at least. It is summed from steady clocks,
    /// because fleet time can jump (Y7). Older versions don't update it.
    #[serde(default, with = "duration_nanos", skip_serializing_if = "Duration::is_zero")]
    age: Duration,
    /// The name of the quarantine's cause. Older versions don't record it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    cause: String,
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// One reading of the identity record.
#[derive(Debug, Clone)]
pub(super) struct Identity {
    record: Record,
    body: Body,
    /// When the read was sent.
    read_at: Moment,
    /// When the last read before the data loss was sent.
    pub(super) previous_read_at: Option<Moment>,
    /// Whether the record has since been deleted, and this process is read-only and can't replace it.
    is_deleted: bool,
}

impl Identity {
    pub(super) fn id(&self) -> u64 {
        self.record.header.lineage
    }

    pub(super) fn memory(&self) -> MemoryId {
        self.id().to_string().into()
    }

    pub(super) fn high_water(&self) -> u64 {
        self.record.header.highest_number
    }

    pub(super) fn max_ttl(&self) -> Duration {
        self.body.max_ttl
    }

    pub(super) fn cause(&self) -> QuarantineCause {
        if self.is_deleted {
            return QuarantineCause::WritesLost;
        }
        QuarantineCause::from_name(&self.body.cause)
    }

    pub(super) fn quarantine(&self, now: Now) -> Option<Duration> {
        if self.is_deleted {
            return Some(self.max_ttl());
        }
        let left = self.record.held_until()?.since(now.steady);
        (!left.is_zero()).then_some(left)
    }

    /// Returns whether the quarantine may have been over before this process started (Y8).
    pub(super) fn is_unconfirmed(&self, now: Now) -> bool {
        self.record.is_unconfirmed(now)
    }

    pub(super) fn context(&self, now: Now) -> RequestContext {
        RequestContext {
            now: now.fleet,
            max_ttl: self.body.max_ttl,
            quarantine: self.quarantine(now),
        }
    }

    /// Returns a lower bound on the time from the start of the quarantine to this record's write, or
    /// `None` if the quarantine was skipped.
    fn age_at_write(&self) -> Option<Duration> {
        // Every version waits for at least `max_ttl` in total.
        let waited = self.max_ttl().saturating_sub(self.record.header.held_for);
        (!self.body.quarantined.is_zero()).then(|| self.body.age.max(waited))
    }

    fn age(&self, now: Now) -> Option<Duration> {
        Some(self.age_at_write()? + now.steady.since(self.record.value_seen))
    }

    /// Returns whether the quarantine can be over less than `length` after it began.
    fn is_quarantine_shorter_than(&self, length: Duration) -> bool {
        self.age_at_write().is_some_and(|age| age + self.record.header.held_for < length)
    }

    /// Returns the next state of the record, in which the quarantine lasts at least `length` from
    /// its start, even if it has already ended (I4).
    fn next(&self, now: Now, length: Duration) -> (Header, Body) {
        let age = self.age(now);
        let owed = age.map(|age| length.saturating_sub(age));
        let header = Header {
            held_for: self.quarantine(now).max(owed).unwrap_or_default(),
            ..self.record.header.next(now)
        };
        let body = Body { age: age.unwrap_or_default(), ..self.body.clone() };
        (header, body)
    }

    /// Returns whether the store can have gone from `earlier` to this reading without losing data,
    /// or has had a quarantine since.
    fn follows(&self, earlier: &Self) -> bool {
        if self.id() == earlier.id() {
            return self.record.header.sequence > earlier.record.header.sequence
                || self.record.entry.value == earlier.record.entry.value;
        }
        let is_quarantined = self.record.held_until().is_some();
        let is_newer = self.body.quarantined > earlier.record.header.written_at.as_duration();
        (is_quarantined || is_newer) && self.body.max_ttl >= earlier.body.max_ttl
    }
}

/// What to do if the store has no identity when this process connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfEmpty {
    Quarantine,
    Trust,
}

pub(super) struct IdentityTracker {
    namespace: Arc<Namespace>,
    configured_max_ttl: Option<Duration>,
    /// How long a quarantine must last for this process, even if the store's `max_ttl` is lower (I4).
    min_quarantine: Duration,
    last: Mutex<Arc<Identity>>,
}

impl IdentityTracker {
    /// Reads the identity for the first time, creating it if necessary.
    pub(super) async fn open(
        namespace: Arc<Namespace>,
        max_ttl: Option<Duration>,
        is_inspector: bool,
        if_empty: IfEmpty,
    ) -> StoreResult<Self> {
        let min_quarantine =
            if is_inspector { Duration::ZERO } else { max_ttl.unwrap_or_default() };
        let mut first = loop {
            if let Some(stored) = load(&namespace).await? {
                if !stored.is_quarantine_shorter_than(min_quarantine) {
                    break stored;
                }
                extend_quarantine(&namespace, &stored, min_quarantine).await?;
                continue;
            }
            let max_ttl = max_ttl.unwrap_or(MAX_TTL);
            let quarantine =
                (if_empty == IfEmpty::Quarantine).then_some((max_ttl, QuarantineCause::Empty));
            let new = create(&namespace, max_ttl, quarantine);
            write(&namespace, None, &new).await?;
        };

        if let Some(configured) = max_ttl {
            check_max_ttl(configured, first.max_ttl())?;
        }
        first.record.predates_process = true;
        namespace.mirror.lock().identity = first.id();
        Ok(Self {
            namespace,
            configured_max_ttl: max_ttl,
            min_quarantine,
            last: Mutex::new(Arc::new(first)),
        })
    }

    /// Returns the most recent reading.
    pub(super) fn last(&self) -> Arc<Identity> {
        self.last.lock().clone()
    }

    /// Returns the longest TTL that can be in use. The store's `max_ttl` may have been raised as far
    /// as the configured one since this process last read it (I4).
    pub(super) fn longest_ttl(&self) -> Duration {
        let configured = self.configured_max_ttl.unwrap_or_default();
        self.last().max_ttl().max(configured)
    }

    /// Returns whether data loss has been noticed, but the identity hasn't been replaced yet.
    pub(super) fn is_suspect(&self) -> bool {
        // A read-only process would stay suspicious forever if no writer has noticed the loss.
        !self.namespace.is_read_only && self.lost_record(self.last().id()).is_some()
    }

    /// Returns whether a TTL that starts now ends before any unnoticed quarantine can (Y5).
    pub(super) fn covers(&self, ttl: Duration) -> bool {
        let last = self.last();
        let age = self.namespace.clocks.steady().since(last.read_at);
        LeaseTiming::with_drift(age + ttl) <= last.max_ttl()
    }

    /// Reads the identity, first replacing it if the store has lost data.
    pub(super) async fn read(&self) -> StoreResult<Arc<Identity>> {
        loop {
            let previous = self.last();
            let stored = load(&self.namespace).await?;
            if self.namespace.is_read_only {
                let stored = stored
                    .unwrap_or_else(|| Identity { is_deleted: true, ..Identity::clone(&previous) });
                match self.accept(stored, &previous) {
                    Some(identity) => return Ok(identity),
                    None => continue,
                }
            }

            let lost = match &stored {
                Some(stored) if stored.follows(&previous) => self.lost_record(stored.id()),
                Some(_) | None => Some(RecordName::identity()),
            };
            if let Some(lost) = lost {
                let cause = QuarantineCause::WritesLost;
                if self.replace(stored.as_ref(), &previous, cause).await? {
                    tracing::warn!(
                        store = %self.namespace.id,
                        record = %lost,
                        "a record was deleted or restored; no new leases for {:?}",
                        previous.max_ttl().max(self.min_quarantine)
                    );
                }
            } else if let Some(stored) = &stored
                && stored.is_quarantine_shorter_than(self.min_quarantine)
            {
                extend_quarantine(&self.namespace, stored, self.min_quarantine).await?;
            } else if let Some(identity) = stored.and_then(|stored| self.accept(stored, &previous))
            {
                return Ok(identity);
            }
        }
    }

    /// Records that the quarantine is over, if it is, so that new processes don't repeat it.
    pub(super) async fn end_quarantine(&self, identity: &Identity) -> StoreResult<()> {
        let now = self.namespace.clocks.now();
        if identity.record.held_until().is_some_and(|end| end <= now.steady) {
            self.update(identity, identity.high_water(), identity.max_ttl()).await?;
        }
        Ok(())
    }

    /// Records the identity's age whenever it has doubled, so that a new process with a higher
    /// `max_ttl` has no need to extend an old quarantine (I4).
    pub(super) async fn record_age(&self, identity: &Identity) -> StoreResult<()> {
        let now = self.namespace.clocks.now();
        let is_quarantine_over = identity.record.held_until().is_none();
        let has_doubled = |recorded_age: Duration| {
            recorded_age < MAX_AGE && identity.age(now) >= Some(recorded_age * 2)
        };
        if is_quarantine_over && identity.age_at_write().is_some_and(has_doubled) {
            self.update(identity, identity.high_water(), identity.max_ttl()).await?;
        }
        Ok(())
    }

    /// Raises the high-water mark (K3). Returns `false` if the identity record has changed.
    pub(super) async fn raise_high_water(&self, identity: &Identity, to: u64) -> StoreResult<bool> {
        if identity.high_water() >= to {
            return Ok(true);
        }
        self.update(identity, to, identity.max_ttl()).await
    }

    /// Raises the store's `max_ttl`. Returns `false` if the identity record has changed.
    pub(super) async fn raise_max_ttl(
        &self,
        identity: &Identity,
        to: Duration,
    ) -> StoreResult<bool> {
        check_raise(to, identity.max_ttl(), self.longest_ttl())?;
        self.update(identity, identity.high_water(), to).await
    }

    /// Starts a quarantine after a restore. Returns `false` if the identity record has changed.
    pub(super) async fn report_restore(&self, identity: &Identity) -> StoreResult<bool> {
        self.replace(Some(identity), identity, QuarantineCause::Restored).await
    }

    async fn update(
        &self,
        identity: &Identity,
        high_water: u64,
        max_ttl: Duration,
    ) -> StoreResult<bool> {
        let (mut header, mut body) = identity.next(self.namespace.clocks.now(), max_ttl);
        header.highest_number = high_water;
        body.max_ttl = max_ttl;
        write(&self.namespace, Some(identity), &(header, body)).await
    }

    fn lost_record(&self, id: u64) -> Option<RecordName> {
        self.namespace.mirror.lock().losses.get(&id).cloned()
    }

    /// Makes `stored` the last reading. Returns `None` if a concurrent read found something else,
    /// because either response may be the newer one.
    fn accept(&self, mut stored: Identity, previous: &Identity) -> Option<Arc<Identity>> {
        let mut last = self.last.lock();
        if last.record.entry != previous.record.entry && last.record.entry != stored.record.entry {
            return None;
        }

        stored.record.carry_over_from(&last.record);
        if stored.id() == last.id() {
            stored.previous_read_at = last.previous_read_at;
            stored.read_at = stored.read_at.max(last.read_at);
        } else {
            // Consecutive quarantines count as one, so a withheld assignment stays withheld (Y4).
            let was_quarantined = last.record.held_until() > Some(last.read_at);
            stored.previous_read_at = match last.previous_read_at {
                Some(read_at) if was_quarantined => Some(read_at),
                Some(_) | None => Some(last.read_at),
            };
        }

        if (stored.id(), stored.record.held_until()) != (last.id(), last.record.held_until()) {
            let mut mirror = self.namespace.mirror.lock();
            mirror.identity = stored.id();
            mirror.wake_all();
        }
        *last = Arc::new(stored);
        Some(last.clone())
    }

    async fn replace(
        &self,
        stored: Option<&Identity>,
        previous: &Identity,
        cause: QuarantineCause,
    ) -> StoreResult<bool> {
        let replaced = stored.unwrap_or(previous);
        let max_ttl = previous.body.max_ttl.max(replaced.body.max_ttl);
        // An extended quarantine may have more than that left (I4).
        let now = self.namespace.clocks.now();
        let left = previous.quarantine(now).max(replaced.quarantine(now));
        let length = max_ttl.max(self.min_quarantine).max(left.unwrap_or_default());
        let (mut header, body) = create(&self.namespace, max_ttl, Some((length, cause)));
        header.highest_number = previous.high_water().max(replaced.high_water());
        write(&self.namespace, stored, &(header, body)).await
    }
}

fn create(
    namespace: &Namespace,
    max_ttl: Duration,
    quarantine: Option<(Duration, QuarantineCause)>,
) -> (Header, Body) {
    let mut header = Header::new(namespace.random_id()).next(namespace.clocks.now());
    let mut body = Body {
        format: FORMAT,
        max_ttl,
        quarantined: Duration::ZERO,
        age: Duration::ZERO,
        cause: String::new(),
        unknown: Map::new(),
    };
    if let Some((length, cause)) = quarantine {
        header.held_for = length;
        body.quarantined = header.written_at.as_duration();
        cause.as_str().clone_into(&mut body.cause);
    }
    (header, body)
}

/// Does nothing if the identity record has changed.
async fn extend_quarantine(
    namespace: &Namespace,
    stored: &Identity,
    length: Duration,
) -> StoreResult<()> {
    let next = stored.next(namespace.clocks.now(), length);
    write(namespace, Some(stored), &next).await.map(drop)
}

async fn load(namespace: &Namespace) -> StoreResult<Option<Identity>> {
    let name = RecordName::identity();
    let read_at = namespace.clocks.steady();
    let Some(entry) = read(namespace.store.load(&name)).await? else {
        return Ok(None);
    };
    let record = namespace.receive(entry);
    let body = record.body.as_deref().unwrap_or_default();
    let body: Body = serde_json::from_slice(body).map_err(|_| damaged(&name))?;
    if body.format != FORMAT {
        return Err(StoreError::rejected(
            "the store was written by a newer version of Coordinator; upgrade to use it",
        ));
    }
    Ok(Some(Identity { record, body, read_at, previous_read_at: None, is_deleted: false }))
}

async fn write(
    namespace: &Namespace,
    expected: Option<&Identity>,
    (header, body): &(Header, Body),
) -> StoreResult<bool> {
    let value = header.encode(&serde_json::to_vec(body).map_err(StoreError::rejected)?)?;
    let name = RecordName::identity();
    let expected = expected.map(|identity| &identity.record.entry.revision);
    Ok(namespace.write(&name, expected, value, None).await?.is_some())
}
