//! Moves stalled work away from the member that reported it (N4).

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::next_deadline::NextDeadline;
use super::view::{Participant, PlanningView};
use crate::document::{Document, MemberLife, Slot};
use crate::numbers::ShardId;
use crate::time::Moment;

/// A penalty lasts for this many stall limits or TTLs, whichever is longer.
const PENALTY_FACTOR: u32 = 4;

/// How many members one shard can penalize at a time. Without a limit, work that hangs everywhere
/// would stop the whole fleet from receiving shards.
const MAX_PENALTIES_PER_SHARD: usize = 3;

/// The members that each shard recently stalled on, newest first, and when their penalties end.
#[derive(Debug, Clone, Default)]
pub(super) struct StallPenalties(BTreeMap<ShardId, Vec<(MemberLife, Moment)>>);

impl StallPenalties {
    /// Records new stalls, and stops the penalized participants from receiving shards.
    pub(super) fn apply(
        &mut self,
        view: &PlanningView<'_>,
        mut participants: Vec<Participant>,
        next_deadline: &mut NextDeadline,
    ) -> Vec<Participant> {
        let now = view.input.now;
        let config = view.input.config;
        let period = config.stall_limit.unwrap_or_default().max(config.ttl);
        self.0.retain(|_, penalties| {
            penalties.retain(|(_, until)| now < *until);
            !penalties.is_empty()
        });
        for (shard, owner) in view.stalled() {
            let penalties = self.0.entry(shard).or_default();
            penalties.retain(|(member, _)| member != owner);
            penalties.insert(0, (owner.clone(), now + period.saturating_mul(PENALTY_FACTOR)));
            penalties.truncate(MAX_PENALTIES_PER_SHARD);
        }

        let mut penalty_ends = BTreeMap::new();
        for (member, until) in self.0.values().flatten() {
            let end = penalty_ends.entry(member).or_insert(*until);
            *end = (*end).max(*until);
        }
        next_deadline.at_any(penalty_ends.values().min().copied());

        // If every eligible member is penalized, exempt the ones that stalled the longest ago.
        // Otherwise, `earliest_end` is `None`, which sorts before every penalty.
        let penalty_end =
            |participant: &Participant| penalty_ends.get(&participant.member_key).copied();
        let earliest_end = participants
            .iter()
            .filter(|participant| participant.receives && participant.weight > 0)
            .map(penalty_end)
            .min()
            .flatten();
        for participant in &mut participants {
            if penalty_end(participant) > earliest_end {
                participant.receives = false;
            }
        }
        participants
    }
}

/// Marks stalled shards as free, so that the strategy chooses new owners for them. Use the result
/// only to compute targets: the shards must still be revoked and acked.
pub(super) fn without_stalled<'a>(
    view: &PlanningView<'_>,
    document: &'a Document,
) -> Cow<'a, Document> {
    let mut document = Cow::Borrowed(document);
    for (shard, _) in view.stalled() {
        if let Some(slot) = document.to_mut().slots.get_mut(usize::from(shard.get())) {
            *slot = Slot::Free { reserved: None };
        }
    }
    document
}
