//! Validates the transition from one assignment document to the next.
//!
//! ONE-OWNER depends on these transitions (S2). A shard changes owner only after an irreversible
//! event: either its owner acks the revocation or the owner's membership ends. The planner already
//! follows this rule; this module is an independent implementation that tests use to check the
//! planner.

use super::{Document, Layout, MemberKey, MemberLife, Slot};
use crate::member::{Member, MemberState, Snapshot};
use crate::names::Keyspace;
use crate::numbers::{Epoch, ShardId};

/// The information needed to validate a swap.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// The keyspace of the document.
    pub keyspace: &'a Keyspace,
    /// A member snapshot that is at least as recent as the previous document.
    pub snapshot: &'a Snapshot,
    /// The incarnations that the swap assumes have ended. The store verifies each one.
    pub ended: &'a [MemberLife],
}

/// An illegal shard transition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("illegal transition for shard {shard}: {from:?} to {to:?}")]
#[non_exhaustive]
pub struct IllegalStep {
    /// The shard.
    pub shard: ShardId,
    /// The shard's state in the previous document, if the shard existed.
    pub from: Option<Slot>,
    /// The shard's state in the next document.
    pub to: Option<Slot>,
}

impl Document {
    /// Checks whether this document may replace `previous`. This document doesn't need to have an
    /// epoch yet.
    ///
    /// In the dense layout, a new split must be granted all at once, after all work on the old one
    /// has stopped. A member that rejoins may reclaim its shard in the current split. Immediate
    /// handoff deliberately violates this rule.
    ///
    /// # Errors
    /// Returns the first illegal transition.
    #[doc(hidden)]
    pub fn follows(&self, previous: &Self, evidence: &Evidence<'_>) -> Result<(), IllegalStep> {
        let step = Transition { evidence, previous, next: self };
        if self.layout == Layout::Dense && self.is_new_split(previous) {
            return step.check_new_split();
        }
        let shards = previous.slots.len().max(self.slots.len());
        for (shard, index) in (0..=u16::MAX).map(ShardId::new).zip(0..shards) {
            let from = previous.slots.get(index);
            let to = self.slots.get(index);
            // An item set grows and shrinks, so its missing slots count as free.
            let missing = self.is_item_set().then_some(&Slot::Free { reserved: None });
            let legal = match (from.or(missing), to.or(missing)) {
                (Some(from), Some(to)) => {
                    step.is_legal(shard, from, to) && step.keeps_name(shard, from, to)
                }
                (None, _) | (_, None) => false,
            };
            if !legal {
                return Err(IllegalStep { shard, from: from.copied(), to: to.copied() });
            }
        }
        Ok(())
    }

    /// Returns whether this document grants a different split than `previous`.
    fn is_new_split(&self, previous: &Self) -> bool {
        let split_token = |document: &Self| document.slots.iter().find_map(Slot::token);
        let is_resized = self.slots.len() != previous.slots.len();
        is_resized || (self.is_stable() && split_token(self) != split_token(previous))
    }
}

struct Transition<'a> {
    evidence: &'a Evidence<'a>,
    previous: &'a Document,
    next: &'a Document,
}

impl Transition<'_> {
    /// Returns whether a shard may transition from `from` to `to`.
    fn is_legal(&self, shard: ShardId, from: &Slot, to: &Slot) -> bool {
        let old_owner = from.owner().and_then(|index| self.previous.member(index));
        let new_owner = to.owner().and_then(|index| self.next.member(index));
        let has_stopped = || self.owner_has_stopped(shard, from, old_owner);
        let can_change_owner = || has_stopped() && self.is_live(new_owner);
        let is_new_grant = |token: Epoch| self.is_fresh(token) && can_change_owner();
        match (from, to) {
            (Slot::Free { .. }, Slot::Free { .. }) => true,
            (Slot::Free { .. }, Slot::Owned { token, .. }) => {
                self.is_fresh(*token) && self.is_live(new_owner)
            }
            (Slot::Free { .. }, Slot::Revoking { .. }) => false,
            (Slot::Owned { token, .. }, Slot::Owned { token: next_token, .. }) => {
                // In the dense layout, a member that rejoins may reclaim its shard.
                let is_reclaimed = || {
                    let same_name = old_owner.map(MemberKey::id) == new_owner.map(MemberKey::id);
                    self.next.layout == Layout::Dense && same_name && can_change_owner()
                };
                let keeps_grant = token == next_token && (old_owner == new_owner || is_reclaimed());
                keeps_grant || is_new_grant(*next_token)
            }
            (Slot::Owned { token, .. }, Slot::Revoking { token: next_token, since, .. }) => {
                let same_grant = old_owner == new_owner && token == next_token;
                same_grant && self.is_fresh(*since) && self.is_live(old_owner)
            }
            (Slot::Owned { .. } | Slot::Revoking { .. }, Slot::Free { .. }) => has_stopped(),
            (Slot::Revoking { .. }, Slot::Owned { token, .. }) => is_new_grant(*token),
            (
                Slot::Revoking { token, since, .. },
                Slot::Revoking { token: next_token, since: next_since, .. },
            ) => old_owner == new_owner && token == next_token && since == next_since,
        }
    }

    /// Returns `false` if a slot is renamed while a grant is in effect (N1).
    fn keeps_name(&self, shard: ShardId, from: &Slot, to: &Slot) -> bool {
        let same_grant = from.token().is_some() && from.token() == to.token();
        !same_grant || self.previous.item(shard) == self.next.item(shard)
    }

    /// Validates the grant of a new dense split.
    fn check_new_split(&self) -> Result<(), IllegalStep> {
        let illegal = |shard, from, to| Err(IllegalStep { shard, from, to });
        for (shard, from) in self.previous.numbered() {
            let old_owner = from.owner().and_then(|index| self.previous.member(index));
            if old_owner.is_some() && !self.owner_has_stopped(shard, from, old_owner) {
                return illegal(shard, Some(*from), None);
            }
        }
        for (shard, to) in self.next.numbered() {
            let new_owner = to.owner().and_then(|index| self.next.member(index));
            let granted = matches!(to, Slot::Owned { token, .. } if self.is_fresh(*token));
            if !granted || !self.is_live(new_owner) {
                return illegal(shard, None, Some(*to));
            }
        }
        Ok(())
    }

    /// Returns whether the owner has acked the revocation or is no longer a member. In either case,
    /// the owner has stopped working on the shard.
    fn owner_has_stopped(&self, shard: ShardId, from: &Slot, owner: Option<&MemberLife>) -> bool {
        let Some(owner) = owner else { return false };
        let state = self.record(owner).map(|member| member.state);
        matches!(state, Some(MemberState::Ended { .. }))
            || self.evidence.ended.contains(owner)
            || self.acked(shard, from, owner)
    }

    /// Returns whether the owner has seen the revocation and finished draining the shard.
    fn acked(&self, shard: ShardId, from: &Slot, owner: &MemberLife) -> bool {
        let Slot::Revoking { since, .. } = from else {
            return false;
        };
        self.record(owner)
            .and_then(|member| member.report.get(self.evidence.keyspace))
            .is_some_and(|report| report.seen >= *since && !report.draining.contains(&shard))
    }

    /// Returns whether `epoch` is the next document's epoch or its placeholder.
    fn is_fresh(&self, epoch: Epoch) -> bool {
        epoch.get() == 0 || epoch > self.previous.epoch
    }

    fn is_live(&self, member_key: Option<&MemberLife>) -> bool {
        member_key
            .and_then(|member_key| self.record(member_key))
            .is_some_and(|member| matches!(member.state, MemberState::Live { .. }))
    }

    fn record(&self, member_key: &MemberLife) -> Option<&Member> {
        self.evidence.snapshot.get(member_key.id(), member_key.incarnation())
    }
}
