//! Tracks the claims of this process that are waiting in a lease's queue (D5).

use std::collections::BTreeMap;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Claim, ClaimId, Instance, Key};
use tokio::sync::watch;

use crate::batcher::Request;

type Id = (ClaimId, Instance, Key);

/// Maps each waiting claim to the request that refreshes its queue entry.
#[derive(Debug, Default)]
pub(crate) struct QueuedClaims(Mutex<BTreeMap<Id, watch::Sender<Request>>>);

impl QueuedClaims {
    /// Registers a claim until the returned guard is dropped.
    pub(crate) fn register(&self, claim: &Claim, refresh: Request) -> Registration<'_> {
        let id = id_of(claim);
        let refresh = watch::Sender::new(refresh);
        self.0.lock().insert(id.clone(), refresh);
        Registration { claims: self, id }
    }

    /// Returns a waiting claim's refresh request, in a channel that closes when the wait ends.
    pub(crate) fn get(&self, claim: &Claim) -> Option<watch::Receiver<Request>> {
        self.0.lock().get(&id_of(claim)).map(watch::Sender::subscribe)
    }
}

fn id_of(claim: &Claim) -> Id {
    (claim.id, claim.instance, claim.key.clone())
}

/// Unregisters a claim when dropped.
pub(crate) struct Registration<'a> {
    claims: &'a QueuedClaims,
    id: Id,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.claims.0.lock().remove(&self.id);
    }
}
