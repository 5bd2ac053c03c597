//! The document with the assignment of one keyspace: the owner of each shard, and its token.

mod codec;
mod follows;

use std::collections::BTreeSet;
use std::fmt;

pub use codec::{BadDocument, DOCUMENT_FORMAT, MEMBER_FORMAT};
pub use follows::{Evidence, IllegalStep};

use crate::member::MAX_MEMBERS;
use crate::names::MemberId;
use crate::numbers::{Epoch, FencingToken, Incarnation, NUMBER_LIMIT, ShardId};
use crate::routing::Routing;

/// The most shards a keyspace can have (rule S10).
pub const MAX_SHARDS: u16 = u16::MAX;

/// How a keyspace is divided into shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Layout {
    /// Into `shards` parts. The shard of a key never changes.
    Fixed {
        /// The number of shards, 1 to [`MAX_SHARDS`].
        shards: u16,
    },
    /// Into one part per live member. The keyspace is divided anew when a member joins, or leaves
    /// for good (rule S11).
    Dense,
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed { shards } => write!(f, "fixed({shards})"),
            Self::Dense => f.write_str("dense"),
        }
    }
}

/// One incarnation of a member. It owns shards, and not the name alone: a member that comes back
/// under its name owns nothing until it is granted again (rule S1).
pub type MemberLife = (MemberId, Incarnation);

/// An index into [`Document::members`].
pub type MemberIndex = u16;

/// The state of one shard.
///
/// A `token` or `since` of zero stands for the epoch of the document itself, which the writer
/// cannot know. [`Document::stamped`] fills it in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Slot {
    /// Nobody owns the shard.
    Free {
        /// The member with a static name for whose return the shard is kept during its grace
        /// period.
        reserved: Option<MemberIndex>,
    },
    /// A member owns the shard.
    Owned {
        /// The owner.
        member: MemberIndex,
        /// The epoch of the grant.
        token: Epoch,
    },
    /// A member still owns the shard, and has to drain it.
    Revoking {
        /// The owner.
        member: MemberIndex,
        /// The epoch of the grant.
        token: Epoch,
        /// The epoch of the revocation. Only a report that has seen this epoch acks it.
        since: Epoch,
        /// The planned next owner.
        next: Option<MemberIndex>,
    },
}

impl Slot {
    /// The owner, also while it has to drain the shard.
    pub const fn owner(&self) -> Option<MemberIndex> {
        match self {
            Self::Free { .. } => None,
            Self::Owned { member, .. } | Self::Revoking { member, .. } => Some(*member),
        }
    }

    /// The token of the present grant.
    pub const fn token(&self) -> Option<Epoch> {
        match self {
            Self::Free { .. } => None,
            Self::Owned { token, .. } | Self::Revoking { token, .. } => Some(*token),
        }
    }

    /// All members that the slot names.
    fn named(&self) -> [Option<MemberIndex>; 2] {
        match self {
            Self::Free { reserved } => [*reserved, None],
            Self::Owned { member, .. } => [Some(*member), None],
            Self::Revoking { member, next, .. } => [Some(*member), *next],
        }
    }
}

/// The keyspace is divided in another way than a member was told, so the member is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the keyspace is {stored_layout} by {stored_routing}, not {given_layout} by {given_routing}"
)]
#[non_exhaustive]
pub struct Mismatch {
    /// The layout of the stored document.
    pub stored_layout: Layout,
    /// The routing of the stored document.
    pub stored_routing: Routing,
    /// The layout of the member.
    pub given_layout: Layout,
    /// The routing of the member.
    pub given_routing: Routing,
}

/// The assignment of one keyspace.
///
/// In the dense layout a *cut* is the division into one part per member: shard `i` is the part of
/// the member at index `i`. While any slot is `Revoking` or `Free`, the old cut is being given
/// back. A new cut is granted only as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Document {
    /// The epoch that the store stamped on it. Zero before it is stored.
    pub epoch: Epoch,
    /// The fencing token of the planner that wrote it.
    pub planner: FencingToken,
    /// How the keyspace is divided into shards.
    pub layout: Layout,
    /// The hash that maps keys to shards.
    pub routing: Routing,
    /// The members that `slots` refer to.
    pub members: Vec<MemberLife>,
    /// The state of each shard.
    pub slots: Vec<Slot>,
}

impl Document {
    /// A first document, in which every shard is free. In the dense layout there are no shards
    /// before the first cut.
    pub fn new(planner: FencingToken, layout: Layout, routing: Routing) -> Self {
        let shards = match layout {
            Layout::Fixed { shards } => usize::from(shards),
            Layout::Dense => 0,
        };
        Self {
            epoch: Epoch::new(0),
            planner,
            layout,
            routing,
            members: Vec::new(),
            slots: vec![Slot::Free { reserved: None }; shards],
        }
    }

    /// The member at an index of the table.
    pub fn member(&self, index: MemberIndex) -> Option<&MemberLife> {
        self.members.get(usize::from(index))
    }

    /// The owner of a shard, also while it has to drain it.
    pub fn owner(&self, shard: ShardId) -> Option<&MemberLife> {
        let slot = self.slots.get(usize::from(shard.get()))?;
        self.member(slot.owner()?)
    }

    /// The shards that a member owns, in rising order, including those that it has to drain.
    pub fn shards_of(&self, life: &MemberLife) -> impl Iterator<Item = ShardId> {
        let index = self.index_of(life);
        self.numbered().filter_map(move |(shard, slot)| {
            (index.is_some() && slot.owner() == index).then_some(shard)
        })
    }

    /// All shards with their states.
    pub fn numbered(&self) -> impl Iterator<Item = (ShardId, &Slot)> {
        (0..=u16::MAX).map(ShardId::new).zip(&self.slots)
    }

    /// The index of a member in the table.
    pub fn index_of(&self, life: &MemberLife) -> Option<MemberIndex> {
        let at = self.members.iter().position(|member| member == life)?;
        MemberIndex::try_from(at).ok()
    }

    /// Whether no cut is being given back: see [`Document`]. Always true in the fixed layout.
    pub fn is_stable(&self) -> bool {
        let owned = |slot: &Slot| matches!(slot, Slot::Owned { .. });
        match self.layout {
            Layout::Fixed { .. } => true,
            Layout::Dense => self.slots.iter().all(owned),
        }
    }

    /// Checks that the keyspace is divided like this.
    ///
    /// # Errors
    /// [`Mismatch`], which names both layouts and routings.
    pub fn agrees(&self, layout: Layout, routing: Routing) -> Result<(), Mismatch> {
        if self.layout == layout && self.routing == routing {
            return Ok(());
        }
        Err(Mismatch {
            stored_layout: self.layout,
            stored_routing: self.routing,
            given_layout: layout,
            given_routing: routing,
        })
    }

    /// Checks the invariants of a document.
    ///
    /// # Errors
    /// [`BadDocument::Malformed`], which names the violated invariant.
    pub fn check(&self) -> Result<(), BadDocument> {
        require(self.planner.get() < NUMBER_LIMIT, "planner's token")?;
        require(self.epoch.get() < NUMBER_LIMIT, "epoch")?;
        require(self.members.len() <= MAX_MEMBERS, "number of members")?;
        require(
            all_differ(self.members.iter()),
            "an incarnation is listed twice",
        )?;
        let sound = |life: &MemberLife| life.0.check().is_ok() && life.1.get() < NUMBER_LIMIT;
        require(
            self.members.iter().all(sound),
            "a member has an impossible name or incarnation",
        )?;
        let known = |index: MemberIndex| usize::from(index) < self.members.len();
        for slot in &self.slots {
            require(
                slot.named().into_iter().flatten().all(known),
                "a slot names nobody listed",
            )?;
            require(self.dates(slot), "a slot is dated from the future")?;
        }
        self.check_layout()
    }

    /// Whether the epochs of a slot are possible: a revocation is later than its grant, and neither
    /// is later than the document. Before the document is stored, zero stands for its own epoch,
    /// which is later than all others.
    fn dates(&self, slot: &Slot) -> bool {
        let date = |epoch: Epoch| match epoch.get() {
            0 => u64::MAX,
            date => date,
        };
        let stored = self.epoch.get() != 0;
        let past = |epoch: Epoch| {
            epoch.get() < NUMBER_LIMIT && !(stored && date(epoch) > self.epoch.get())
        };
        match slot {
            Slot::Free { .. } => true,
            Slot::Owned { token, .. } => past(*token),
            Slot::Revoking { token, since, .. } => {
                past(*token) && past(*since) && token.get() != 0 && date(*token) < date(*since)
            }
        }
    }

    fn check_layout(&self) -> Result<(), BadDocument> {
        match self.layout {
            Layout::Fixed { shards } => {
                require(shards > 0, "no shards")?;
                require(
                    self.slots.len() == usize::from(shards),
                    "another number of shards",
                )
            }
            Layout::Dense => {
                require(self.slots.len() <= MAX_MEMBERS, "more parts than members")?;
                let owners = self.slots.iter().filter_map(Slot::owner);
                require(all_differ(owners), "a member has two parts")?;
                let mut tokens = self.slots.iter().filter_map(Slot::token);
                let first = tokens.next();
                require(
                    tokens.all(|token| Some(token) == first),
                    "a cut with two tokens",
                )
            }
        }
    }

    /// The document as stored under `epoch`, which replaces all zeros in `token` and `since`.
    pub fn stamped(mut self, epoch: Epoch) -> Self {
        let stamp = |number: &mut Epoch| {
            if number.get() == 0 {
                *number = epoch;
            }
        };
        self.epoch = epoch;
        for slot in &mut self.slots {
            match slot {
                Slot::Free { .. } => {}
                Slot::Owned { token, .. } => stamp(token),
                Slot::Revoking { token, since, .. } => {
                    stamp(token);
                    stamp(since);
                }
            }
        }
        self
    }
}

fn require(holds: bool, what: &'static str) -> Result<(), BadDocument> {
    holds.then_some(()).ok_or(BadDocument::Malformed { what })
}

fn all_differ<T: Ord>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = BTreeSet::new();
    items.all(|item| seen.insert(item))
}
