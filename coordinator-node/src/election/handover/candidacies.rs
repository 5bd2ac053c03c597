//! Tracks the elections in which this node is waiting to become the leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::Key;
use tokio::sync::Notify;

use super::message::Readiness;
use crate::members::Membership;

#[derive(Default)]
pub(crate) struct Candidacies {
    entries: Mutex<BTreeMap<Key, Entry>>,
}

struct Entry {
    campaigns: usize,
    membership: Option<Arc<Membership>>,
    nominated: Arc<Notify>,
}

/// Keeps this node listed as a candidate until it is dropped.
pub(crate) struct CandidacyGuard<'a> {
    candidacies: &'a Candidacies,
    key: &'a Key,
    /// Notified when leadership is about to be transferred to this node.
    pub(crate) nominated: Arc<Notify>,
}

impl Candidacies {
    /// Lists a campaign. Pass `membership` if losing it means that the campaign can't succeed.
    pub(crate) fn register<'a>(
        &'a self,
        key: &'a Key,
        membership: Option<Arc<Membership>>,
    ) -> CandidacyGuard<'a> {
        let mut entries = self.entries.lock();
        let entry = entries.entry(key.clone()).or_insert_with(|| Entry {
            campaigns: 0,
            membership,
            nominated: Arc::default(),
        });
        entry.campaigns += 1;
        CandidacyGuard { candidacies: self, key, nominated: entry.nominated.clone() }
    }

    /// Returns whether this node can take over. If so, this ends its cool-down, which could outlast
    /// the lease's reservation (P10).
    pub(crate) fn nominate(&self, key: &Key) -> Readiness {
        let entries = self.entries.lock();
        let Some(entry) = entries.get(key) else {
            return Readiness::NotCampaigning;
        };
        if entry.membership.as_ref().is_some_and(|membership| membership.trusted().is_none()) {
            return Readiness::Disconnected;
        }
        entry.nominated.notify_waiters();
        Readiness::Ready
    }
}

impl Drop for CandidacyGuard<'_> {
    fn drop(&mut self) {
        let mut entries = self.candidacies.entries.lock();
        match entries.get_mut(self.key) {
            Some(entry) if entry.campaigns > 1 => entry.campaigns -= 1,
            _ => {
                entries.remove(self.key);
            }
        }
    }
}
