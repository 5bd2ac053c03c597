use coordinator_node::core::{Evidence, Member, MemberLife, MemberState, Snapshot};

use super::{Invariant, Verdict};
use crate::observation::{Observation, Swap};
use crate::state::WorldState;

/// Each stored assignment is a legal transition from the previous one. Ownership changes only after
/// the owner acks or its incarnation ends.
///
/// Covers S2, S4, S11; H9. Checked at every swap, against the store's current members. A planner
/// works from an earlier snapshot, so the check also treats incarnations that have since ended as
/// live, and uses the last known state of deleted records.
#[derive(Debug, Default)]
pub struct LegalStep;

impl Invariant for LegalStep {
    fn name(&self) -> &'static str {
        "LEGAL-STEP"
    }

    fn observe(&mut self, _: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Swapped(swap) = observation else {
            return Ok(());
        };
        let Some(previous) = &swap.previous else {
            return Ok(());
        };
        let ended = ended(swap);
        let known = swap.members.members.iter().map(alive);
        let snapshot = Snapshot {
            versions: swap.members.versions,
            members: known.chain(swap.erased.iter().map(alive)).collect(),
        };
        let evidence = Evidence { keyspace: &swap.keyspace, snapshot: &snapshot, ended: &ended };
        let followed = swap.next.follows(previous, &evidence);
        followed.map_err(|step| {
            let (from, to) = (previous.epoch, swap.next.epoch);
            format!("{}, epoch {from} to {to}: {step}", swap.keyspace)
        })
    }
}

/// Returns the incarnations that have already ended or that this swap marks as ended.
fn ended(swap: &Swap) -> Vec<MemberLife> {
    let gone = swap
        .members
        .members
        .iter()
        .filter(|member| matches!(member.state, MemberState::Ended { .. }));
    let gone = gone.map(|member| (member.id.clone(), member.incarnation));
    gone.chain(swap.ended.iter().cloned()).collect()
}

fn alive(member: &Member) -> Member {
    let mut member = member.clone();
    member.state = MemberState::Live { expires_in: member.ttl, evicted: false };
    member
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use coordinator_memory::MemoryStore;
    use coordinator_node::core::{
        Document, FencingToken, Instance, Join, Joined, Swap as Request, Swapped,
    };

    use super::super::kit::{Stage, document, swapped};
    use super::*;
    use crate::bounds::Timing;
    use crate::observer::Observer;
    use crate::trace::Keep;

    #[test]
    fn reassigning_a_shard_without_revoking_it_is_a_violation() {
        let mut stage = Stage::new(LegalStep);
        let before = document(5, &[Some((0, 5))]);
        stage.ok(swapped(Some(before.clone()), before.clone(), &[0, 1]));
        stage.bad(swapped(Some(before), document(6, &[Some((1, 6))]), &[0, 1]));
    }

    /// G7: a record is deleted after the planner reads the members, so the planner grants a shard
    /// based on a stale snapshot.
    #[tokio::test(start_paused = true)]
    async fn a_grant_to_a_member_deleted_before_its_first_heartbeat_is_allowed() {
        let state = WorldState::new(Timing::default(), 1, BTreeSet::new());
        let observer = Observer::new(state, vec![Box::new(LegalStep)], Keep::Nothing);
        let store_observer = observer.clone();
        let store = MemoryStore::builder()
            .observer(move |observed| store_observer.observe_store(observed))
            .build();
        let backend = store.connect("m0");
        let instance = Instance::from_bytes([1; 16]);
        let join = Join::new("g".into(), "m0".into(), instance, Duration::from_secs(10));
        let members = backend.members.expect("the backend should support membership");
        let Ok(Joined::Member { incarnation, .. }) = members.join(&join).await else {
            panic!("joining with an unused name should succeed");
        };
        assert_eq!(store.erase_member("g", "m0"), 1);

        let assignments = backend.assignments.expect("the backend should support assignments");
        let swap = async |mut next: Document, expected| {
            next.members[0].1 = incarnation;
            let document = next.encode().expect("the document should encode");
            let mut swap =
                Request::new("g".into(), "orders".into(), FencingToken::new(1), document);
            swap.expected = expected;
            match assignments.swap(&swap).await {
                Ok(Swapped::Stored(epoch)) => epoch,
                other => panic!("not stored: {other:?}"),
            }
        };
        let free = swap(document(0, &[None]), None).await;
        swap(document(0, &[Some((0, 0))]), Some(free)).await;
        assert_eq!(observer.finish().violation, None);
    }
}
