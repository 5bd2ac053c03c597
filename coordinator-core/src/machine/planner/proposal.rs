//! A proposed document and the members it was planned for.

use super::Summary;
use super::next_deadline::NextDeadline;
use super::view::{OwnerStatus, Participant, PlanningView};
use crate::document::{Document, MemberLife};
use crate::time::Moment;

/// A proposed document, before encoding.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) document: Document,
    pub(super) ended: Vec<MemberLife>,
    pub(super) summary: Summary,
    /// Whether the proposal only reassigns acked shards while more acks are expected. If so,
    /// waiting briefly may avoid an extra swap.
    pub(super) awaits_more_acks: bool,
}

/// The members in the current plan, and when that set last changed (S6).
#[derive(Debug, Clone, Default)]
pub(super) struct PlannedMembers {
    participants: Option<Vec<Participant>>,
    changed_at: Option<Moment>,
}

impl PlannedMembers {
    /// Returns the members to plan for. Joins that closely follow a change are deferred: this
    /// returns the previous set and schedules a deadline for accepting them.
    pub(super) fn update(
        &mut self,
        view: &PlanningView<'_>,
        next_deadline: &mut NextDeadline,
    ) -> Vec<Participant> {
        let now = view.input.now;
        let wanted = &view.participants;
        let interval = view.input.config.reshard_interval;
        let accept_at = self.changed_at.map(|changed_at| changed_at + interval);
        match (&self.participants, accept_at) {
            (Some(participants), _) if participants == wanted => {}
            (Some(participants), Some(accept_at))
                if now < accept_at && only_joins(view, participants) =>
            {
                next_deadline.at(accept_at);
                return participants.clone();
            }
            (Some(_) | None, _) => self.accept(now, wanted.clone()),
        }
        wanted.clone()
    }

    /// Adopts a new set of members. The initial set doesn't count as a change.
    pub(super) fn accept(&mut self, now: Moment, participants: Vec<Participant>) {
        if self.participants.replace(participants).is_some() {
            self.changed_at = Some(now);
        }
    }
}

/// Returns whether all changes since `before` can be deferred. Changes must be applied immediately
/// if a member has left, died, stopped serving or become ineligible for shards, or if a shard's
/// owner has recovered. So must an uncordon, or the planner would keep emptying that member.
fn only_joins(view: &PlanningView<'_>, before: &[Participant]) -> bool {
    fn find<'a>(
        participants: &'a [Participant],
        member_key: &MemberLife,
    ) -> Option<&'a Participant> {
        let index = participants
            .binary_search_by(|participant| participant.member_key.cmp(member_key))
            .ok()?;
        participants.get(index)
    }

    let stays = |participant: &Participant| {
        find(&view.participants, &participant.member_key).is_some_and(|current| {
            let stopped_receiving = participant.receives && !current.receives;
            current.availability == participant.availability
                && !stopped_receiving
                && current.cordoned == participant.cordoned
        })
    };
    let owners = view.owners(OwnerStatus::Live);
    let is_new_participant = |member_key: &&MemberLife| {
        find(&view.participants, member_key).is_some() && find(before, member_key).is_none()
    };
    before.iter().all(stays) && !owners.iter().any(is_new_participant)
}
