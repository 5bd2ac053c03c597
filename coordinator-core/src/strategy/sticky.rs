//! The default strategy, which balances by weight with the fewest moves (S8).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use super::{Candidate, PlacementInput, Strategy, index};
use crate::document::MemberIndex;

/// Balances shards by weight while moving as few as possible.
///
/// Each member's quota is `N·w/Σw`, rounded by the largest remainder method. Ties go to members
/// that already hold more shards, and then to the zone with the fewest shards.
///
/// Only unowned shards and those above a member's quota are moved. Members therefore give up
/// `Σ max(0, held − quota)` shards, which is the minimum.
// See S8 and LEAST-MOVED.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Sticky;

impl Sticky {
    /// Creates the strategy.
    pub const fn new() -> Self {
        Self
    }

    /// Returns how many shards each candidate should own, in candidate order.
    pub fn quotas(input: &PlacementInput<'_>) -> Vec<usize> {
        let mut held = vec![0; input.candidates.len()];
        for at in input.held.iter().filter_map(|held| input.holder(*held)) {
            held[at] += 1;
        }
        let settled = vec![0; held.len()];
        let quotas = Quotas { input, held, settled };
        quotas.settle()
    }
}

impl Strategy for Sticky {
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
        if input.pinned.iter().any(Option::is_some) {
            return target_with_pins(input);
        }
        let mut left = Self::quotas(input);
        // Each member keeps its lowest-numbered shards, up to its quota.
        let mut target: Vec<Option<MemberIndex>> = input
            .held
            .iter()
            .map(|held| {
                let at = input.holder(*held)?;
                left[at] = left[at].checked_sub(1)?;
                index(at)
            })
            .collect();
        // Distribute the remaining shards round-robin, so that adjacent shards go to different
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

/// Balances the unpinned shards, counting pinned ones toward their owners' quotas (O1).
fn target_with_pins(input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
    let candidates = without_overloaded(input);
    let pin = |shard: &usize| input.holder(input.pinned[*shard]);
    let mut order: Vec<_> = (0..input.held.len())
        .filter(|shard| pin(shard).is_none_or(|at| candidates[at].weight > 0))
        .collect();
    // Members keep the shards that come first.
    order.sort_by_key(|shard| pin(shard).is_none());
    let held: Vec<_> = order.iter().map(|shard| input.held[*shard]).collect();
    let placed = Sticky.target(&PlacementInput::new(&candidates, &held));
    let mut target = input.pinned.to_vec();
    for (shard, owner) in order.into_iter().zip(placed) {
        target[shard] = target[shard].or(owner);
    }
    target
}

/// Zeroes the weight of each candidate whose pins alone exceed its share, except the last receiver.
fn without_overloaded<'a>(input: &PlacementInput<'a>) -> Vec<Candidate<'a>> {
    let mut candidates = input.candidates.to_vec();
    let mut pins = vec![0_u128; candidates.len()];
    for at in input.pinned.iter().filter_map(|pin| input.holder(*pin)) {
        pins[at] += 1;
    }
    let mut shards = input.held.len() as u128;
    // Removing a candidate lowers the others' shares, so repeat until nothing changes.
    loop {
        let weights: u128 = candidates.iter().map(|it| u128::from(it.weight)).sum();
        let receivers = candidates.iter().filter(|it| it.receives && it.weight > 0);
        let overloaded = candidates
            .iter()
            .zip(&pins)
            .position(|(it, pins)| pins * weights > shards * u128::from(it.weight));
        let Some(at) = overloaded.filter(|_| receivers.count() > 1) else {
            return candidates;
        };
        shards -= std::mem::take(&mut pins[at]);
        candidates[at].weight = 0;
    }
}

/// Working state for computing quotas.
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
            // No member can take more shards, so leave the shards where they are.
            for at in keepers {
                self.settled[at] = self.held[at];
            }
            return self.settled;
        }
        let kept = self.settle_keepers(&receivers, &keepers);
        self.share_out(self.input.held.len() - kept, &receivers);
        self.settled
    }

    /// Sets the quotas of members that can't receive shards, and returns the sum of those quotas.
    /// Each quota is the member's share, rounded up and capped at the number of shards it already
    /// holds.
    fn settle_keepers(&mut self, receivers: &[usize], keepers: &[usize]) -> usize {
        let mut shards = self.input.held.len() as u128;
        let mut weights: u128 = receivers.iter().chain(keepers).map(|at| self.weight(*at)).sum();
        let mut open = keepers.to_vec();
        // A member at or below its share keeps all its shards. That increases the other members'
        // shares, so repeat until nothing changes.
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

    /// Distributes `shards` using the largest remainder method.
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

    /// Gives one extra shard to each tied member, up to `left` shards in total, and returns the
    /// number assigned. Prefers the zone with the fewest shards, and then the lowest id.
    fn round_up(&mut self, left: usize, equals: impl Iterator<Item = usize>) -> usize {
        let equals: Vec<usize> = equals.collect();
        if equals.len() <= left {
            for at in &equals {
                self.settled[*at] += 1;
            }
            return equals.len();
        }
        // Each zone's shard count and tied members.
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
