use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator_node::core::{
    EndReason, Keyspace, Layout, MemberLife, Member, MemberId, MemberState, Slot,
};

use super::{Invariant, Verdict};
use crate::state::{WorldState, HostState};
use crate::observation::{Observation, Swap};

/// The longest penalty.
const LONGEST: Duration = Duration::from_mins(5);

/// A member that has expired repeatedly gets no new shards for a while, unless no other member is
/// available.
///
/// S7. Checked at every swap of a fixed layout: a member that is granted a new shard has no earlier
/// incarnation whose penalty still runs, by the store's record of when and how often it expired.
/// The exception is that no other member could take the shard.
#[derive(Debug, Default)]
pub struct FlappingRests {
    /// The number of active faults on each member, and when one last began or ended.
    active_faults: BTreeMap<usize, (u32, Duration)>,
    /// When the store's clock was set back, and by how much.
    set_back: Vec<(Duration, Duration)>,
}

/// For an incarnation that earned a penalty: the time since it ended, and the penalty.
fn penalty(member: &Member) -> Option<(Duration, Duration)> {
    let MemberState::Ended {
        ago,
        reason: EndReason::Expired,
        flaps,
    } = member.state
    else {
        return None;
    };
    let factor = 2_u32.checked_pow(flaps).unwrap_or(u32::MAX);
    let penalty = member.ttl.saturating_mul(factor).min(LONGEST);
    (flaps > 0).then_some((ago, penalty))
}

/// Whether the penalty may still have run when the plan was made. Allows for the time to read the
/// members, plan, and reach the store.
fn penalty_ran(member: &Member) -> bool {
    penalty(member).is_some_and(|(ago, penalty)| ago < penalty + member.ttl * 2)
}

/// The members that this swap grants a shard which they neither owned nor were designated for.
fn granted(swap: &Swap) -> BTreeSet<&MemberId> {
    let Some(previous) = &swap.previous else {
        return BTreeSet::new(); // Only the planner remembers the former owners.
    };
    let (mut granted, slots) = (BTreeSet::new(), previous.slots.iter().zip(&swap.next.slots));
    for (from, to) in slots {
        let Slot::Owned { member, token } = to else {
            continue;
        };
        let had = match from {
            Slot::Free { reserved } => *reserved,
            Slot::Owned { member, .. } => Some(*member),
            Slot::Revoking { next, .. } => *next,
        };
        let had = had.and_then(|member| previous.member(member));
        let gets = swap.next.member(*member);
        // A planner that grants to an earlier incarnation has not seen it end, so it knows of no
        // penalty.
        let present = |(id, generation): &MemberLife| swap.members.get(id, *generation).is_some_and(lives);
        if *token == swap.next.epoch
            && let Some((id, _)) = gets.filter(|(id, _)| had.is_none_or(|had| had.0 != *id))
            && gets.is_some_and(present)
        {
            granted.insert(id);
        }
    }
    granted
}

fn lives(member: &Member) -> bool {
    matches!(member.state, MemberState::Live { evicted: false, .. })
}

fn receives(member: &Member, keyspace: &Keyspace) -> bool {
    lives(member) && member.profile.keyspaces.contains(keyspace)
}

impl FlappingRests {
    /// Whether the penalty still runs by the planner's clock. That clock may run fast. It is also
    /// not set back with the store's clock, which then makes an expiry seem more recent than it is.
    fn penalty_runs(&self, state: &WorldState, member: &Member) -> bool {
        let Some((mut ago, penalty)) = penalty(member) else {
            return false;
        };
        for (at, span) in self.set_back.iter().rev() {
            if state.now <= *at + ago + *span {
                ago += *span;
            }
        }
        ago < penalty.mul_f64(0.99)
    }

    /// Whether another owner without a penalty could have taken the shard. That owner must have
    /// been live, serving and free of faults for so long that no planner can have overlooked it
    /// (S9).
    fn has_another(&self, state: &WorldState, swap: &Swap, flapping: &BTreeSet<&MemberId>) -> bool {
        let owners = swap.previous.iter().flat_map(|previous| {
            let owners = previous.slots.iter().filter_map(Slot::owner);
            owners.filter_map(|owner| previous.member(owner))
        });
        let mut others = owners.filter(|(id, incarnation)| {
            let record = swap.members.get(id, *incarnation);
            !flapping.contains(id)
                && record.is_some_and(|it| receives(it, &swap.keyspace))
                && self.is_well(state, id)
        });
        others.next().is_some()
    }

    fn is_well(&self, state: &WorldState, id: &MemberId) -> bool {
        let span = state.timing.ttl * 4;
        let named = |(_, facts): &(usize, &HostState)| facts.names.get(&facts.generation) == Some(id);
        let Some((host, facts)) = state.hosts.iter().enumerate().find(named) else {
            return false;
        };
        let (active_faults, last) = self.active_faults.get(&host).copied().unwrap_or_default();
        let since = last.max(facts.running_since);
        facts.alive && !facts.frozen && active_faults == 0 && state.now >= since + span
    }

    fn note_fault(&mut self, state: &WorldState, host: usize, more: bool) {
        let (active_faults, last) = self.active_faults.entry(host).or_default();
        *active_faults = if more { *active_faults + 1 } else { active_faults.saturating_sub(1) };
        *last = state.now;
    }

    fn swapped(&self, state: &WorldState, swap: &Swap) -> Verdict {
        if swap.next.layout == Layout::Dense {
            return Ok(()); // Every cut is new, and a member with a part keeps one.
        }
        // The planner could not know of an expiry that this same swap records.
        let known = |it: &&Member| !swap.ended.contains(&(it.id.clone(), it.incarnation));
        let those = |which: &dyn Fn(&Member) -> bool| -> BTreeSet<&MemberId> {
            let members = swap.members.members.iter();
            let such = members.filter(|member| which(member)).filter(known);
            such.map(|member| &member.id).collect()
        };
        let flapping = those(&|member| self.penalty_runs(state, member));
        let perhaps = those(&penalty_ran);
        let rewarded = granted(swap).into_iter().find(|id| flapping.contains(id));
        let Some(id) = rewarded.filter(|_| self.has_another(state, swap, &perhaps)) else {
            return Ok(());
        };
        let keyspace = &swap.keyspace;
        Err(format!("{id} has expired recently, but is given a shard of {keyspace}"))
    }
}

impl Invariant for FlappingRests {
    fn name(&self) -> &'static str {
        "FLAPPING-RESTS"
    }

    fn see(&mut self, state: &WorldState, seen: &Observation) -> Verdict {
        match seen {
            Observation::Fault(_, Some(host)) => self.note_fault(state, *host, true),
            Observation::Healed(_, Some(host)) => self.note_fault(state, *host, false),
            Observation::WallSet(millis @ ..0) => {
                let span = Duration::from_millis(millis.unsigned_abs());
                self.set_back.push((state.now, span));
            }
            Observation::Swapped(swap) => return self.swapped(state, swap),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{Incarnation, Instance, Profile};

    use super::super::kit::{Stage, document, swapped};
    use super::*;

    /// A swap that grants shard 0 to m0, whose earlier incarnation expired `expired_ago` seconds ago.
    fn grant(expired_ago: u64, others: &[usize]) -> Observation {
        let live: Vec<usize> = others.iter().copied().chain([0]).collect();
        let mut seen = swapped(Some(document(4, &[Some((1, 3))])), document(5, &[Some((0, 5))]), &live);
        if let Observation::Swapped(swap) = &mut seen {
            for member in &mut swap.members.members {
                member.profile = Profile::new();
                member.profile.keyspaces.insert("orders".into());
            }
            let ttl = Duration::from_secs(10);
            let (id, instance) = (MemberId::from("m0"), Instance::from_bytes([1; 16]));
            let mut former = Member::new(id, Incarnation::new(0), instance, ttl);
            former.state = MemberState::Ended {
                ago: Duration::from_secs(expired_ago),
                reason: EndReason::Expired,
                flaps: 1,
            };
            swap.members.members.push(former);
        }
        seen
    }

    #[test]
    fn a_grant_to_a_member_that_expired_lately_is_a_violation() {
        let mut stage = Stage::new(FlappingRests::default());
        stage.at(60).bad(grant(5, &[1, 2]));
        stage.ok(grant(25, &[1, 2]));
    }

    #[test]
    fn a_store_whose_clock_was_set_back_since_the_expiry_prolongs_no_penalty() {
        let mut stage = Stage::new(FlappingRests::default());
        stage.at(58).ok(Observation::WallSet(-2_000));
        stage.at(60).ok(grant(19, &[1, 2]));
        stage.bad(grant(17, &[1, 2]));
        stage.at(90).bad(grant(19, &[1, 2]));
    }

    #[test]
    fn where_there_is_nobody_else_it_is_none() {
        let mut stage = Stage::new(FlappingRests::default());
        stage.at(60).ok(grant(5, &[2]));
    }
}
