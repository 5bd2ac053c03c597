//! Shard placement strategies. A strategy chooses a target owner for each shard, and the planner
//! moves the shards accordingly.

mod rendezvous;
mod sticky;

use std::fmt;

pub use rendezvous::Rendezvous;
pub use sticky::Sticky;

use crate::document::MemberIndex;

/// A member that can own shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Candidate<'a> {
    /// The member's name.
    pub id: &'a str,
    /// The member's relative share of the shards. A member with weight 0 should get none.
    pub weight: u32,
    /// The member's zone.
    pub zone: Option<&'a str>,
    /// Whether the member may be given new shards. This is `false` if it is flapping, or is absent
    /// during its grace period.
    // See S7 and S5.
    pub receives: bool,
}

impl<'a> Candidate<'a> {
    /// Creates a candidate with weight 1 and no zone that can receive shards.
    pub const fn new(id: &'a str) -> Self {
        Self { id, weight: 1, zone: None, receives: true }
    }

    /// Sets the weight.
    pub const fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// Sets the zone.
    pub const fn zone(mut self, zone: &'a str) -> Self {
        self.zone = Some(zone);
        self
    }

    /// Prevents the candidate from receiving new shards.
    pub const fn keeps_only(mut self) -> Self {
        self.receives = false;
        self
    }
}

/// The input to a [`Strategy`]: the candidates and each shard's current holder.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct PlacementInput<'a> {
    /// The candidates, sorted by id.
    pub candidates: &'a [Candidate<'a>],
    /// For each shard, the index of the candidate that holds it or is about to receive it.
    pub held: &'a [Option<MemberIndex>],
    /// For each shard, the candidate it is pinned to, which `held` also lists. May be empty.
    pub(crate) pinned: &'a [Option<MemberIndex>],
}

impl<'a> PlacementInput<'a> {
    /// Creates the input for `held.len()` shards. The candidates must be sorted by id.
    pub const fn new(candidates: &'a [Candidate<'a>], held: &'a [Option<MemberIndex>]) -> Self {
        Self { candidates, held, pinned: &[] }
    }

    /// Returns the holder's index if it is in range.
    fn holder(&self, held: Option<MemberIndex>) -> Option<usize> {
        held.map(usize::from).filter(|member| *member < self.candidates.len())
    }
}

/// Decides which member should own which shard.
///
/// # Contract
/// 1. The result is deterministic across processes. It must not depend on clocks, randomness or
///    hash map order.
/// 2. The result has the same length as `held`. Each element is a candidate's index, or `None` to
///    leave the shard unowned.
/// 3. A candidate with `receives` set to `false` gets only shards it already holds.
/// 4. Passing the result back in as `held` returns the same result. Otherwise, shards would never
///    stop moving.
///
/// The planner enforces safety itself. A faulty strategy can move shards needlessly or leave them
/// unowned, but can't give a shard two owners. Operators' pins and freezes override the result.
///
/// # Example
/// You can pass [`Sticky`], [`Rendezvous`] or your own strategy to `ShardConfig::strategy`. This
/// example prefers one zone. The types it uses are re-exported from `coordinator_node::core`.
///
/// ```
/// # use coordinator_core::{Candidate, MemberIndex, PlacementInput, Sticky, Strategy};
/// #[derive(Debug)]
/// struct PreferZone(&'static str);
///
/// impl Strategy for PreferZone {
///     fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>> {
///         let is_near = |member: &Candidate<'_>| member.zone == Some(self.0);
///         let mut members = input.candidates.to_vec();
///         if members.iter().any(|member| is_near(member) && member.receives && member.weight > 0) {
///             members.iter_mut().filter(|member| !is_near(member)).for_each(|far| far.weight = 0);
///         }
///         Sticky::new().target(&PlacementInput::new(&members, input.held))
///     }
/// }
///
/// let members = [Candidate::new("a").zone("east"), Candidate::new("b").zone("west")];
/// let owners = PreferZone("west").target(&PlacementInput::new(&members, &[None; 2]));
/// assert_eq!(owners, [Some(1), Some(1)]);
/// ```
pub trait Strategy: Send + Sync + fmt::Debug + 'static {
    /// Returns the target owner of each shard.
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>>;
}

fn index(member: usize) -> Option<MemberIndex> {
    MemberIndex::try_from(member).ok()
}
