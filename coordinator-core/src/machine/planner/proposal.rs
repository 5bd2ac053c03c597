//! A proposed document and the members it was planned for.

use std::collections::BTreeMap;

use super::Summary;
use super::next_deadline::NextDeadline;
use super::view::{OwnerStatus, Participant, PlanningInput, PlanningView};
use crate::document::{Document, MemberKey, MemberLife};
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
    /// When each member was added, unless it was in the initial set.
    added_at: BTreeMap<MemberLife, Moment>,
    /// Until this time, departures don't make room for waiting members. See [`Self::candidates`].
    closed_until: Option<Moment>,
}

impl PlannedMembers {
    /// Returns the members that the next dense split may include.
    ///
    /// A departure forces a split, which normally includes the waiting members too. But a process in
    /// a crash loop would then admit its own successor every time. So if a member departs within an
    /// interval of being added, the others wait for the rest of that interval.
    pub(super) fn candidates(
        &mut self,
        view: &PlanningView<'_>,
        next_deadline: &mut NextDeadline,
    ) -> Vec<Participant> {
        let PlanningInput { now, config, .. } = view.input;
        let before = self.participants.as_deref().unwrap_or_default();
        let departed =
            before.iter().filter(|old| find(&view.participants, &old.member_key).is_none());
        // The minimum is `None`, or in the past, if a long-standing member has departed.
        let interval_ends = departed.map(|old| {
            self.added_at.get(&old.member_key).map(|added_at| *added_at + config.reshard_interval)
        });
        if let Some(earliest) = interval_ends.min() {
            self.closed_until = earliest;
        }
        self.closed_until = self.closed_until.filter(|until| now < *until);

        let mut candidates = view.participants.clone();
        if self.closed_until.is_some() {
            candidates.retain(|current| {
                let may_reclaim = !config.grace_period.is_zero()
                    && before.iter().any(|old| old.member_key.id() == current.member_key.id());
                may_reclaim || find(before, &current.member_key).is_some()
            });
            if !candidates.iter().any(|member| member.receives && member.weight > 0) {
                self.closed_until = None;
                return view.participants.clone();
            }
        }
        next_deadline.at_any(self.closed_until);
        candidates
    }

    /// Returns the members to plan for. Joins that closely follow a change are deferred: this
    /// returns the previous set and schedules a deadline for accepting them.
    pub(super) fn update(
        &mut self,
        view: &PlanningView<'_>,
        wanted: &[Participant],
        next_deadline: &mut NextDeadline,
    ) -> Vec<Participant> {
        let now = view.input.now;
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
            (Some(_) | None, _) => self.accept(now, wanted.to_vec()),
        }
        wanted.to_vec()
    }

    /// Adopts a new set of members. The initial set doesn't count as a change.
    pub(super) fn accept(&mut self, now: Moment, participants: Vec<Participant>) {
        if let Some(before) = &self.participants {
            for Participant { member_key, .. } in &participants {
                if find(before, member_key).is_none() {
                    let added_at = self.predecessor_added_at(member_key).unwrap_or(now);
                    self.added_at.insert(member_key.clone(), added_at);
                }
            }
            self.added_at.retain(|member_key, _| find(&participants, member_key).is_some());
            // A change that leaves members waiting must not make them wait longer.
            if self.closed_until.is_none() {
                self.changed_at = Some(now);
            }
        }
        self.participants = Some(participants);
    }

    /// A member that reclaims its shard while others wait isn't a new addition. Otherwise, each of
    /// its restarts would extend their wait.
    fn predecessor_added_at(&self, member_key: &MemberLife) -> Option<Moment> {
        self.closed_until?;
        self.added_at.iter().find(|(old, _)| old.id() == member_key.id()).map(|(_, at)| *at)
    }
}

/// Returns whether all changes since `before` can be deferred. Changes must be applied immediately
/// if a member has left, died, stopped serving or become ineligible for shards, or if a shard's
/// owner has recovered. So must an uncordon, or the planner would keep emptying that member.
fn only_joins(view: &PlanningView<'_>, before: &[Participant]) -> bool {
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

fn find<'a>(participants: &'a [Participant], member_key: &MemberLife) -> Option<&'a Participant> {
    let index =
        participants.binary_search_by(|participant| participant.member_key.cmp(member_key)).ok()?;
    participants.get(index)
}
