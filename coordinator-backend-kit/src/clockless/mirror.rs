//! This process's copy of the store, fed by the watch and by its own requests.
//!
//! The mirror may be stale, so every write that is based on it is a compare-and-swap. Its job is to
//! remember when each state was first seen (Y1), and to notice rollbacks (Y3).

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Moment, Version, Versions};
use tokio::sync::Notify;

use super::name::{Kind, RecordName};
use super::record::Record;
use super::time::Now;

/// How long a slot without a watched record is kept. This exceeds the duration of any request.
const SLOT_RETENTION: Duration = Duration::from_mins(1);
/// The minimum time between a record's expiry and its cleanup.
pub(super) const CLEANUP_DELAY: Duration = Duration::from_mins(1);

/// The topic that is signaled when the mirror stops being empty.
pub(super) const FIRST_SLOT: &str = "";

/// Marks the start of a request, so that its response can be ordered against other updates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket(u64);

#[derive(Default)]
struct Slot {
    record: Option<Arc<Record>>,
    updated: Ticket,
    updated_at: Moment,
    /// Whether the watch has caught up with the record, so that an older event can't just be late.
    is_delivered: bool,
    /// The store identity when the slot was last updated.
    identity: u64,
}

#[derive(Default)]
pub(super) struct Mirror {
    slots: BTreeMap<RecordName, Slot>,
    ticket: Ticket,
    /// The versions of each group, by folder.
    versions: BTreeMap<String, Versions>,
    /// Wakes the tasks that wait for a record or a group's folder.
    signals: BTreeMap<String, Arc<Notify>>,
    /// A state that a request has seen, but the watch hasn't delivered yet.
    undelivered: Option<(RecordName, Arc<Record>)>,
    is_watching: bool,
    /// When the first listing was read, if it may have left out free leases and there hasn't been a
    /// complete one since (Y9).
    pub(super) partial_since: Option<Moment>,
    /// The most recently read store identity.
    pub(super) identity: u64,
    /// The identities that must be replaced, and the record that revealed each one's data loss.
    pub(super) losses: BTreeMap<u64, RecordName>,
    /// When the last lease that is known to be lost expires. This process grants nothing until then,
    /// in case it has attributed the loss to an identity whose quarantine is already over.
    pub(super) lost_until: Moment,
}

impl Mirror {
    pub(super) fn ticket(&self) -> Ticket {
        self.ticket
    }

    pub(super) fn has_changed(&self, name: &RecordName, since: Ticket) -> bool {
        self.slots.get(name).is_some_and(|slot| slot.updated > since)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn get(&self, name: &RecordName) -> Option<Arc<Record>> {
        self.slots.get(name)?.record.clone()
    }

    pub(super) fn records(&self, prefix: &str) -> Vec<(RecordName, Arc<Record>)> {
        self.slots
            .range(RecordName::from(prefix.to_owned())..)
            .take_while(|(name, _)| name.as_str().starts_with(prefix))
            .filter_map(|(name, slot)| Some((name.clone(), slot.record.clone()?)))
            .collect()
    }

    pub(super) fn versions(&self, folder: &str) -> Versions {
        self.versions.get(folder).copied().unwrap_or_default()
    }

    /// Returns the signal for a record's name or a group's folder.
    pub(super) fn signal(&mut self, topic: &str) -> Arc<Notify> {
        self.signals.entry(topic.to_owned()).or_default().clone()
    }

    pub(super) fn wake_all(&self) {
        for signal in self.signals.values() {
            signal.notify_waiters();
        }
    }

    pub(super) fn set_watching(&mut self, is_watching: bool) {
        self.is_watching = is_watching;
        self.undelivered = None;
        for slot in self.slots.values_mut() {
            slot.is_delivered = true;
        }
    }

    /// Returns how far the watch is known to be behind.
    pub(super) fn lag(&self, now: Moment) -> Duration {
        match &self.undelivered {
            _ if !self.is_watching => Duration::MAX,
            Some((_, record)) => now.since(record.revision_seen),
            None => Duration::ZERO,
        }
    }

    /// Returns whether a record's absence would reveal a loss that hasn't been noticed yet.
    pub(super) fn would_miss(&self, name: &RecordName, now: Moment) -> bool {
        self.slots
            .get(name)
            .filter(|slot| !self.losses.contains_key(&slot.identity))
            .and_then(|slot| slot.record.as_deref())
            .is_some_and(|cached| was_lost(name, cached, None, now))
    }

    /// Records the response to a request that began at `ticket`. Returns `false` if it raced with
    /// another update, and the mirror may now be older than the response.
    pub(super) fn on_response(
        &mut self,
        name: &RecordName,
        found: Option<Record>,
        ticket: Ticket,
        clocks: Now,
    ) -> bool {
        let now = clocks.steady;
        let slot = self.slots.get(name);
        let cached = slot.and_then(|slot| slot.record.as_deref());
        let order = match (&found, cached) {
            (Some(found), Some(cached)) => found.compare(cached),
            (None, None) => Some(Ordering::Equal),
            (Some(_), None) | (None, Some(_)) => None,
        };

        if let Some(slot) = slot {
            if slot.updated > ticket && order.is_none_or(Ordering::is_lt) {
                return order.is_some();
            }
            if let Some(lost) = cached.filter(|cached| was_lost(name, cached, found.as_ref(), now))
            {
                // The steady clock stops during a suspend, which may have outlasted a cleanup.
                let has_slept = Some(slot.updated_at) < clocks.resumed;
                let latest = if has_slept { now + Duration::MAX } else { now };
                if was_lost(name, lost, found.as_ref(), latest) {
                    // Blame only the identities under which the state is known to have existed.
                    // Otherwise, every record that a wipe deleted would restart the quarantine.
                    for identity in [slot.identity, lost.header.identity] {
                        self.losses.insert(identity, name.clone());
                    }
                }
                if name.kind() == Some(Kind::Lease) {
                    self.lost_until = self.lost_until.max(lost.value_seen + lost.header.held_for);
                }
            }
        }

        // The watch will never deliver a state that the first listing left out.
        let may_be_omitted = slot.is_none() && name.is_lease() && self.partial_since.is_some();
        let is_watched = name.is_watched() && !may_be_omitted;
        let has_changed = self.store(name, found, now);
        if has_changed && is_watched && self.undelivered.is_none() {
            self.undelivered = self.get(name).map(|record| (name.clone(), record));
        }
        true
    }

    /// Records an event from the watch. Returns `false` if the event suggests data loss. It may
    /// just be late, so the caller must load the record to find out.
    pub(super) fn on_event(&mut self, name: &RecordName, new: Option<Record>, now: Moment) -> bool {
        let is_before = |other: &Record| {
            new.as_ref().and_then(|new| new.compare(other)) == Some(Ordering::Less)
        };
        self.undelivered.take_if(|(awaited, record)| *awaited == *name && !is_before(record));
        match self.get(name) {
            Some(cached) if is_before(&cached) => {
                self.slots.get(name).is_some_and(|slot| !slot.is_delivered)
            }
            Some(cached) if was_lost(name, &cached, new.as_ref(), now) => false,
            Some(_) | None => {
                self.store(name, new, now);
                if let Some(slot) = self.slots.get_mut(name) {
                    slot.is_delivered = true;
                }
                true
            }
        }
    }

    /// Drops state that is no longer needed.
    pub(super) fn prune(&mut self, now: Moment) {
        self.signals.retain(|_, signal| Arc::strong_count(signal) > 1);
        self.slots.retain(|name, slot| {
            let has_watched_record = slot.record.is_some() && name.is_watched();
            has_watched_record || now.since(slot.updated_at) < SLOT_RETENTION
        });
    }

    /// Updates a slot, and returns whether the record changed.
    fn store(&mut self, name: &RecordName, mut new: Option<Record>, now: Moment) -> bool {
        if self.is_empty() {
            self.wake(FIRST_SLOT);
        }
        let slot = self.slots.entry(name.clone()).or_default();
        let old = slot.record.take();
        if let (Some(new), Some(old)) = (&mut new, &old) {
            new.carry_over_from(old);
        }
        let new = new.map(Arc::new);
        slot.record.clone_from(&new);
        slot.updated_at = now;
        slot.identity = self.identity;
        if new.as_ref().map(|record| &record.entry) == old.as_ref().map(|record| &record.entry) {
            return false;
        }

        self.ticket.0 += 1;
        slot.updated = self.ticket;
        slot.is_delivered = false;
        self.wake(name.as_str());
        if name.kind() == Some(Kind::Member) {
            self.update_versions(name.folder(), old.as_deref(), new.as_deref());
        }
        true
    }

    fn update_versions(&mut self, folder: &str, old: Option<&Record>, new: Option<&Record>) {
        let mut members_changed = true;
        let mut reports_changed = false;
        if let (Some(old), Some(new)) = (old, new)
            && new.compare(old) == Some(Ordering::Greater)
        {
            members_changed = old.header.versions.members != new.header.versions.members;
            reports_changed = old.header.versions.reports != new.header.versions.reports;
        }
        if !members_changed && !reports_changed {
            return;
        }

        let versions = self.versions.entry(folder.to_owned()).or_default();
        if members_changed {
            versions.members = Version::new(versions.members.get() + 1);
        }
        if reports_changed {
            versions.reports = Version::new(versions.reports.get() + 1);
        }
        self.wake(folder);
    }

    fn wake(&self, topic: &str) {
        if let Some(signal) = self.signals.get(topic) {
            signal.notify_waiters();
        }
    }
}

/// Returns whether only data loss can explain that the store had `cached` and later had `found`.
fn was_lost(name: &RecordName, cached: &Record, found: Option<&Record>, now: Moment) -> bool {
    // All records that other programs create share one lineage, and start without a value.
    let is_recreated =
        |found: &Record| found.entry.value.is_empty() && !cached.entry.value.is_empty();
    if let Some(found) = found
        && found.header.lineage == cached.header.lineage
        && !is_recreated(found)
    {
        return found.header.sequence <= cached.header.sequence
            && found.entry.value != cached.entry.value;
    }
    name.is_permanent() || cached.held_until().is_some_and(|until| now < until + CLEANUP_DELAY)
}
