//! This node's active claims, by key. Each entry is removed when its driver exits.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::{ClaimId, Key};
use tokio_util::sync::CancellationToken;

type Entries = BTreeMap<(Key, ClaimId), Entry>;

/// Distinguishes this node's claims on a key from those of other nodes.
#[derive(Default)]
pub(crate) struct LocalClaims(Arc<Mutex<Entries>>);

struct Entry {
    withdrawn: CancellationToken,
    work_stopped: CancellationToken,
    granted: bool,
    lost: bool,
    ended: CancellationToken,
}

impl Entry {
    fn is_abandoned(&self) -> bool {
        self.withdrawn.is_cancelled() || self.work_stopped.is_cancelled()
    }
}

impl LocalClaims {
    /// Registers a claim. `withdrawn` is canceled when the caller stops waiting, and `work_stopped`
    /// is canceled when the guard is dropped.
    pub(crate) fn register(
        &self,
        id: (Key, ClaimId),
        withdrawn: CancellationToken,
        work_stopped: CancellationToken,
    ) -> LocalClaim {
        let entry = Entry {
            withdrawn,
            work_stopped,
            granted: false,
            lost: false,
            ended: CancellationToken::new(),
        };
        self.0.lock().insert(id.clone(), entry);
        LocalClaim { entries: self.0.clone(), id }
    }

    /// Returns `true` if a guard on this node holds the key.
    pub(crate) fn is_held(&self, key: &Key) -> bool {
        claims_on(&self.0.lock(), key).any(|entry| entry.granted && !entry.is_abandoned())
    }

    /// Returns `true` if this node holds the key or is trying to acquire it, so that another claim
    /// would be refused.
    pub(crate) fn is_claimed(&self, key: &Key) -> bool {
        claims_on(&self.0.lock(), key).any(|entry| !entry.lost && !entry.is_abandoned())
    }

    /// Returns a token for each granted claim, which fires once its guard is dropped.
    pub(crate) fn guards(&self) -> Vec<CancellationToken> {
        self.0
            .lock()
            .values()
            .filter(|entry| entry.granted)
            .map(|entry| entry.work_stopped.clone())
            .collect()
    }

    /// Returns a token for each abandoned claim that may still hold the key in the store. Each
    /// token fires once its claim has been released.
    pub(crate) fn being_released(&self, key: &Key) -> Vec<CancellationToken> {
        let entries = self.0.lock();
        claims_on(&entries, key)
            .filter(|entry| entry.is_abandoned())
            .map(|entry| entry.ended.clone())
            .collect()
    }
}

fn claims_on<'a>(entries: &'a Entries, key: &Key) -> impl Iterator<Item = &'a Entry> + use<'a> {
    let ids = (key.clone(), ClaimId::new(0))..=(key.clone(), ClaimId::new(u64::MAX));
    entries.range(ids).map(|(_, entry)| entry)
}

/// Keeps a claim registered until it is dropped.
pub(crate) struct LocalClaim {
    entries: Arc<Mutex<Entries>>,
    id: (Key, ClaimId),
}

impl LocalClaim {
    pub(crate) fn granted(&self) {
        if let Some(entry) = self.entries.lock().get_mut(&self.id) {
            entry.granted = true;
        }
    }

    pub(crate) fn lost(&self) {
        if let Some(entry) = self.entries.lock().get_mut(&self.id) {
            entry.lost = true;
        }
    }
}

impl Drop for LocalClaim {
    fn drop(&mut self) {
        let entry = self.entries.lock().remove(&self.id);
        if let Some(entry) = entry {
            entry.ended.cancel();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_held_then_being_released_then_forgotten() {
        let (claims, key) = (LocalClaims::default(), Key::new("k"));
        let work_stopped = CancellationToken::new();
        let id = (key.clone(), ClaimId::new(1));
        let claim = claims.register(id, CancellationToken::new(), work_stopped.clone());
        assert!(!claims.is_held(&key));
        claim.granted();
        assert!(claims.is_held(&key) && !claims.is_held(&Key::new("j")));
        assert!(claims.being_released(&key).is_empty());
        work_stopped.cancel();
        let released = claims.being_released(&key).remove(0);
        drop(claim);
        assert!(released.is_cancelled());
        assert!(claims.0.lock().is_empty());
    }
}
