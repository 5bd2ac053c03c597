//! Tracks a store's identity to detect data loss and start the quarantine (I1, I2).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator_core::rules::RequestContext;
use coordinator_core::{Bytes, FencingToken, Guarantees, Moment, StoreId, StoreTime};
use serde_json::Value;

use super::identity::Identity;
use super::per_runtime::PerRuntime;
use super::store::{IDENTITY_RECORD, Record, RecordStore, USED_RECORD};
use super::timestamp::{STEP_TOLERANCE, Timestamp};
use crate::lenient_timeout::lenient_timeout;
use crate::mutex::Mutex;
use crate::store_adapter::StoreInfo;
use crate::store_error::StoreError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a slow clock read may block the next one.
const SHARED_READ_TIMEOUT: Duration = Duration::from_millis(100);

pub(super) struct Namespace {
    pub(super) store: Box<dyn RecordStore>,
    pub(super) id: StoreId,
    pub(super) max_ttl: Duration,
    /// [`Identity::began`] from the most recently read identity.
    pub(super) known: Mutex<u64>,
    /// The number of identity and clock reads started. `last_reading` holds the latest result.
    readings: AtomicU64,
    last_reading: Mutex<(u64, (Identity, Timestamp))>,
    reader: PerRuntime<tokio::sync::Mutex<()>>,
}

impl Namespace {
    pub(super) fn new(store: Box<dyn RecordStore>, id: StoreId, max_ttl: Duration) -> Self {
        Self {
            store,
            id,
            max_ttl,
            known: Mutex::default(),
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
        let (number, last) = *self.last_reading.lock();
        if number > begun_before {
            return Ok(last);
        }
        let number = self.readings.fetch_add(1, Ordering::SeqCst) + 1;
        let mut reading = std::pin::pin!(async {
            let (identity, now) = tokio::try_join!(self.identity(false), self.now())?;
            let reading = if self.is_quarantine_too_long(identity, now) {
                self.shorten_quarantine().await?
            } else {
                (identity, now)
            };
            let mut last = self.last_reading.lock();
            if number > last.0 {
                *last = (number, reading);
            }
            Ok(reading)
        });
        if let Ok(reading) = tokio::time::timeout(SHARED_READ_TIMEOUT, &mut reading).await {
            return reading;
        }
        // One call on a dead connection must not hold up all other requests.
        drop(turn);
        reading.await
    }

    /// Reads the identity, creating it if necessary.
    pub(super) async fn identity(&self, trust_empty: bool) -> Result<Identity, StoreError> {
        Ok(self.load_identity(trust_empty).await?.0)
    }

    /// Like `identity`, but also returns the serialized form and its revision.
    async fn load_identity(&self, trust_empty: bool) -> Result<(Identity, Value, u64), StoreError> {
        loop {
            if let Some(record) = self.load(IDENTITY_RECORD).await? {
                let value = serde_json::from_slice(&record.value).unwrap_or_default();
                let identity = Identity::decode(&value, self.max_ttl)?;
                let is_new = *self.known.lock() != identity.began;
                if is_new && self.load(USED_RECORD).await?.is_none() {
                    self.swap(USED_RECORD, None, "true".into()).await?;
                }
                *self.known.lock() = identity.began;
                return Ok((identity, value, record.revision));
            }
            let is_trusted = trust_empty && self.load(USED_RECORD).await?.is_none();
            let mut value = Identity::create(self.now().await?, is_trusted, self.max_ttl);
            if let Some(now) = self.calendar_millis().await? {
                Identity::set_intact_since(&mut value, now);
            }
            self.swap_identity(None, &value).await?;
        }
    }

    async fn swap_identity(
        &self,
        expected: Option<u64>,
        value: &Value,
    ) -> Result<bool, StoreError> {
        self.swap(IDENTITY_RECORD, expected, value.to_string().into())
            .await
    }

    fn is_quarantine_too_long(&self, identity: Identity, now: Timestamp) -> bool {
        identity.quarantine(now) > Some(self.max_ttl + STEP_TOLERANCE)
    }

    /// Limits the quarantine to `max_ttl` from now, after the store's clock was set back (R3).
    async fn shorten_quarantine(&self) -> Result<(Identity, Timestamp), StoreError> {
        loop {
            let (identity, mut value, revision) = self.load_identity(false).await?;
            // Read the clock after the identity, so that the new quarantine begins after the data
            // loss.
            let now = self.now().await?;
            if !self.is_quarantine_too_long(identity, now) {
                return Ok((identity, now));
            }
            Identity::restart_quarantine(&mut value, now);
            if self.swap_identity(Some(revision), &value).await? {
                tracing::warn!(
                    store = %self.id,
                    "the store's clock was set back; its quarantine now ends in {:?}",
                    self.max_ttl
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
            let (identity, mut value, revision) = self.load_identity(false).await?;
            if identity.began != expected.began {
                return Ok(false);
            }
            Identity::set_high_water(&mut value, token);
            if identity.high_water >= token || self.swap_identity(Some(revision), &value).await? {
                return Ok(true);
            }
        }
    }

    /// Reads the calendar time and the creation time of the current identity.
    pub(super) async fn store_time(&self) -> Result<Option<StoreTime>, StoreError> {
        loop {
            let (identity, mut value, revision) = self.load_identity(false).await?;
            let Some(now) = self.calendar_millis().await? else {
                return Ok(None);
            };
            if identity.intact_since <= now {
                return Ok(Some(
                    StoreTime::new(now).intact_since(Some(identity.intact_since)),
                ));
            }
            // The clock was set back (R3). Store the correction, because a value that followed the
            // clock would look like continuous data loss.
            Identity::set_intact_since(&mut value, now);
            self.swap_identity(Some(revision), &value).await?;
        }
    }

    pub(super) fn context(&self, identity: Identity, now: Timestamp) -> RequestContext {
        RequestContext {
            now: now.wall,
            max_ttl: self.max_ttl,
            quarantine: identity.quarantine(now),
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
        let swapped = self.store.swap(name, expected, value).await;
        swapped.map_err(StoreError::from_write)
    }

    pub(super) async fn now(&self) -> Result<Timestamp, StoreError> {
        let (wall, uptime) = self
            .store
            .now_and_uptime()
            .await
            .map_err(StoreError::from_read)?;
        let wall = Moment::since_origin(since_epoch(wall)?);
        Ok(Timestamp { wall, uptime })
    }

    async fn calendar_millis(&self) -> Result<Option<u64>, StoreError> {
        let time = self
            .store
            .calendar_time()
            .await
            .map_err(StoreError::from_read)?;
        let time = time.map(since_epoch).transpose()?;
        Ok(time.map(|it| u64::try_from(it.as_millis()).unwrap_or(u64::MAX)))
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
        self.max_ttl
    }
}

/// Applies the request timeout, so a hung call can't block the requests queued behind it (T6).
pub(super) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late = |_| {
        StoreError::indeterminate(format!(
            "the store did not respond within {REQUEST_TIMEOUT:?}"
        ))
    };
    lenient_timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(late)?
}
