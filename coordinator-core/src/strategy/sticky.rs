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
        for member in input.held.iter().filter_map(|held| input.holder(*held)) {
            held[member] += 1;
        }
        let settled = vec![0; held.len()];
        Quotas { input, held, settled }.settle()
    }
}

impl Strategy for Sticky {
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
        if input.pinned.iter().any(Option::is_some) {
            return target_with_pins(input);
        }
        let mut quota_left = Self::quotas(input);
        // Each member keeps its lowest-numbered shards, up to its quota.
        let mut target: Vec<Option<MemberIndex>> = input
            .held
            .iter()
            .map(|held| {
                let member = input.holder(*held)?;
                quota_left[member] = quota_left[member].checked_sub(1)?;
                index(member)
            })
            .collect();

        // Distribute the remaining shards round-robin, so that adjacent shards go to different
        // members.
        let mut receivers: VecDeque<usize> =
            (0..quota_left.len()).filter(|member| quota_left[*member] > 0).collect();
        for owner in target.iter_mut().filter(|owner| owner.is_none()) {
            let Some(member) = receivers.pop_front() else {
                break;
            };
            *owner = index(member);
            quota_left[member] -= 1;
            if quota_left[member] > 0 {
                receivers.push_back(member);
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
        .filter(|shard| pin(shard).is_none_or(|member| candidates[member].weight > 0))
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
    for member in input.pinned.iter().filter_map(|pin| input.holder(*pin)) {
        pins[member] += 1;
    }
    let mut shards = input.held.len() as u128;
    // Removing a candidate lowers the others' shares, so repeat until nothing changes.
    loop {
        let receivers =
            candidates.iter().filter(|candidate| candidate.receives && candidate.weight > 0);
        if receivers.count() <= 1 {
            return candidates;
        }
        let total_weight: u128 =
            candidates.iter().map(|candidate| u128::from(candidate.weight)).sum();
        let overloaded = candidates.iter().zip(&pins).position(|(candidate, pins)| {
            pins * total_weight > shards * u128::from(candidate.weight)
        });
        let Some(member) = overloaded else {
            return candidates;
        };
        shards -= std::mem::take(&mut pins[member]);
        candidates[member].weight = 0;
    }
}

/// A zone's shard count and tied members. Zones are compared in that order.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct ZoneLoad {
    shards: usize,
    tied: VecDeque<usize>,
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
            .filter(|member| self.weight(*member) > 0)
            .partition(|member| self.input.candidates[*member].receives);
        if receivers.is_empty() {
            // No member can take more shards, so leave the shards where they are.
            for member in keepers {
                self.settled[member] = self.held[member];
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
        let mut total_weight: u128 =
            receivers.iter().chain(keepers).map(|member| self.weight(*member)).sum();
        let mut unsettled = keepers.to_vec();
        // A member at or below its share keeps all its shards. That increases the other members'
        // shares, so repeat until nothing changes.
        loop {
            let before = unsettled.len();
            unsettled.retain(|member| {
                let weight = self.weight(*member);
                let held = self.held[*member] as u128;
                let keeps_all = held * total_weight <= shards * weight;
                if keeps_all {
                    self.settled[*member] = self.held[*member];
                    shards -= held;
                    total_weight -= weight;
                }
                !keeps_all
            });
            if unsettled.len() == before {
                break;
            }
        }
        for member in unsettled {
            let share = (shards * self.weight(member)).div_ceil(total_weight);
            self.settled[member] = usize::try_from(share)
                .map_or(self.held[member], |share| share.min(self.held[member]));
        }
        keepers.iter().map(|member| self.settled[*member]).sum()
    }

    /// Distributes `shards` using the largest remainder method.
    fn share_out(&mut self, shards: usize, receivers: &[usize]) {
        let total_weight: u128 = receivers.iter().map(|member| self.weight(*member)).sum();
        let mut left = shards;
        let mut remainders = Vec::with_capacity(receivers.len());
        for member in receivers {
            let share = shards as u128 * self.weight(*member);
            let whole = usize::try_from(share / total_weight).unwrap_or(shards);
            self.settled[*member] = whole;
            left -= whole;
            let surplus = self.held[*member].saturating_sub(whole);
            let rank = (Reverse(share % total_weight), Reverse(surplus));
            remainders.push((rank, *member));
        }
        remainders.sort_unstable();
        for tied in remainders.chunk_by(|(rank, _), (next_rank, _)| rank == next_rank) {
            if left == 0 {
                return;
            }
            left -= self.round_up(left, tied.iter().map(|(_, member)| *member));
        }
    }

    /// Gives one extra shard to each tied member, up to `left` shards in total, and returns the
    /// number assigned. Prefers the zone with the fewest shards, and then the lowest id.
    fn round_up(&mut self, left: usize, tied: impl Iterator<Item = usize>) -> usize {
        let tied: Vec<usize> = tied.collect();
        if tied.len() <= left {
            for member in &tied {
                self.settled[*member] += 1;
            }
            return tied.len();
        }

        let mut zones: BTreeMap<Option<&str>, ZoneLoad> = BTreeMap::new();
        for member in tied {
            zones.entry(self.zone(member)).or_default().tied.push_back(member);
        }
        for (member, quota) in self.settled.iter().enumerate() {
            if let Some(zone) = zones.get_mut(&self.zone(member)) {
                zone.shards += quota;
            }
        }

        let mut least_loaded: BinaryHeap<_> = zones.into_values().map(Reverse).collect();
        let mut assigned = 0;
        while assigned < left
            && let Some(Reverse(mut zone)) = least_loaded.pop()
        {
            if let Some(member) = zone.tied.pop_front() {
                self.settled[member] += 1;
                assigned += 1;
                zone.shards += 1;
                least_loaded.push(Reverse(zone));
            }
        }
        assigned
    }

    fn weight(&self, member: usize) -> u128 {
        u128::from(self.input.candidates[member].weight)
    }

    fn zone(&self, member: usize) -> Option<&'a str> {
        self.input.candidates[member].zone
    }
}

#[cfg(test)]
mod tests;
