//! The members that a plan counts on, and the document that it proposes.

use super::Summary;
use super::next_deadline::NextDeadline;
use super::view::{OwnerStatus, Participant, PlanningView};
use crate::document::{Document, MemberLife};
use crate::time::Moment;

/// A proposed document, not encoded yet.
#[derive(Debug)]
pub(super) struct Proposal {
    pub(super) document: Document,
    pub(super) ended: Vec<MemberLife>,
    pub(super) summary: Summary,
    /// Whether it only passes on shards that were acked, and more acks are expected. Then a short
    /// wait saves a swap.
    pub(super) gathering: bool,
}

/// The members that the current plan counts on, and when that set last changed (S6).
#[derive(Debug, Clone, Default)]
pub(super) struct PlannedMembers {
    participants: Option<Vec<Participant>>,
    changed_at: Option<Moment>,
}

impl PlannedMembers {
    /// Returns the members to plan with. If others join soon after a change, returns the previous
    /// set, and sets `next_deadline` to when they are accepted.
    pub(super) fn update(
        &mut self,
        view: &PlanningView<'_>,
        next_deadline: &mut NextDeadline,
    ) -> Vec<Participant> {
        let (now, wanted) = (view.input.now, &view.participants);
        let interval = view.input.config.reshard_interval;
        let ripe = self.changed_at.map(|changed_at| changed_at + interval);
        match (&self.participants, ripe) {
            (Some(participants), _) if participants == wanted => {}
            (Some(participants), Some(ripe)) if now < ripe && only_joins(view, participants) => {
                next_deadline.at(ripe);
                return participants.clone();
            }
            (Some(_) | None, _) => self.accept(now, wanted.clone()),
        }
        wanted.clone()
    }

    /// Plans with these members from now on. The first set does not count as a change.
    pub(super) fn accept(&mut self, now: Moment, participants: Vec<Participant>) {
        if self.participants.replace(participants).is_some() {
            self.changed_at = Some(now);
        }
    }
}

/// Whether everything that has happened since `before` can wait. It cannot if a member left, died,
/// stopped serving or may no longer receive shards, or if a member is back that still owns a shard.
fn only_joins(view: &PlanningView<'_>, before: &[Participant]) -> bool {
    fn find<'a>(participants: &'a [Participant], life: &MemberLife) -> Option<&'a Participant> {
        let at = participants.binary_search_by(|participant| participant.life.cmp(life));
        participants.get(at.ok()?)
    }
    let stays = |participant: &Participant| {
        let now = find(&view.participants, &participant.life);
        now.is_some_and(|now| {
            now.availability == participant.availability && now.receives >= participant.receives
        })
    };
    let owners = view.owners(OwnerStatus::Live);
    let known = |life: &&MemberLife| {
        find(&view.participants, life).is_none() || find(before, life).is_some()
    };
    before.iter().all(stays) && owners.iter().all(known)
}
