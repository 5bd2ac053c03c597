//! A store with its identity: notices a loss of data, and begins the quarantine (I1, I2).

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use coordinator_core::rules::{BadRecord, RequestContext};
use coordinator_core::{Bytes, Guarantees, MemoryId, Moment, StoreId};
use serde_json::{Value, json};

use super::store::{IDENTITY_RECORD, Record, RecordStore, USED_RECORD, read_failed, swap_failed};
use crate::lenient_timeout::lenient_timeout;
use crate::mutex::Mutex;
use crate::store_adapter::StoreInfo;
use crate::store_error::StoreError;

/// The format of the records. It changes only if older versions must not touch them.
const FORMAT: u64 = 1;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a reading of the clock keeps the next one from beginning.
const READING_PATIENCE: Duration = Duration::from_millis(100);

pub(super) struct Namespace {
    pub(super) store: Box<dyn RecordStore>,
    pub(super) id: StoreId,
    pub(super) max_ttl: Duration,
    /// The identity that was read last.
    pub(super) known: Mutex<Identity>,
    /// How many readings of identity and clock have begun, and the last one that has ended.
    readings: AtomicU64,
    last_reading: Mutex<(u64, (Identity, Moment))>,
    reader: tokio::sync::Mutex<()>,
}

/// Identifies the data of a namespace since it last began anew.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Identity {
    /// When it began, in microseconds of the store's clock.
    pub(super) began: u64,
    is_trusted: bool,
}

impl Identity {
    pub(super) fn memory(self) -> MemoryId {
        self.began.to_string().into()
    }
}

impl Namespace {
    pub(super) fn new(store: impl RecordStore, id: StoreId, max_ttl: Duration) -> Self {
        Self {
            store: Box::new(store),
            id,
            max_ttl,
            known: Mutex::default(),
            readings: AtomicU64::new(0),
            last_reading: Mutex::default(),
            reader: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the identity and the clock. Callers share a reading that began after their calls.
    pub(super) async fn identity_and_time(&self) -> Result<(Identity, Moment), StoreError> {
        let begun_before = self.readings.load(Ordering::SeqCst);
        let turn = self.reader.lock().await;
        let (number, last) = *self.last_reading.lock();
        if number > begun_before {
            return Ok(last);
        }
        let number = self.readings.fetch_add(1, Ordering::SeqCst) + 1;
        let mut reading = std::pin::pin!(async {
            let reading = tokio::try_join!(self.identity(false), self.now())?;
            let mut last = self.last_reading.lock();
            if number > last.0 {
                *last = (number, reading);
            }
            Ok(reading)
        });
        if let Ok(reading) = tokio::time::timeout(READING_PATIENCE, &mut reading).await {
            return reading;
        }
        // One call on a dead connection must not hold up all other requests.
        drop(turn);
        reading.await
    }

    /// Reads the identity, and creates one if there is none.
    pub(super) async fn identity(&self, trust_empty: bool) -> Result<Identity, StoreError> {
        loop {
            if let Some(record) = self.load(IDENTITY_RECORD).await? {
                let identity = self.decode(&record.value)?;
                let is_new = *self.known.lock() != identity;
                if is_new && self.load(USED_RECORD).await?.is_none() {
                    self.swap(USED_RECORD, None, "true".into()).await?;
                }
                *self.known.lock() = identity;
                return Ok(identity);
            }
            let is_trusted = trust_empty && self.load(USED_RECORD).await?.is_none();
            let value = json!({
                "format": FORMAT,
                "began": micros(self.now().await?.as_duration()),
                "trusted": is_trusted,
                "max_ttl": micros(self.max_ttl),
            });
            self.swap(IDENTITY_RECORD, None, value.to_string().into())
                .await?;
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Identity, StoreError> {
        let value: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let number = |field| {
            value[field]
                .as_u64()
                .ok_or_else(|| damaged(IDENTITY_RECORD))
        };
        if number("format")? != FORMAT {
            return Err(StoreError::rejected(
                "a newer version of Coordinator has written this store: upgrade this program",
            ));
        }
        // A shorter quarantine would not outlast the leases of the others (I4).
        let (theirs, ours) = (Duration::from_micros(number("max_ttl")?), self.max_ttl);
        if micros(theirs) != micros(ours) {
            return Err(StoreError::rejected(format!(
                "the store has a max_ttl of {theirs:?}, and this process {ours:?}: use {theirs:?}"
            )));
        }
        Ok(Identity {
            began: number("began")?,
            is_trusted: value["trusted"] == true,
        })
    }

    pub(super) fn context(&self, identity: Identity, now: Moment) -> RequestContext {
        let ends = Moment::since_origin(Duration::from_micros(identity.began)) + self.max_ttl;
        let quarantine = (!identity.is_trusted && now < ends).then(|| ends.since(now));
        RequestContext {
            now,
            max_ttl: self.max_ttl,
            quarantine,
        }
    }

    pub(super) async fn load(&self, name: &str) -> Result<Option<Record>, StoreError> {
        self.store.load(name).await.map_err(read_failed)
    }

    pub(super) async fn swap(
        &self,
        name: &str,
        expected: Option<u64>,
        value: Bytes,
    ) -> Result<bool, StoreError> {
        let swapped = self.store.swap(name, expected, value).await;
        swapped.map_err(swap_failed)
    }

    pub(super) async fn now(&self) -> Result<Moment, StoreError> {
        let now = self.store.now().await.map_err(read_failed)?;
        let since = now.duration_since(UNIX_EPOCH);
        since
            .map(Moment::since_origin)
            .map_err(|_| StoreError::unavailable("the store's clock is before 1970: set it"))
    }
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

/// Gives a request a deadline, so that a store that hangs does not hold up those behind it (T6).
pub(super) async fn in_time<T>(
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let late =
        |_| StoreError::indeterminate(format!("the store has not answered in {REQUEST_TIMEOUT:?}"));
    lenient_timeout(REQUEST_TIMEOUT, request)
        .await
        .map_err(late)?
}

pub(super) fn damaged(name: &str) -> StoreError {
    StoreError::rejected(format!(
        "`{name}`: {BadRecord}: delete the record `{IDENTITY_RECORD}`, and then this one"
    ))
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(u64::MAX)
}
