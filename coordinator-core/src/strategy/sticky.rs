//! The default strategy: balanced by weight, with the fewest moves (rule S8).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use super::{PlacementInput, Strategy, index};
use crate::document::MemberIndex;

/// Gives every member its quota by weight, and moves as few shards as possible (rule S8).
///
/// The quota is the member's share `N·w/Σw`, rounded by largest remainder. Among equal remainders,
/// members that hold more shards come first. Then only shards without a holder move, and those that
/// a member holds above its quota. These are `Σ max(0, held − quota)` shards, which is the least
/// (LEAST-MOVED). Among members that are equal in all that, those in the zone with the fewest
/// shards come first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Sticky;

impl Sticky {
    /// The strategy. It has no settings.
    pub const fn new() -> Self {
        Self
    }

    /// How many shards each candidate should own, in the order of the candidates.
    pub fn quotas(input: &PlacementInput<'_>) -> Vec<usize> {
        let mut held = vec![0; input.candidates.len()];
        for at in input.held.iter().filter_map(|held| input.holder(*held)) {
            held[at] += 1;
        }
        let settled = vec![0; held.len()];
        let quotas = Quotas {
            input,
            held,
            settled,
        };
        quotas.settle()
    }
}

impl Strategy for Sticky {
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
        let mut left = Self::quotas(input);
        // First, every member keeps the shards that fit its quota, from the lowest on.
        let mut target: Vec<Option<MemberIndex>> = input
            .held
            .iter()
            .map(|held| {
                let at = input.holder(*held)?;
                left[at] = left[at].checked_sub(1)?;
                index(at)
            })
            .collect();
        // Then the others are dealt out in turn, so that neighbouring shards go to different
        // members.
        let mut receivers: VecDeque<usize> = (0..left.len()).filter(|at| left[*at] > 0).collect();
        for open in target.iter_mut().filter(|owner| owner.is_none()) {
            let Some(at) = receivers.pop_front() else {
                break;
            };
            *open = index(at);
            left[at] -= 1;
            if left[at] > 0 {
                receivers.push_back(at);
            }
        }
        target
    }
}

/// The computation of quotas.
struct Quotas<'a> {
    input: &'a PlacementInput<'a>,
    held: Vec<usize>,
    settled: Vec<usize>,
}

impl<'a> Quotas<'a> {
    fn settle(mut self) -> Vec<usize> {
        let (receivers, keepers): (Vec<_>, Vec<_>) = (0..self.held.len())
            .filter(|at| self.weight(*at) > 0)
            .partition(|at| self.input.candidates[*at].receives);
        if receivers.is_empty() {
            // Nobody could receive the shards that these members would give up.
            for at in keepers {
                self.settled[at] = self.held[at];
            }
            return self.settled;
        }
        let kept = self.settle_keepers(&receivers, &keepers);
        self.share_out(self.input.held.len() - kept, &receivers);
        self.settled
    }

    /// Sets the quotas of members that receive nothing: their share, rounded up, but no more than
    /// they hold. Returns how many shards they keep.
    fn settle_keepers(&mut self, receivers: &[usize], keepers: &[usize]) -> usize {
        let mut shards = self.input.held.len() as u128;
        let mut weights: u128 = receivers
            .iter()
            .chain(keepers)
            .map(|at| self.weight(*at))
            .sum();
        let mut open = keepers.to_vec();
        // A member that holds no more than its share keeps everything. That leaves more for the
        // others, so it may become true for another member. Each round settles at least one.
        loop {
            let before = open.len();
            open.retain(|at| {
                let (weight, held) = (self.weight(*at), self.held[*at] as u128);
                let keeps_all = held * weights <= shards * weight;
                if keeps_all {
                    self.settled[*at] = self.held[*at];
                    shards -= held;
                    weights -= weight;
                }
                !keeps_all
            });
            if open.len() == before {
                break;
            }
        }
        for at in open {
            let share = (shards * self.weight(at)).div_ceil(weights);
            self.settled[at] =
                usize::try_from(share).map_or(self.held[at], |share| share.min(self.held[at]));
        }
        keepers.iter().map(|at| self.settled[*at]).sum()
    }

    /// Distributes `shards` among these members, by largest remainder.
    fn share_out(&mut self, shards: usize, among: &[usize]) {
        let total: u128 = among.iter().map(|at| self.weight(*at)).sum();
        let mut left = shards;
        let mut remainders = Vec::with_capacity(among.len());
        for at in among {
            let share = shards as u128 * self.weight(*at);
            let whole = usize::try_from(share / total).unwrap_or(shards);
            self.settled[*at] = whole;
            left -= whole;
            let above = self.held[*at].saturating_sub(whole);
            remainders.push((Reverse(share % total), Reverse(above), *at));
        }
        remainders.sort_unstable();
        for equals in remainders.chunk_by(|one, other| (one.0, one.1) == (other.0, other.1)) {
            if left == 0 {
                return;
            }
            left -= self.round_up(left, equals.iter().map(|(.., at)| *at));
        }
    }

    /// Gives one more shard to at most `left` of these equal members: always to the next by id in
    /// the zone with the fewest shards. Returns how many received one.
    fn round_up(&mut self, left: usize, equals: impl Iterator<Item = usize>) -> usize {
        let equals: Vec<usize> = equals.collect();
        if equals.len() <= left {
            for at in &equals {
                self.settled[*at] += 1;
            }
            return equals.len();
        }
        // For each zone its shards, and its members among the equal ones.
        let mut zones: BTreeMap<Option<&str>, (usize, VecDeque<usize>)> = BTreeMap::new();
        for at in equals {
            zones.entry(self.zone(at)).or_default().1.push_back(at);
        }
        for (at, quota) in self.settled.iter().enumerate() {
            if let Some((shards, _)) = zones.get_mut(&self.zone(at)) {
                *shards += quota;
            }
        }
        let mut poorest: BinaryHeap<_> = zones.into_values().map(Reverse).collect();
        let mut given = 0;
        while given < left
            && let Some(Reverse((shards, mut members))) = poorest.pop()
        {
            if let Some(at) = members.pop_front() {
                self.settled[at] += 1;
                given += 1;
                poorest.push(Reverse((shards + 1, members)));
            }
        }
        given
    }

    fn weight(&self, at: usize) -> u128 {
        u128::from(self.input.candidates[at].weight)
    }

    fn zone(&self, at: usize) -> Option<&'a str> {
        self.input.candidates[at].zone
    }
}

#[cfg(test)]
mod tests;
