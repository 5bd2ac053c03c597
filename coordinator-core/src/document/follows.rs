//! Checks whether one document may replace another, according to the table of legal transitions.
//!
//! ONE-OWNER rests on this table (rule S2): a shard passes on only after a fact that cannot become
//! false again within an epoch, which is an ack or an end. The planner only makes legal
//! transitions. This is a second, plain form of the rule, for tests.

use super::{Document, Layout, MemberLife, Slot};
use crate::member::{Member, MemberState, Snapshot};
use crate::names::Keyspace;
use crate::numbers::{Epoch, ShardId};

/// The facts that justify a swap.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// The keyspace of the document.
    pub keyspace: &'a Keyspace,
    /// The members. They must not have been read before the previous document.
    pub snapshot: &'a Snapshot,
    /// The members that the swap counts as ended, which the store checks.
    pub ended: &'a [MemberLife],
}

/// A transition that no rule allows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("shard {shard} may not pass from {from:?} to {to:?}")]
#[non_exhaustive]
pub struct IllegalStep {
    /// The shard.
    pub shard: ShardId,
    /// Its state in the previous document. `None` if it is not there.
    pub from: Option<Slot>,
    /// Its state in the next document.
    pub to: Option<Slot>,
}

impl Document {
    /// Checks whether this document, stamped or not, may replace `previous` (PROTOCOLS section 10).
    ///
    /// In the dense layout a new cut may be granted only as a whole, when nobody works on the old
    /// one any more. In the present cut, a member that came back may take its own part again. The
    /// `immediate` handoff breaks this rule on purpose.
    ///
    /// # Errors
    /// The first shard with an illegal transition.
    pub fn follows(&self, previous: &Self, evidence: &Evidence<'_>) -> Result<(), IllegalStep> {
        let step = Step {
            evidence,
            previous,
            next: self,
        };
        if self.layout == Layout::Dense && self.cut_anew(previous) {
            return step.new_cut();
        }
        let shards = previous.slots.len().max(self.slots.len());
        for (shard, at) in (0..=u16::MAX).map(ShardId::new).zip(0..shards) {
            let (from, to) = (previous.slots.get(at), self.slots.get(at));
            let legal = match (from, to) {
                (Some(from), Some(to)) => step.is_legal(shard, from, to),
                (None, _) | (_, None) => false,
            };
            if !legal {
                return Err(IllegalStep {
                    shard,
                    from: from.copied(),
                    to: to.copied(),
                });
            }
        }
        Ok(())
    }

    /// Whether a part was granted since `previous`.
    fn cut_anew(&self, previous: &Self) -> bool {
        let tokens = |document: &Self| document.slots.iter().find_map(Slot::token);
        self.slots.len() != previous.slots.len()
            || (self.is_stable() && tokens(self) != tokens(previous))
    }
}

struct Step<'a> {
    evidence: &'a Evidence<'a>,
    previous: &'a Document,
    next: &'a Document,
}

impl Step<'_> {
    /// The table of legal transitions.
    fn is_legal(&self, shard: ShardId, from: &Slot, to: &Slot) -> bool {
        let before = from.owner().and_then(|index| self.previous.member(index));
        let after = to.owner().and_then(|index| self.next.member(index));
        let gone = || self.may_pass(shard, from, before);
        match (from, to) {
            (Slot::Free { .. }, Slot::Free { .. }) => true,
            (Slot::Free { .. }, Slot::Owned { token, .. }) => {
                self.is_fresh(*token) && self.lives(after)
            }
            (Slot::Free { .. }, Slot::Revoking { .. }) => false,
            (Slot::Owned { token, .. }, Slot::Owned { token: now, .. }) => {
                let is_back = || {
                    let same_name = before.map(|life| &life.0) == after.map(|life| &life.0);
                    self.next.layout == Layout::Dense && same_name && gone() && self.lives(after)
                };
                (token == now && (before == after || is_back()))
                    || (self.is_fresh(*now) && gone() && self.lives(after))
            }
            (
                Slot::Owned { token, .. },
                Slot::Revoking {
                    token: now, since, ..
                },
            ) => before == after && token == now && self.is_fresh(*since) && self.lives(before),
            (Slot::Owned { .. } | Slot::Revoking { .. }, Slot::Free { .. }) => gone(),
            (Slot::Revoking { .. }, Slot::Owned { token, .. }) => {
                self.is_fresh(*token) && gone() && self.lives(after)
            }
            (
                Slot::Revoking { token, since, .. },
                Slot::Revoking {
                    token: now,
                    since: still,
                    ..
                },
            ) => before == after && token == now && since == still,
        }
    }

    /// Checks the grant of a new dense cut.
    fn new_cut(&self) -> Result<(), IllegalStep> {
        let refuse = |shard, from, to| Err(IllegalStep { shard, from, to });
        for (shard, from) in self.previous.numbered() {
            let before = from.owner().and_then(|index| self.previous.member(index));
            if before.is_some() && !self.may_pass(shard, from, before) {
                return refuse(shard, Some(*from), None);
            }
        }
        for (shard, to) in self.next.numbered() {
            let after = to.owner().and_then(|index| self.next.member(index));
            let granted = matches!(to, Slot::Owned { token, .. } if self.is_fresh(*token));
            if !granted || !self.lives(after) {
                return refuse(shard, None, Some(*to));
            }
        }
        Ok(())
    }

    /// Whether the owner has certainly stopped working on the shard, because it has acked or ended.
    fn may_pass(&self, shard: ShardId, from: &Slot, owner: Option<&MemberLife>) -> bool {
        let Some(owner) = owner else { return false };
        let state = self.record(owner).map(|member| member.state);
        matches!(state, Some(MemberState::Ended { .. }))
            || self.evidence.ended.contains(owner)
            || self.acked(shard, from, owner)
    }

    fn acked(&self, shard: ShardId, from: &Slot, owner: &MemberLife) -> bool {
        let Slot::Revoking { since, .. } = from else {
            return false;
        };
        let report = self
            .record(owner)
            .and_then(|member| member.report.get(self.evidence.keyspace));
        report.is_some_and(|report| report.seen >= *since && !report.draining.contains(&shard))
    }

    /// Whether the epoch is that of the next document, stamped or not.
    fn is_fresh(&self, epoch: Epoch) -> bool {
        epoch.get() == 0 || epoch > self.previous.epoch
    }

    fn lives(&self, life: Option<&MemberLife>) -> bool {
        let record = life.and_then(|life| self.record(life));
        record.is_some_and(|member| matches!(member.state, MemberState::Live { .. }))
    }

    fn record(&self, life: &MemberLife) -> Option<&Member> {
        self.evidence.snapshot.get(&life.0, life.1)
    }
}
