//! Tracks a store's identity to detect data loss and start the quarantine (I1, I2).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator_core::{
    Bytes, FencingToken, Guarantees, Moment, QuarantineCause, StoreId, StoreTime,
};
use serde_json::Value;

use super::identity::Identity;
use super::store::{IDENTITY_RECORD, Record, RecordStore, USED_RECORD};
use super::timestamp::Timestamp;
use crate::lenient_timeout::lenient_timeout;
use crate::max_ttl::check_max_ttl;
use crate::mutex::Mutex;
use crate::per_runtime::PerRuntime;
use crate::store_adapter::StoreInfo;
use crate::store_error::StoreError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a slow clock read may block the next one.
const SHARED_READ_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Namespace {
    pub(super) store: Box<dyn RecordStore>,
    pub(super) id: StoreId,
    pub(super) configured_max_ttl: Duration,
    /// Whether writes are rejected. Reads then skip the repairs that they would normally store.
    pub(super) is_read_only: bool,
    /// How long a quarantine must last for this process, even if the store's `max_ttl` is lower (I4).
    min_quarantine: Duration,
    /// The highest `max_ttl` that this process has read from the store.
    seen_max_ttl: Mutex<Option<Duration>>,
    /// [`Identity::began`] from the most recently read identity.
    pub(super) last_id: Mutex<u64>,
    /// The number of identity and clock reads started. `last_reading` holds the latest result.
    readings: AtomicU64,
    last_reading: Mutex<Reading>,
    reader: PerRuntime<tokio::sync::Mutex<()>>,
}

/// One read of the identity and the clock, which concurrent requests share.
#[derive(Clone, Copy, Default)]
struct Reading {
    /// Reads are numbered from 1, in the order in which they started.
    number: u64,
    identity: Identity,
    now: Timestamp,
}

/// What to do if the store has no identity, and shows no sign of earlier use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfEmpty {
    Quarantine,
    Trust,
}

/// An identity, and what is needed to update its record.
pub(super) struct StoredIdentity {
    pub(super) identity: Identity,
    /// The serialized form.
    pub(super) value: Value,
    pub(super) revision: u64,
}

impl Namespace {
    pub(super) fn new(
        store: Box<dyn RecordStore>,
        id: StoreId,
        max_ttl: Duration,
        is_inspector: bool,
    ) -> Self {
        Self {
            store,
            id,
            configured_max_ttl: max_ttl,
            is_read_only: false,
            min_quarantine: if is_inspector { Duration::ZERO } else { max_ttl },
            seen_max_ttl: Mutex::default(),
            last_id: Mutex::default(),
            readings: AtomicU64::new(0),
            last_reading: Mutex::default(),
            reader: PerRuntime::default(),
        }
    }

    /// Reads the identity and the clock. Concurrent calls share one read, but a call never uses a
    /// read that was already in flight when the call was made.
    pub(super) async fn identity_and_time(&self) -> Result<(Identity, Timestamp), StoreError> {
        let begun_before = self.readings.load(Ordering::SeqCst);
        let turn = self.reader.current().lock_owned().await;
        let last_reading = *self.last_reading.lock();
        if last_reading.number > begun_before {
            return Ok((last_reading.identity, last_reading.now));
        }

        let number = self.readings.fetch_add(1, Ordering::SeqCst) + 1;
        let mut read = std::pin::pin!(async {
            let (identity, now) = tokio::try_join!(self.identity(IfEmpty::Quarantine), self.now())?;
            let (identity, now) = if identity.is_quarantine_too_long(now) && !self.is_read_only {
                self.shorten_quarantine().await?
            } else {
                (identity, now)
            };
            let mut last_reading = self.last_reading.lock();
            if number > last_reading.number {
                *last_reading = Reading { number, identity, now };
            }
            Ok((identity, now))
        });
        if let Ok(outcome) = tokio::time::timeout(SHARED_READ_TIMEOUT, &mut read).await {
            return outcome;
        }
        // One call on a dead connection must not hold up all other requests.
        drop(turn);
        read.await
    }

    /// Reads the identity, creating it if necessary.
    pub(super) async fn identity(&self, if_empty: IfEmpty) -> Result<Identity, StoreError> {
        Ok(self.load_identity(if_empty).await?.identity)
    }

    /// Like `identity`, but also returns the serialized form and its revision.
    pub(super) async fn load_identity(
        &self,
        if_empty: IfEmpty,
    ) -> Result<StoredIdentity, StoreError> {
        if self.is_read_only {
            return self.peek_identity().await;
        }
        loop {
            // One statement holds both locks, so the values are from the same instant.
            let (last_id, seen_max_ttl) = (*self.last_id.lock(), *self.seen_max_ttl.lock());
            let Some(record) = self.load(IDENTITY_RECORD).await? else {
                self.initialize(if_empty).await?;
                continue;
            };
            let mut value = serde_json::from_slice(&record.value).unwrap_or_default();
            let identity = Identity::decode(&value)?;
            check_max_ttl(self.configured_max_ttl, identity.max_ttl)?;

            if let Some(max_ttl) = seen_max_ttl
                && max_ttl > identity.max_ttl
            {
                // The store lost the higher value, and leases that long may be in use (I4).
                if identity.began != last_id && identity.quarantine_length >= max_ttl {
                    identity.set_max_ttl(&mut value, max_ttl);
                } else {
                    value = self.successor(identity, QuarantineCause::WritesLost).await?;
                }
                self.swap_identity(Some(record.revision), &value).await?;
                continue;
            }
            if identity.is_quarantine_shorter_than(self.min_quarantine) {
                identity.extend_quarantine(&mut value, self.min_quarantine);
                self.swap_identity(Some(record.revision), &value).await?;
                continue;
            }

            let is_new = *self.last_id.lock() != identity.began;
            if is_new && self.load(USED_RECORD).await?.is_none() {
                self.swap(USED_RECORD, None, "true".into()).await?;
            }
            *self.last_id.lock() = identity.began;
            let mut highest_max_ttl = self.seen_max_ttl.lock();
            *highest_max_ttl = highest_max_ttl.max(Some(identity.max_ttl));
            return Ok(StoredIdentity { identity, value, revision: record.revision });
        }
    }

    /// Reads the identity without writing. If there is none, returns what the next process will
    /// create.
    async fn peek_identity(&self) -> Result<StoredIdentity, StoreError> {
        let (value, revision) = if let Some(record) = self.load(IDENTITY_RECORD).await? {
            let value = serde_json::from_slice(&record.value).unwrap_or_default();
            (value, record.revision)
        } else {
            let mut value = self.first_identity(IfEmpty::Trust).await?;
            Identity::set_provisional(&mut value);
            (value, 0)
        };
        let identity = Identity::decode(&value)?;
        *self.last_id.lock() = identity.began;
        *self.seen_max_ttl.lock() = Some(identity.max_ttl);
        Ok(StoredIdentity { identity, value, revision })
    }

    /// Creates the identity, unless another process does so first.
    async fn initialize(&self, if_empty: IfEmpty) -> Result<(), StoreError> {
        let value = self.first_identity(if_empty).await?;
        self.swap_identity(None, &value).await.map(drop)
    }

    /// Returns a serialized identity for a store that has none.
    async fn first_identity(&self, if_empty: IfEmpty) -> Result<Value, StoreError> {
        let cause = match self.load(USED_RECORD).await? {
            Some(_) => Some(QuarantineCause::WritesLost),
            None => (if_empty == IfEmpty::Quarantine).then_some(QuarantineCause::Empty),
        };
        let mut max_ttl = *self.seen_max_ttl.lock();
        if max_ttl.is_none() {
            max_ttl = self.store.remembered_max_ttl().await.map_err(StoreError::from_read)?;
        }
        let max_ttl = max_ttl.unwrap_or(self.configured_max_ttl);
        self.create(max_ttl, cause, None).await
    }

    /// Returns a serialized identity that replaces `identity` and starts a quarantine.
    pub(super) async fn successor(
        &self,
        identity: Identity,
        cause: QuarantineCause,
    ) -> Result<Value, StoreError> {
        let max_ttl = self.max_ttl().max(identity.max_ttl);
        let mut value = self.create(max_ttl, Some(cause), Some(identity)).await?;
        identity.pass_on(&mut value);
        Ok(value)
    }

    async fn create(
        &self,
        max_ttl: Duration,
        quarantine: Option<QuarantineCause>,
        previous: Option<Identity>,
    ) -> Result<Value, StoreError> {
        let now = self.now().await?;
        let mut value = Identity::create(now, max_ttl);
        if let Some(cause) = quarantine {
            // The lost value may have been as high as ours, or as that of a process which extended
            // the previous quarantine (I4).
            let left = previous.and_then(|previous| {
                Some(previous.quarantine(now)?.min(previous.quarantine_length))
            });
            let length = max_ttl.max(self.min_quarantine).max(left.unwrap_or_default());
            Identity::start_quarantine(&mut value, now, length, cause);
        }
        if let Some(unix_millis) = self.calendar_millis().await? {
            Identity::set_intact_since(&mut value, unix_millis);
        }
        Ok(value)
    }

    pub(super) async fn swap_identity(
        &self,
        expected: Option<u64>,
        value: &Value,
    ) -> Result<bool, StoreError> {
        self.swap(IDENTITY_RECORD, expected, value.to_string().into()).await
    }

    /// Limits the quarantine to its length from now, after the store's clock was set back (R3).
    async fn shorten_quarantine(&self) -> Result<(Identity, Timestamp), StoreError> {
        loop {
            let StoredIdentity { identity, mut value, revision } =
                self.load_identity(IfEmpty::Quarantine).await?;
            // Read the clock after the identity, so that the new quarantine begins after the data
            // loss.
            let now = self.now().await?;
            if !identity.is_quarantine_too_long(now) {
                return Ok((identity, now));
            }
            Identity::restart_quarantine(&mut value, now);
            if self.swap_identity(Some(revision), &value).await? {
                tracing::warn!(
                    store = %self.id,
                    "the store's clock was set back; its quarantine now ends in {:?}",
                    identity.quarantine_length
                );
            }
        }
    }

    /// Raises the high-water mark to `token` (K3). Returns `false` if the store has lost data since
    /// `expected` was read.
    pub(super) async fn raise_high_water(
        &self,
        expected: Identity,
        token: FencingToken,
    ) -> Result<bool, StoreError> {
        loop {
            let StoredIdentity { identity, mut value, revision } =
                self.load_identity(IfEmpty::Quarantine).await?;
            if identity.began != expected.began {
                return Ok(false);
            }
            if identity.high_water >= token {
                return Ok(true);
            }
            Identity::set_high_water(&mut value, token);
            if self.swap_identity(Some(revision), &value).await? {
                return Ok(true);
            }
        }
    }

    /// Reads the calendar time and the creation time of the current identity.
    pub(super) async fn store_time(&self) -> Result<Option<StoreTime>, StoreError> {
        loop {
            let StoredIdentity { identity, mut value, revision } =
                self.load_identity(IfEmpty::Quarantine).await?;
            let Some(now) = self.calendar_millis().await? else {
                return Ok(None);
            };
            if identity.intact_since <= now || self.is_read_only {
                let since = identity.intact_since.min(now);
                return Ok(Some(StoreTime::new(now).intact_since(Some(since))));
            }
            // The clock was set back (R3). Store the correction, because a value that followed the
            // clock would look like continuous data loss.
            Identity::set_intact_since(&mut value, now);
            self.swap_identity(Some(revision), &value).await?;
        }
    }

    pub(super) async fn load(&self, name: &str) -> Result<Option<Record>, StoreError> {
        self.store.load(name).await.map_err(StoreError::from_read)
    }

    pub(super) async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, StoreError> {
        if self.is_read_only {
            return Err(StoreError::rejected("the store was opened read-only"));
        }
        self.store.swap(name, expected, value).await.map_err(StoreError::from_write)
    }

    pub(super) async fn now(&self) -> Result<Timestamp, StoreError> {
        let (wall, uptime) = self.store.now_and_uptime().await.map_err(StoreError::from_read)?;
        let wall = Moment::since_origin(since_epoch(wall)?);
        Ok(Timestamp { wall, uptime })
    }

    async fn calendar_millis(&self) -> Result<Option<u64>, StoreError> {
        let Some(time) = self.store.calendar_time().await.map_err(StoreError::from_read)? else {
            return Ok(None);
        };
        Ok(Some(u64::try_from(since_epoch(time)?.as_millis()).unwrap_or(u64::MAX)))
    }
}

fn since_epoch(time: SystemTime) -> Result<Duration, StoreError> {
    time.duration_since(UNIX_EPOCH)
        .map_err(|_| StoreError::unavailable("the store's clock is set to a date before 1970"))
}

impl StoreInfo for Namespace {
    fn id(&self) -> StoreId {
        self.id.clone()
    }

    fn guarantees(&self) -> Guarantees {
        self.store.guarantees()
    }

    fn max_ttl(&self) -> Duration {
        self.seen_max_ttl.lock().unwrap_or(self.configured_max_ttl)
    }
}

/// Applies the request timeout, so a hung call can't block the requests queued behind it (T6).
pub(super) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    lenient_timeout(REQUEST_TIMEOUT, request).await.map_err(|_| {
        StoreError::indeterminate(format!("the store did not respond within {REQUEST_TIMEOUT:?}"))
    })?
}
