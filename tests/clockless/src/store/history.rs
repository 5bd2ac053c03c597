//! What the store has lost, and who knew. This decides which documented exceptions apply.

use std::collections::BTreeMap;

use coordinator_backend_kit::clockless::RecordName;
use coordinator_core::rules::LEASE_RETENTION;
use serde_json::Value;
use tokio::time::Instant;

/// The first write to a lost record, if its sender had never seen the lost state.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlindWrite {
    pub(crate) at: Instant,
    /// Whether the identity was deleted or replaced between the loss and the write.
    pub(crate) was_quarantined: bool,
}

/// What a process has received of a record.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sighting {
    /// The highest revision.
    pub(super) revision: u64,
    /// The revision of the identity that the process had loaded by then.
    pub(super) identity: u64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The revision and time of each record's last write, even if the record is gone.
    pub(crate) last_write: BTreeMap<RecordName, (u64, Instant)>,
    pub(crate) last_loss: BTreeMap<RecordName, Instant>,
    pub(crate) blind_writes: Vec<(RecordName, BlindWrite)>,
    /// How often the identity was replaced.
    pub(crate) quarantines: u64,
    /// How many lease and member records were deleted by janitors.
    pub(crate) cleanups: u64,
    /// Whether a janitor deleted a record early that was written before its process connected.
    pub(crate) has_early_cleanup: bool,
    /// The lost records that haven't been written since, and whether a quarantine followed.
    missing: BTreeMap<RecordName, bool>,
    identity: Option<Value>,
    /// The revision that created the current identity.
    identity_since: u64,
}

impl History {
    pub(super) fn on_write(
        &mut self,
        name: &RecordName,
        value: &[u8],
        revision: u64,
        seen: Sighting,
    ) {
        let at = Instant::now();
        let previous = self.last_write.insert(name.clone(), (revision, at));
        let is_outdated =
            name.as_str().starts_with("assignment.") && seen.identity < self.identity_since;
        if let Some(was_quarantined) = self.missing.remove(name)
            && previous
                .is_some_and(|(lost, _)| seen.revision < lost || (is_outdated && !was_quarantined))
        {
            self.blind_writes.push((name.clone(), BlindWrite { at, was_quarantined }));
        }
        if *name == RecordName::identity() {
            let header = serde_json::Deserializer::from_slice(value).into_iter::<Value>().next();
            let identity = header.and_then(|it| it.ok()?.get("lineage").cloned());
            if self.identity.is_some() && self.identity != identity {
                self.quarantines += 1;
                self.identity_since = revision;
                self.on_identity_change();
            }
            self.identity = identity;
        }
    }

    pub(super) fn on_delete(&mut self, name: &RecordName, connected: Option<Instant>) {
        if name.folder() != "probe." {
            self.cleanups += 1;
            let written = self.last_write.get(name).map(|it| it.1);
            self.has_early_cleanup |=
                written <= connected && written.is_some_and(|at| at.elapsed() < LEASE_RETENTION);
        }
    }

    pub(super) fn on_loss(&mut self, name: &RecordName) {
        self.last_loss.insert(name.clone(), Instant::now());
        self.missing.insert(name.clone(), false);
        if *name == RecordName::identity() {
            self.on_identity_change();
        }
    }

    fn on_identity_change(&mut self) {
        self.missing.values_mut().for_each(|it| *it = true);
    }
}
