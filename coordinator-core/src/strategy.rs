//! Strategies decide which member should own which shard. The planner moves towards that target.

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
    /// Its name.
    pub id: &'a str,
    /// Its share of the shards, relative to the others'. With zero it should own none.
    pub weight: u32,
    /// The zone in which it runs.
    pub zone: Option<&'a str>,
    /// Whether it may receive shards that it does not hold. A flapping member may not (S7), and
    /// neither may an absent one whose shards are kept for its return (S5).
    pub receives: bool,
}

impl<'a> Candidate<'a> {
    /// A member of weight 1, without a zone, that may receive shards.
    pub const fn new(id: &'a str) -> Self {
        Self {
            id,
            weight: 1,
            zone: None,
            receives: true,
        }
    }

    /// The same with another weight.
    pub const fn weight(mut self, weight: u32) -> Self {
        self.weight = weight;
        self
    }

    /// The same in a zone.
    pub const fn zone(mut self, zone: &'a str) -> Self {
        self.zone = Some(zone);
        self
    }

    /// The same, but it gets no shards that it does not hold.
    pub const fn keeps_only(mut self) -> Self {
        self.receives = false;
        self
    }
}

/// The input of a [`Strategy`]: the members, and the present holders of the shards.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct PlacementInput<'a> {
    /// The candidates, sorted by id.
    pub candidates: &'a [Candidate<'a>],
    /// For each shard, the index of the candidate that holds it, or is about to.
    pub held: &'a [Option<MemberIndex>],
}

impl<'a> PlacementInput<'a> {
    /// The input for `held.len()` shards. The candidates must be sorted by id.
    pub const fn new(candidates: &'a [Candidate<'a>], held: &'a [Option<MemberIndex>]) -> Self {
        Self { candidates, held }
    }

    /// The index of the holder, if it is a candidate.
    fn holder(&self, held: Option<MemberIndex>) -> Option<usize> {
        held.map(usize::from)
            .filter(|at| *at < self.candidates.len())
    }
}

/// Decides which member should own which shard.
///
/// # Contract
/// 1. The same input has the same result in every process. The result depends on no clock, no
///    random number and no order of a hash map.
/// 2. The result has as many elements as `held`. Each is the index of a candidate, or `None` for a
///    shard that nobody should own.
/// 3. A candidate that does not receive is given only shards that it holds.
/// 4. If the result is passed in again as `held`, it does not change. Otherwise shards would move
///    for ever.
///
/// The planner itself checks what safety needs. A wrong result moves shards needlessly or leaves
/// them without an owner, and never gives one to two members.
///
/// # Example
/// [`Sticky`] and [`Rendezvous`] are ready for `ShardConfig::strategy`. This one prefers a zone.
/// Users of `coordinator-node` find its types in `coordinator_node::core`.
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
    /// The member that should own each shard.
    fn target(&self, input: &PlacementInput<'_>) -> Vec<Option<MemberIndex>>;
}

fn index(at: usize) -> Option<MemberIndex> {
    MemberIndex::try_from(at).ok()
}
