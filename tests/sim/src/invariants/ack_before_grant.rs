use coordinator_node::core::{Document, MemberLife, MemberState, ShardId, Slot};

use super::{Invariant, Verdict, ensure};
use crate::observation::{Observation, Swap};
use crate::state::{Hold, HoldKind, WorldState, item_name};

/// A shard is granted to another member only after its owner's work has stopped or its owner's
/// incarnation has ended.
///
/// Covers S1, S2, S3, S4, S11, G7; H8, M3. Checked at every swap that takes a shard from an owner:
/// either no work runs under the revoked grant, or the store considers that owner's incarnation
/// ended.
#[derive(Debug, Default)]
pub struct AckBeforeGrant;

impl Invariant for AckBeforeGrant {
    fn name(&self) -> &'static str {
        "ACK-BEFORE-GRANT"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Swapped(swap) = observation else {
            return Ok(());
        };
        let Some(previous) = &swap.previous else {
            return Ok(());
        };
        for (shard, slot) in previous.numbered() {
            let now = swap.next.slots.get(usize::from(shard.get()));
            let (Some(token), Some(member)) = (slot.token(), owner(previous, slot)) else {
                continue;
            };
            let keeps = now.and_then(Slot::token) == Some(token)
                && now.and_then(|slot| owner(&swap.next, slot)) == Some(member);
            if keeps || has_ended(swap, member) {
                continue;
            }
            let working = at_work(state, swap, shard, token.get());
            ensure(working.is_none(), || {
                let process = working.map(|hold| hold.process.to_string());
                format!(
                    "{}/{shard} was taken from {} #{token} while its work was still running \
                     in {}",
                    swap.keyspace,
                    member.0,
                    process.unwrap_or_default()
                )
            })?;
        }
        Ok(())
    }
}

fn owner<'a>(document: &'a Document, slot: &Slot) -> Option<&'a MemberLife> {
    document.member(slot.owner()?)
}

fn has_ended(swap: &Swap, member: &MemberLife) -> bool {
    let record = swap.members.get(&member.0, member.1);
    // A missing record does not prove that the incarnation has ended (G7).
    record.is_some_and(|record| !matches!(record.state, MemberState::Live { .. }))
}

/// Returns the hold whose work is still running under this grant, if any.
fn at_work<'a>(state: &'a WorldState, swap: &Swap, shard: ShardId, token: u64) -> Option<&'a Hold> {
    let keyspace = format!("{}/{}", swap.group, swap.keyspace);
    let fixed = format!("{keyspace}/{shard}");
    let item = swap.previous.as_ref().and_then(|it| it.item(shard));
    let item = item.map(|item| item_name(&swap.group, &swap.keyspace, item));
    let mut open = state.open_holds().map(|(_, hold)| hold);
    open.find(|hold| match hold.kind {
        HoldKind::Lease(_) | HoldKind::Vote => false,
        HoldKind::Shard { .. } => *hold.what == *fixed && hold.token == token,
        HoldKind::Item => item.as_ref() == Some(&hold.what) && hold.token == token,
        HoldKind::Part { cut, index, .. } => {
            *hold.what == *keyspace && index == shard.get() && cut == token
        }
    })
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, document, swapped};
    use super::*;

    fn taken(live: &[usize]) -> Observation {
        let before = document(5, &[Some((0, 5))]);
        swapped(Some(before), document(6, &[Some((1, 6))]), live)
    }

    #[test]
    fn a_grant_while_the_owner_is_working_is_a_violation() {
        let mut stage = Stage::new(AckBeforeGrant);
        let hold = stage.owner(0, 5);
        stage.ok(Observation::Begins(hold));
        stage.bad(taken(&[0, 1, 2]));
    }

    #[test]
    fn a_grant_after_the_work_or_incarnation_ends_is_allowed() {
        let mut stage = Stage::new(AckBeforeGrant);
        let hold = stage.owner(0, 5);
        stage.ok(Observation::Begins(hold));
        stage.ok(taken(&[1, 2]));
        stage.ok(Observation::Stops(hold));
        stage.ok(taken(&[0, 1, 2]));
    }
}
