//! Leases that one guard holds together. They are lost, paused and drained as one (Q7).

use std::sync::{Arc, OnceLock, Weak};

use coordinator_core::{Key, Lost, LostCause, Moment};

use super::{HeldLease, LeaseState};

pub(super) struct LeaseSet {
    leases: Vec<Weak<LeaseState>>,
    /// The loss that ended the set.
    lost: OnceLock<Lost>,
}

impl LeaseSet {
    /// Returns the earliest trust deadline, or an error if any lease is lost.
    pub(super) fn trusted_until(&self, state: &LeaseState) -> Result<Moment, Lost> {
        let earliest = state.own_trusted_until().and_then(|own| {
            self.leases.iter().try_fold(own, |until, lease| {
                // The guard keeps every state alive, so a missing one means it was dropped.
                let lease = lease.upgrade().ok_or_else(|| state.lost_by(LostCause::Released))?;
                Ok(until.min(lease.own_trusted_until()?))
            })
        });
        earliest.map_err(|lost| self.end(lost))
    }

    /// Ends every lease, and returns the first recorded loss.
    pub(super) fn end(&self, lost: Lost) -> Lost {
        let first = self.lost.get_or_init(|| lost);
        for lease in self.leases.iter().filter_map(Weak::upgrade) {
            lease.end_own_trust(first.cause);
        }
        first.clone()
    }
}

impl LeaseState {
    /// Returns the leases in this lease's set, including itself, or nothing if it has no set.
    pub(super) fn linked(&self) -> impl Iterator<Item = Arc<Self>> {
        let leases = self.set.get().map_or(&[][..], |set| &set.leases);
        leases.iter().filter_map(Weak::upgrade)
    }
}

impl HeldLease {
    /// Combines this lease, which counts as the running work, with the `parts` acquired before it.
    /// The result has the first part's key and token.
    pub(crate) fn join(mut self, mut parts: Vec<Self>) -> Self {
        let Some(first) = parts.first_mut() else {
            return self;
        };
        std::mem::swap(&mut self, first);
        self.parts = Some(Arc::new(parts));
        let set = Arc::new(LeaseSet {
            leases: self.each().map(|lease| Arc::downgrade(&lease.state)).collect(),
            lost: OnceLock::new(),
        });
        for lease in self.each() {
            lease.state.set.get_or_init(|| set.clone());
        }
        // A lease granted during shutdown starts draining before it is linked.
        if self.each().any(|lease| lease.state.is_draining()) {
            self.state.drain();
        }
        self
    }

    /// Returns this lease and any that were joined to it.
    pub(crate) fn each(&self) -> impl Iterator<Item = &Self> {
        let parts = self.parts.as_deref().map_or(&[][..], Vec::as_slice);
        std::iter::once(self).chain(parts)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.state.lease.key
    }
}
