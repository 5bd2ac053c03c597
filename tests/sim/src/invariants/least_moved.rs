use std::collections::BTreeMap;

use coordinator_node::core::{Document, Group, Keyspace, Layout, MemberId, Slot};

use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::{Phase, WorldState};

type Owners = BTreeMap<u16, MemberId>;

/// A membership change moves only as many shards as rebalancing requires.
///
/// Covers S8; H1, H2, H3, H7. Checked in a settled fleet, between two consecutive documents in
/// which every shard is owned: only departed members' shards and shards in excess of a quota may
/// move. Operator controls override the quotas.
#[derive(Debug, Default)]
pub struct LeastMoved {
    stable: BTreeMap<(Group, Keyspace), Owners>,
}

impl Invariant for LeastMoved {
    fn name(&self) -> &'static str {
        "LEAST-MOVED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Swapped(swap) = observation else {
            return Ok(());
        };
        let Some(after) = owners(&swap.next) else {
            return Ok(());
        };
        let place = (swap.group.clone(), swap.keyspace.clone());
        let before = self.stable.insert(place, after.clone());
        let Some(before) =
            before.filter(|_| state.phase == Phase::Settled && !state.has_controls())
        else {
            return Ok(());
        };
        let moved = before.iter().filter(|(shard, owner)| after.get(shard) != Some(owner)).count();
        let needed = needed(&before, &after);
        ensure(moved <= needed, || {
            format!("{moved} shards of {} moved, but only {needed} had to", swap.keyspace)
        })
    }
}

/// Returns the owner of each shard, if the layout is fixed and every shard is owned.
fn owners(document: &Document) -> Option<Owners> {
    if document.layout == Layout::Dense {
        return None;
    }
    let owner = |slot: &Slot| match slot {
        Slot::Owned { member, .. } => document.member(*member).map(|(id, _)| id.clone()),
        Slot::Free { .. } | Slot::Revoking { .. } => None,
    };
    document
        .numbered()
        .filter(|(shard, _)| !document.is_item_set() || document.item(*shard).is_some())
        .map(|(shard, slot)| Some((shard.get(), owner(slot)?)))
        .collect()
}

fn counts(owners: &Owners) -> BTreeMap<&MemberId, usize> {
    let mut counts = BTreeMap::new();
    for owner in owners.values() {
        *counts.entry(owner).or_default() += 1;
    }
    counts
}

/// Returns how many shards must move because their owner left or is over its quota. The larger
/// quotas go to the members that already hold the most shards.
fn needed(before: &Owners, after: &Owners) -> usize {
    let (held, now) = (counts(before), counts(after));
    let (each, rest) = (after.len() / now.len().max(1), after.len() % now.len().max(1));
    let gone: usize =
        held.iter().filter(|(owner, _)| !now.contains_key(*owner)).map(|(_, held)| *held).sum();
    let mut staying: Vec<usize> =
        held.iter().filter(|(owner, _)| now.contains_key(*owner)).map(|(_, held)| *held).collect();
    staying.sort_unstable_by(|one, other| other.cmp(one));
    let quota = |place| each + usize::from(place < rest);
    let above = staying.iter().enumerate().map(|(place, held)| held.saturating_sub(quota(place)));
    gone + above.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::super::kit::{Stage, document, swapped};
    use super::*;

    fn settled() -> Stage {
        let mut stage = Stage::new(LeastMoved::default());
        let owners = [Some((0, 1)), Some((0, 1)), Some((1, 1)), Some((1, 1))];
        stage.ok(swapped(None, document(1, &owners), &[0, 1]));
        stage.ok(Observation::Settles);
        stage
    }

    #[test]
    fn an_unnecessary_move_is_a_violation() {
        let owners = [Some((2, 2)), Some((0, 1)), Some((1, 1)), Some((1, 1))];
        settled().ok(swapped(None, document(2, &owners), &[0, 1, 2]));
        let owners = [Some((1, 2)), Some((0, 1)), Some((0, 2)), Some((1, 1))];
        settled().bad(swapped(None, document(2, &owners), &[0, 1]));
    }

    #[test]
    fn all_shards_of_a_leaving_member_may_move() {
        let owners = [Some((0, 1)), Some((0, 1)), Some((0, 2)), Some((0, 2))];
        settled().ok(swapped(None, document(2, &owners), &[0]));
    }
}
