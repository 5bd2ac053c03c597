//! The operator controls that apply to one keyspace.

use std::collections::{BTreeMap, BTreeSet};

use crate::controls::{ControlRecord, PinTarget, Work};
use crate::member::Member;
use crate::names::{Keyspace, MemberId};
use crate::numbers::{Epoch, ShardId};

/// One planner's part of a [`ControlRecord`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Directives {
    pub(super) cordons: BTreeSet<MemberId>,
    pub(super) pins: BTreeMap<Work, PinTarget>,
    pub(super) frozen: bool,
    /// The lowest token that each slot's owner may keep.
    fences: BTreeMap<ShardId, Epoch>,
}

impl Directives {
    /// Selects a keyspace's controls and due restarts.
    pub fn new(record: &ControlRecord, keyspace: &Keyspace) -> Self {
        let mut fences = BTreeMap::new();
        let due = record
            .restarts
            .iter()
            .filter(|restart| restart.is_due && restart.keyspace == *keyspace);
        for restart in due {
            for slot in &restart.slots {
                let fence = fences.entry(*slot).or_default();
                *fence = restart.fence.max(*fence);
            }
        }
        let controls = &record.controls;
        Self {
            cordons: controls.cordons.clone(),
            pins: controls.pins.get(keyspace).cloned().unwrap_or_default(),
            frozen: controls.is_frozen(keyspace),
            fences,
        }
    }

    /// Returns directives that only allow failover, for when the real ones are unknown.
    // See O2.
    pub fn frozen() -> Self {
        Self { frozen: true, ..Self::default() }
    }

    /// Returns whether the member is cordoned.
    pub fn is_cordoned(&self, member: &MemberId) -> bool {
        self.cordons.contains(member)
    }

    /// Returns whether the work has a pin that matches the member.
    pub fn is_pinned_to(&self, work: &Work, member: &Member) -> bool {
        self.pins.get(work).is_some_and(|pin| pin.matches(member))
    }

    /// Returns whether a checkpoint reset has fenced off this grant.
    // See O4.
    pub fn restarts(&self, slot: ShardId, token: Epoch) -> bool {
        self.fences.get(&slot).is_some_and(|fence| token < *fence)
    }
}
