use coordinator_node::core::{Evidence, MemberLife, Member, MemberState, Snapshot};

use super::{Invariant, Verdict};
use crate::state::WorldState;
use crate::observation::{Observation, Swap};

/// Each stored assignment follows from the previous one by the table of legal steps: ownership
/// passes only after an ack or the end of the owner's incarnation.
///
/// S2, S4, S11; H9. Checked at every swap, against the store's members at that moment. A planner
/// grants to the members that were live when it read them. So a member that has ended since also
/// counts as live here, and one whose record was deleted counts with its last known state.
#[derive(Debug, Default)]
pub struct LegalStep;

impl Invariant for LegalStep {
    fn name(&self) -> &'static str {
        "LEGAL-STEP"
    }

    fn see(&mut self, _: &WorldState, seen: &Observation) -> Verdict {
        let Observation::Swapped(swap) = seen else {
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
        let evidence = Evidence {
            keyspace: &swap.keyspace,
            snapshot: &snapshot,
            ended: &ended,
        };
        let followed = swap.next.follows(previous, &evidence);
        followed.map_err(|step| {
            let (from, to) = (previous.epoch, swap.next.epoch);
            format!("{}, epoch {from} to {to}: {step}", swap.keyspace)
        })
    }
}

/// The incarnations that have ended, or that the swap counts as ended.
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
    member.state = MemberState::Live {
        expires_in: member.ttl,
        evicted: false,
    };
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
    use crate::trace::Keep;
    use crate::observer::Observer;

    #[test]
    fn a_shard_that_passes_from_one_to_the_other_directly_is_a_violation() {
        let mut stage = Stage::new(LegalStep);
        let before = document(5, &[Some((0, 5))]);
        stage.ok(swapped(Some(before.clone()), before.clone(), &[0, 1]));
        stage.bad(swapped(Some(before), document(6, &[Some((1, 6))]), &[0, 1]));
    }

    /// G7: a planner reads the members, a record is deleted, and the planner grants by what it read.
    #[tokio::test(start_paused = true)]
    async fn a_grant_to_a_member_whose_record_was_deleted_before_its_first_heartbeat_is_none() {
        let state = WorldState::new(Timing::default(), 1, BTreeSet::new());
        let observer = Observer::new(state, vec![Box::new(LegalStep)], Keep::Nothing);
        let store_observer = observer.clone();
        let store = MemoryStore::builder()
            .observer(move |observed| store_observer.observe(observed))
            .build();
        let backend = store.connect("m0");
        let instance = Instance::from_bytes([1; 16]);
        let join = Join::new("g".into(), "m0".into(), instance, Duration::from_secs(10));
        let members = backend.members.expect("it has members");
        let Ok(Joined::Member { incarnation, .. }) = members.join(&join).await else {
            panic!("nobody else has the name");
        };
        assert_eq!(store.erase_member("g", "m0"), 1);

        let assignments = backend.assignments.expect("it has assignments");
        let swap = async |mut next: Document, expected| {
            next.members[0].1 = incarnation;
            let document = next.encode().expect("it is small");
            let mut swap = Request::new("g".into(), "orders".into(), FencingToken::new(1), document);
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
