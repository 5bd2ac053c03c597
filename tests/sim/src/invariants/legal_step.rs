use std::collections::BTreeMap;

use coordinator_node::core::__private::Evidence;
use coordinator_node::core::{Group, Member, MemberLife, MemberState, Report, Snapshot};

use super::{Invariant, Verdict};
use crate::observation::{Observation, Swap};
use crate::state::WorldState;

/// Each stored assignment is a legal transition from the previous one. Ownership changes only after
/// the owner acks or its incarnation ends.
///
/// Covers S2, S4, S11; H9. Checked at every swap, against the store's current members. A planner
/// works from an earlier snapshot, so the check also treats incarnations that have since ended as
/// live, uses the last known state of deleted records, and counts acks that a failover has lost.
#[derive(Debug, Default)]
pub struct LegalStep {
    /// The number and report of the newest heartbeat that the store ever had from each incarnation.
    reports: BTreeMap<(Group, MemberLife), (u64, Report)>,
}

impl LegalStep {
    fn record(&mut self, group: &Group, member: &Member) {
        let key = (group.clone(), (member.id.clone(), member.incarnation));
        let newest = self.reports.entry(key).or_default();
        if member.beat > newest.0 {
            *newest = (member.beat, member.report.clone());
        }
    }

    /// Returns a member as the planner may have read it.
    fn as_read(&self, group: &Group, member: &Member) -> Member {
        let mut member = member.clone();
        member.state = MemberState::Live { expires_in: member.ttl, evicted: false };
        let key = (group.clone(), (member.id.clone(), member.incarnation));
        if let Some((_, report)) = self.reports.get(&key).filter(|(beat, _)| *beat > member.beat) {
            member.report.clone_from(report);
        }
        member
    }
}

impl Invariant for LegalStep {
    fn name(&self) -> &'static str {
        "LEGAL-STEP"
    }

    fn observe(&mut self, _: &WorldState, observation: &Observation) -> Verdict {
        if let Observation::Recorded(group, member, _) = observation {
            self.record(group, member);
        }
        let Observation::Swapped(swap) = observation else {
            return Ok(());
        };
        let Some(previous) = &swap.previous else {
            return Ok(());
        };
        let ended = ended(swap);
        let known = swap.members.members.iter().chain(&swap.erased);
        let snapshot = Snapshot {
            versions: swap.members.versions,
            members: known.map(|member| self.as_read(&swap.group, member)).collect(),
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use coordinator_memory::MemoryStore;
    use coordinator_node::core::{
        Document, Epoch, FencingToken, Instance, Join, Joined, KeyspaceReport, Slot,
        Swap as Request, Swapped,
    };

    use super::super::kit::{Stage, document, member, swapped};
    use super::*;
    use crate::bounds::Timing;
    use crate::observer::Observer;
    use crate::trace::Keep;

    #[test]
    fn reassigning_a_shard_without_revoking_it_is_a_violation() {
        let mut stage = Stage::new(LegalStep::default());
        let before = document(5, &[Some((0, 5))]);
        stage.ok(swapped(Some(before.clone()), before.clone(), &[0, 1]));
        stage.bad(swapped(Some(before), document(6, &[Some((1, 6))]), &[0, 1]));
    }

    #[test]
    fn an_ack_still_counts_after_a_failover_has_lost_it() {
        let mut stage = Stage::new(LegalStep::default());
        let since = Epoch::new(5);
        let mut revoking = document(5, &[None]);
        revoking.slots[0] = Slot::Revoking { member: 0, token: Epoch::new(4), since, next: None };
        let grant = || swapped(Some(revoking.clone()), document(6, &[Some((1, 6))]), &[0, 1]);
        stage.bad(grant());

        let mut owner = member(0, true);
        owner.beat += 1;
        let ack = KeyspaceReport { seen: since, draining: BTreeSet::new() };
        owner.report.insert("orders".into(), ack);
        stage.ok(Observation::Recorded("g".into(), owner.into(), false));
        stage.ok(grant());
    }

    /// G7: a record is deleted after the planner reads the members, so the planner grants a shard
    /// based on a stale snapshot.
    #[tokio::test(start_paused = true)]
    async fn a_grant_to_a_member_deleted_before_its_first_heartbeat_is_allowed() {
        let state = WorldState::new(Timing::default(), 1, BTreeSet::new());
        let observer = Observer::new(state, vec![Box::new(LegalStep::default())], Keep::Nothing);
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
