//! Compares the number of shards the planner moved with the minimum required.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_node::MemberId;
use coordinator_node::core::{Document, MemberIndex, Slot};

/// Tracks changes between consecutive assignments.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// The current or next owner of each shard.
    targets: Vec<Target>,
    moved: usize,
    minimum: usize,
}

/// The intended owner of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    /// The shard has never had an owner.
    New,
    /// The owner is gone and no successor has been chosen yet.
    Orphan,
    /// The shard is assigned to this member.
    Of(MemberId),
}

impl Moves {
    /// Compares a document with the previous one. LEAST-MOVED (S8) requires that a membership
    /// change moves only unowned shards and those over a member's quota.
    pub(crate) fn observe(&mut self, document: &Document) {
        if self.targets.len() != document.slots.len() {
            self.targets = vec![Target::New; document.slots.len()];
        }
        let name = |index: MemberIndex| document.member(index).map(|(id, _)| id.clone());
        let next: Vec<Target> = document
            .slots
            .iter()
            .zip(&self.targets)
            .map(|(slot, before)| {
                let owner = match *slot {
                    Slot::Free { reserved } => reserved.and_then(name),
                    Slot::Owned { member, .. } => name(member),
                    Slot::Revoking { next, .. } => next.and_then(name),
                };
                match (owner, before) {
                    (Some(id), _) => Target::Of(id),
                    (None, Target::New) => Target::New,
                    (None, Target::Orphan | Target::Of(_)) => Target::Orphan,
                }
            })
            .collect();

        let moved = self
            .targets
            .iter()
            .zip(&next)
            .filter(|(before, next)| {
                **before != Target::New && before != next && matches!(next, Target::Of(_))
            })
            .count();
        if moved > 0 {
            self.moved += moved;
            self.minimum += minimum_moves(&self.targets, &next);
        }
        self.targets = next;
    }

    /// Returns the number of shards moved between members.
    pub(crate) fn moved(&self) -> usize {
        self.moved
    }

    /// Returns the minimum number of moves, summed over all changes.
    pub(crate) fn minimum(&self) -> usize {
        self.minimum
    }
}

/// Returns the fewest moves needed to rebalance `before` across the members in `next`.
fn minimum_moves(before: &[Target], next: &[Target]) -> usize {
    let owner = |target: &Target| match target {
        Target::Of(id) => Some(id.clone()),
        Target::New | Target::Orphan => None,
    };
    let members: BTreeSet<MemberId> = next.iter().filter_map(owner).collect();
    if members.is_empty() {
        return 0;
    }
    let mut shard_counts: BTreeMap<MemberId, usize> =
        members.into_iter().map(|id| (id, 0)).collect();
    let mut orphaned = 0;
    for (before, next) in before.iter().zip(next) {
        match owner(before).and_then(|id| shard_counts.get_mut(&id)) {
            Some(count) => *count += 1,
            // A shard that is still unowned is counted later, when it gets an owner.
            None if *before != Target::New && owner(next).is_some() => orphaned += 1,
            None => {}
        }
    }

    let quota = next.len() / shard_counts.len();
    let remainder = next.len() % shard_counts.len();
    // Giving the larger quotas to the members with the most shards minimizes moves.
    let mut counts: Vec<usize> = shard_counts.into_values().collect();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    let excess: usize = counts
        .iter()
        .enumerate()
        .map(|(index, count)| {
            let quota = if index < remainder { quota + 1 } else { quota };
            count.saturating_sub(quota)
        })
        .sum();
    orphaned + excess
}

#[cfg(test)]
mod tests {
    use coordinator_node::core::{Incarnation, Layout};
    use coordinator_node::{Epoch, FencingToken, Routing};

    use super::*;

    /// Builds a document in which the `i`th letter owns shard `i`. A dot means no owner.
    fn document(owners: &str) -> Document {
        let shards = u16::try_from(owners.len()).unwrap();
        let layout = Layout::Fixed { shards };
        let mut document = Document::new(FencingToken::new(1), layout, Routing::default());
        let names: BTreeSet<char> = owners.chars().filter(|name| *name != '.').collect();
        let member_key = |name: &char| (MemberId::from(name.to_string()), Incarnation::new(1));
        document.members = names.iter().map(member_key).collect();
        let slot = |owner: char| match names.iter().position(|name| *name == owner) {
            None => Slot::Free { reserved: None },
            Some(index) => {
                Slot::Owned { member: u16::try_from(index).unwrap(), token: Epoch::new(1) }
            }
        };
        document.slots = owners.chars().map(slot).collect();
        document
    }

    fn moves(documents: &[&str]) -> (usize, usize) {
        let mut moves = Moves::default();
        for owners in documents {
            moves.observe(&document(owners));
        }
        (moves.moved(), moves.minimum())
    }

    #[test]
    fn the_first_assignment_moves_nothing() {
        assert_eq!(moves(&["......", "aaabbb"]), (0, 0));
    }

    #[test]
    fn a_join_moves_only_the_new_members_share() {
        assert_eq!(moves(&["aaabbb", "aacbbc"]), (2, 2));
    }

    #[test]
    fn a_crash_moves_each_orphaned_shard_once() {
        assert_eq!(moves(&["aabbcc", "aabbab"]), (2, 2));
        assert_eq!(moves(&["aabbcc", "aabb..", "aabbab"]), (2, 2));
        assert_eq!(moves(&["aabbcc", "aabb..", "aabba.", "aabbab"]), (2, 2));
    }

    #[test]
    fn detects_unnecessary_moves() {
        assert_eq!(moves(&["aaabbb", "bbbaaa"]), (6, 0));
        assert_eq!(moves(&["aaabbb", "bacbac"]), (4, 2));
    }
}
