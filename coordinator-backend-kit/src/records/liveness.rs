//! Ends the leases and memberships of processes that the store knows to be dead (R6, R7).

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_core::rules::{GroupRecord, LeaseRecord, RequestContext};
use coordinator_core::{Holder, Incarnation, MemberId, Moment};

use super::namespace::Namespace;

#[derive(Clone)]
pub(super) struct Liveness {
    pub(super) namespace: Arc<Namespace>,
    pub(super) fast_takeover: bool,
    pub(super) fast_death: bool,
}

impl Liveness {
    /// Returns the proof to store with a new grant.
    pub(super) fn lease_proof(&self) -> Option<String> {
        if self.fast_takeover { self.namespace.store.liveness_proof() } else { None }
    }

    /// Returns the proof to store with a new incarnation.
    pub(super) fn member_proof(&self) -> Option<String> {
        if self.fast_death { self.namespace.store.liveness_proof() } else { None }
    }

    /// Returns the holder's proof, unless this process waits for leases to expire.
    pub(super) fn holder_proof(&self, lease: &LeaseRecord, now: Moment) -> Option<String> {
        if self.fast_takeover { lease.proof(now).map(str::to_owned) } else { None }
    }

    pub(super) fn is_holder_dead(&self, lease: &LeaseRecord, now: Moment) -> bool {
        self.holder_proof(lease, now).is_some_and(|proof| self.namespace.store.is_dead(&proof))
    }

    pub(super) fn live_holder(&self, lease: &LeaseRecord, now: Moment) -> Option<Holder> {
        let holder = lease.holder(now)?;
        if self.is_holder_dead(lease, now) { None } else { Some(holder) }
    }

    /// Removes another process's proof from a lease that this process now relies on too.
    pub(super) fn share_lease(&self, lease: &mut LeaseRecord, now: Moment) {
        if lease.proof(now) != self.lease_proof().as_deref() {
            lease.set_proof(None);
        }
    }

    /// Removes another process's proof from a membership that this process now relies on too.
    pub(super) fn share_membership(
        &self,
        members: &mut GroupRecord,
        id: &MemberId,
        incarnation: Incarnation,
    ) {
        if members.proof(id, incarnation) != self.member_proof().as_deref() {
            members.set_proof(id, incarnation, None);
        }
    }

    pub(super) fn end_dead_members(&self, members: &mut GroupRecord, context: RequestContext) {
        members.end_dead(|proof| self.namespace.store.is_dead(proof), context);
    }

    /// Chooses the member process to watch. Processes form a ring in which each watches the next,
    /// so a group of n needs only n watches.
    pub(super) fn next_in_ring(
        &self,
        members: &GroupRecord,
        context: RequestContext,
    ) -> Option<String> {
        let proofs: BTreeSet<_> = members.proofs(context.now).collect();
        // A dead member stays live during a quarantine, so watching it would spin.
        if proofs.is_empty() || context.quarantine.is_some() {
            return None;
        }
        let own_proof = self.member_proof();
        let own_proof = own_proof.as_deref();
        proofs
            .iter()
            .find(|proof| Some(**proof) > own_proof)
            .or(proofs.first())
            .filter(|proof| Some(**proof) != own_proof)
            .map(|proof| (*proof).to_owned())
    }

    /// Runs `watch`, but returns early if the process that issued `proof` may have died.
    pub(super) async fn until_death<E>(
        &self,
        proof: Option<String>,
        watch: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let Some(proof) = proof else {
            return watch.await;
        };
        tokio::select! {
            biased;
            outcome = watch => outcome,
            () = self.namespace.store.wait_for_death(&proof) => Ok(()),
        }
    }
}
