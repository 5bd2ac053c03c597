//! The stored records, and what an operator can do to them.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::{Entry, Listing, RecordName, Revision};
use coordinator_core::Bytes;
use coordinator_core::rules::LEASE_RETENTION;
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::history::{History, Sighting};

/// A violation of the store contract.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A create overwrites an existing record.
    CreatesTwice,
    /// An update succeeds with any revision.
    AcceptsStaleWrites,
    /// A deletion succeeds with any revision.
    AcceptsStaleDeletes,
    /// An update creates a deleted record again.
    Resurrects,
    /// Each new record starts at revision 1.
    ReusesRevisions,
    /// Listings omit a folder.
    Hides(&'static str),
    /// Deletions always fail their comparison.
    DeniesDeletes,
}

/// Request counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Traffic {
    /// All requests that reached the server.
    pub requests: u64,
    /// Swaps and deletions, including those whose comparison failed.
    pub writes: u64,
    /// Swaps whose comparison failed.
    pub conflicts: u64,
    /// Watches opened.
    pub watches: u64,
    /// Listings of a folder.
    pub lists: u64,
    /// The records in those listings, and in the listings of watches.
    pub listed: usize,
}

/// A copy of the records. The default is empty.
#[derive(Debug, Clone, Default)]
pub struct Backup(BTreeMap<RecordName, Entry>);

/// One namespace. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Server(pub(super) Arc<Mutex<State>>);

impl Server {
    /// Makes the store violate its contract from now on.
    pub fn sabotage(&self, defect: Defect) {
        self.0.lock().defect = Some(defect);
    }

    /// Limits the size of values.
    pub fn limit_values(&self, bytes: usize) {
        self.0.lock().max_value_bytes = Some(bytes);
    }

    /// Leaves recently freed leases out of each process's first listing.
    pub fn omit_freed_leases(&self) {
        self.0.lock().omits_freed = true;
    }

    /// Makes the store refuse to create more records.
    pub fn freeze_count(&self) {
        let mut state = self.0.lock();
        state.max_records = Some(state.records.len());
    }

    /// Returns the request counts, and resets them.
    pub fn take_traffic(&self) -> Traffic {
        std::mem::take(&mut self.0.lock().traffic)
    }

    /// Returns how often the store identity has been replaced.
    pub fn quarantines(&self) -> u64 {
        self.history(|it| it.quarantines)
    }

    /// Returns the records whose names start with `prefix`.
    pub fn records(&self, prefix: &str) -> Listing {
        self.0.lock().list(|name| name.as_str().starts_with(prefix))
    }

    /// Changes or creates a record, as another program would.
    pub fn edit(&self, name: &RecordName, edit: impl FnOnce(&mut Entry)) {
        let mut state = self.0.lock();
        let value = state.records.get(name).map(|it| it.value.clone());
        let mut entry = Entry::new(state.next_revision(name), value.unwrap_or_default());
        edit(&mut entry);
        state.set(name, Some(entry));
    }

    /// Deletes a record, as an operator would.
    pub fn erase(&self, name: &RecordName) {
        let mut state = self.0.lock();
        state.history.on_loss(name);
        state.set(name, None);
    }

    /// Deletes every record.
    pub fn wipe(&self) {
        self.restore(&Backup::default());
    }

    /// Copies the records.
    pub fn backup(&self) -> Backup {
        Backup(self.0.lock().records.clone())
    }

    /// Restores a backup and deletes the identity, as the contract requires.
    pub fn restore(&self, backup: &Backup) {
        self.restore_with_identity(backup);
        self.erase(&RecordName::identity());
    }

    /// Restores a backup, including its revisions and its identity.
    pub fn restore_with_identity(&self, backup: &Backup) {
        let mut state = self.0.lock();
        let names: Vec<_> = state.history.last_write.keys().cloned().collect();
        for name in names {
            let (current, restored) = (state.records.get(&name).cloned(), backup.0.get(&name));
            // The token of a cleaned-up record is lost with the identity's high-water mark.
            if current.is_none() || current.as_ref() != restored {
                state.history.on_loss(&name);
            }
            if current.as_ref() != restored {
                state.set(&name, restored.cloned());
            }
        }
    }

    /// Ends every watch, like a server restart.
    pub fn end_watches(&self) {
        self.0.lock().watches.clear();
    }

    /// Prints every change from now on.
    pub(crate) fn trace(&self) {
        self.0.lock().traced_since = Some(Instant::now());
    }

    pub(crate) fn history<T>(&self, read: impl FnOnce(&History) -> T) -> T {
        read(&self.0.lock().history)
    }
}

/// A change, and when it happened.
pub(super) type Event = (RecordName, Option<Entry>, Instant);

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) records: BTreeMap<RecordName, Entry>,
    pub(super) watches: Vec<UnboundedSender<Event>>,
    pub(super) traffic: Traffic,
    pub(super) max_value_bytes: Option<usize>,
    pub(super) omits_freed: bool,
    /// The revision and time of each lease's last write without a holder.
    pub(super) freed: BTreeMap<RecordName, (Revision, Instant)>,
    max_records: Option<usize>,
    revision: u64,
    defect: Option<Defect>,
    history: History,
    traced_since: Option<Instant>,
}

impl State {
    pub(super) fn list(&self, includes: impl Fn(&RecordName) -> bool) -> Listing {
        let is_hidden = |name: &RecordName| matches!(self.defect, Some(Defect::Hides(it)) if it == name.folder());
        let records = self.records.iter().filter(|it| includes(it.0) && !is_hidden(it.0));
        records.map(|(name, entry)| (name.clone(), entry.clone())).collect()
    }

    pub(super) fn is_recently_freed(&self, name: &RecordName, entry: &Entry) -> bool {
        let freed = self.freed.get(name).filter(|it| it.0 == entry.revision);
        freed.is_some_and(|it| it.1.elapsed() < LEASE_RETENTION)
    }

    pub(super) fn is_full(&self) -> bool {
        self.max_records.is_some_and(|it| self.records.len() >= it)
    }

    pub(super) fn swap(
        &mut self,
        name: &RecordName,
        expected: Option<&Revision>,
        value: Bytes,
        seen: Sighting,
    ) -> Option<Revision> {
        self.traffic.writes += 1;
        let current = self.records.get(name).map(|it| &it.revision);
        let is_accepted = match (self.defect, current, expected) {
            (Some(Defect::CreatesTwice), Some(_), None)
            | (Some(Defect::AcceptsStaleWrites), Some(_), Some(_))
            | (Some(Defect::Resurrects), None, Some(_)) => true,
            _ => current == expected,
        };
        if !is_accepted {
            self.traffic.conflicts += 1;
            return None;
        }
        let revision = self.next_revision(name);
        self.history.on_write(name, &value, number(&revision), seen);
        self.set(name, Some(Entry::new(revision.clone(), value)));
        Some(revision)
    }

    pub(super) fn delete(
        &mut self,
        name: &RecordName,
        expected: &Revision,
        connected: Option<Instant>,
    ) -> bool {
        self.traffic.writes += 1;
        let is_lax = self.defect == Some(Defect::AcceptsStaleDeletes);
        let current = self.records.get(name);
        let is_accepted = current.is_some_and(|it| is_lax || it.revision == *expected)
            && self.defect != Some(Defect::DeniesDeletes);
        if is_accepted {
            self.history.on_delete(name, connected);
            self.set(name, None);
        }
        is_accepted
    }

    fn next_revision(&mut self, name: &RecordName) -> Revision {
        if self.defect == Some(Defect::ReusesRevisions) {
            self.revision = self.records.get(name).map_or(0, |it| number(&it.revision));
        }
        self.revision += 1;
        Revision(Bytes::copy_from_slice(&self.revision.to_be_bytes()))
    }

    fn set(&mut self, name: &RecordName, entry: Option<Entry>) {
        if let Some(start) = self.traced_since {
            let value = entry.as_ref().map_or(&b"deleted"[..], |it| &it.value);
            let text = value.escape_ascii().to_string().replace("\\\"", "");
            println!("{:9.3}   {name} {text}", start.elapsed().as_secs_f64());
        }
        if name.is_watched() {
            let event = (name.clone(), entry.clone(), Instant::now());
            self.watches.retain(|it| it.send(event.clone()).is_ok());
        }
        match entry {
            Some(entry) => self.records.insert(name.clone(), entry),
            None => self.records.remove(name),
        };
    }
}

pub(super) fn number(revision: &Revision) -> u64 {
    revision.0[..].try_into().map_or(0, u64::from_be_bytes)
}
