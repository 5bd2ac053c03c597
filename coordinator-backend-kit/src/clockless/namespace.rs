//! Sends requests to the store, and records the responses in the mirror.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, Bytes, Moment, StoreId};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::Notify;

use super::full::StoreFull;
use super::mirror::{FIRST_SLOT, Mirror, Ticket};
use super::name::{Kind, RecordName};
use super::record::Record;
use super::store::{ClocklessStore, Entry, LeaseHolder, Listing, Revision, Write};
use super::time::Clocks;
use crate::lenient_timeout::lenient_timeout;
use crate::mutex::Mutex;
use crate::store_error::StoreError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The mirror doesn't serve reads if the watch is further behind than this.
const MAX_LAG: Duration = Duration::from_millis(500);

pub(super) type StoreResult<T> = Result<T, StoreError>;

pub(super) struct Namespace {
    pub(super) store: Box<dyn ClocklessStore>,
    pub(super) id: StoreId,
    pub(super) is_read_only: bool,
    pub(super) clocks: Clocks,
    pub(super) mirror: Mutex<Mirror>,
    pub(super) random: Mutex<StdRng>,
    /// Notified when a write finds the store full.
    pub(super) full: Notify,
}

/// The records that need another look after a listing is merged.
struct Unresolved {
    /// Records that raced with another update.
    ambiguous: Vec<RecordName>,
    /// Known records that weren't listed.
    unlisted: Vec<RecordName>,
}

impl Namespace {
    /// Wraps an entry that has just arrived.
    pub(super) fn receive(&self, entry: Entry) -> Record {
        let record = Record::new(entry, self.clocks.steady());
        self.clocks.advance_to(record.header.written_at);
        record
    }

    pub(super) fn cached(&self, name: &RecordName) -> Option<Arc<Record>> {
        self.mirror.lock().get(name)
    }

    pub(super) fn is_mirror_current(&self) -> bool {
        self.mirror.lock().lag(self.clocks.steady()) < MAX_LAG
    }

    /// Sleeps between rounds of background work. There is no such work while the mirror is empty.
    pub(super) async fn idle(&self, interval: Duration) {
        let signal = self.mirror.lock().signal(FIRST_SLOT);
        let filled = signal.notified();
        if self.mirror.lock().is_empty() {
            filled.await;
        }
        tokio::time::sleep(interval).await;
    }

    /// Returns a state that the record had at some point during the call.
    pub(super) async fn load(&self, name: &RecordName) -> StoreResult<Option<Arc<Record>>> {
        loop {
            let ticket = self.mirror.lock().ticket();
            let found = read(self.store.load(name)).await?.map(|entry| self.receive(entry));
            let mut mirror = self.mirror.lock();
            if mirror.on_response(name, found, ticket, self.clocks.now()) {
                return Ok(mirror.get(name));
            }
        }
    }

    /// Brings a folder of the mirror up to date, and returns its records.
    pub(super) async fn list(&self, folder: &str) -> StoreResult<Vec<(RecordName, Arc<Record>)>> {
        let ticket = self.mirror.lock().ticket();
        let listing = read(self.store.list(folder)).await?;
        self.refresh(listing, ticket, Scope::Folder(folder)).await?;
        Ok(self.mirror.lock().records(folder))
    }

    /// Records a listing that was requested at `ticket`.
    pub(super) async fn refresh(
        &self,
        listing: Listing,
        ticket: Ticket,
        scope: Scope<'_>,
    ) -> StoreResult<()> {
        let Unresolved { ambiguous, unlisted } = self.merge(listing, ticket, scope);
        for name in unlisted {
            // A listing may depend on an index that an operator can edit, so a load confirms the first loss.
            let now = self.clocks.now();
            if self.mirror.lock().would_miss(&name, now.steady) {
                self.load(&name).await?;
                continue;
            }
            let has_raced = !self.mirror.lock().on_response(&name, None, ticket, now);
            if has_raced {
                self.load(&name).await?;
            }
        }
        // An open watch corrects the mirror, but a new one doesn't repeat what its listing showed.
        if matches!(scope, Scope::Watch) {
            for name in ambiguous {
                self.load(&name).await?;
            }
        }
        Ok(())
    }

    /// Merges a listing into the mirror, and returns the records whose state it leaves open.
    fn merge(&self, listing: Listing, ticket: Ticket, scope: Scope<'_>) -> Unresolved {
        let mut mirror = self.mirror.lock();
        let now = self.clocks.now();
        let mut unlisted: BTreeSet<_> = mirror
            .records(scope.prefix())
            .into_iter()
            .map(|(name, _)| name)
            .filter(|name| scope.includes(name))
            .collect();
        let mut ambiguous = Vec::new();
        for (name, entry) in listing.into_iter().filter(|(name, _)| scope.includes(name)) {
            let mut record = self.receive(entry);
            record.predates_process = matches!(scope, Scope::FirstWatch);
            unlisted.remove(&name);
            if !mirror.on_response(&name, Some(record), ticket, now) {
                ambiguous.push(name);
            }
        }
        let (raced, unlisted): (Vec<_>, _) =
            unlisted.into_iter().partition(|name| mirror.has_changed(name, ticket));
        Unresolved { ambiguous: [ambiguous, raced].concat(), unlisted }
    }

    /// Replaces `expected` with a value that was computed at `decided_at`. Returns `false` on a conflict.
    pub(super) async fn swap(
        &self,
        name: &RecordName,
        expected: Option<&Record>,
        Write { value, holder }: Write,
        decided_at: Moment,
    ) -> StoreResult<bool> {
        let ticket = self.mirror.lock().ticket();
        let expected = expected.map(|record| &record.entry.revision);
        let Some(revision) = self.write(name, expected, value.clone(), holder).await? else {
            return Ok(false);
        };
        let now = self.clocks.steady();
        let mut record = Record::new(Entry::new(revision, value), now);
        record.value_seen = decided_at;
        self.mirror.lock().on_response(name, Some(record), ticket, self.clocks.now());
        Ok(true)
    }

    /// Swaps a record without updating the mirror.
    pub(super) async fn write(
        &self,
        name: &RecordName,
        expected: Option<&Revision>,
        value: Bytes,
        holder: Option<LeaseHolder>,
    ) -> StoreResult<Option<Revision>> {
        self.check_writable()?;
        let swap = self.store.swap(name, expected, Write { value, holder });
        with_timeout(swap).await.map_err(StoreError::from_write).inspect_err(|error| {
            if error.cause_as::<StoreFull>().is_some() {
                self.full.notify_one();
            }
        })
    }

    pub(super) async fn delete(&self, name: &RecordName, expected: &Revision) -> StoreResult<bool> {
        self.check_writable()?;
        with_timeout(self.store.delete(name, expected)).await.map_err(StoreError::from_write)
    }

    fn check_writable(&self) -> StoreResult<()> {
        if self.is_read_only {
            return Err(StoreError::rejected("this connection is read-only"));
        }
        Ok(())
    }

    /// Returns a random number that JSON represents exactly. It is never zero.
    pub(super) fn random_id(&self) -> u64 {
        self.random.lock().random_range(1..1 << 53)
    }

    pub(super) fn jitter(&self, limit: Duration) -> Duration {
        self.random.lock().random_range(Duration::ZERO..=limit)
    }
}

/// The records that a listing covers.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    Folder(&'a str),
    FirstWatch,
    Watch,
}

impl Scope<'_> {
    fn prefix(&self) -> &str {
        match self {
            Self::Folder(folder) => folder,
            Self::FirstWatch | Self::Watch => "",
        }
    }

    pub(super) fn includes(self, name: &RecordName) -> bool {
        match self {
            Self::Folder(folder) => name.folder() == folder,
            Self::FirstWatch | Self::Watch => {
                name.is_watched() && name.kind() != Some(Kind::Identity)
            }
        }
    }
}

pub(super) async fn read<T>(call: impl Future<Output = Result<T, BoxError>>) -> StoreResult<T> {
    with_timeout(call).await.map_err(StoreError::from_read)
}

async fn with_timeout<T>(call: impl Future<Output = Result<T, BoxError>>) -> Result<T, BoxError> {
    lenient_timeout(REQUEST_TIMEOUT, call)
        .await
        .map_err(|_| format!("the store did not respond within {REQUEST_TIMEOUT:?}"))?
}
