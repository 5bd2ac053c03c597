//! The voter's side of a vote-based election: casting votes and making promises.

use rand::Rng;

use super::{Action, Body, ClockReading, Leader, LeaderId, Promise, Role, Vote};
use crate::names::MemberId;
use crate::time::Moment;

impl<R: Rng> Vote<R> {
    /// Replies to a pre-vote using the same criteria as a real vote, without committing to anything
    /// (V6).
    pub(super) fn pre_vote(&mut self, at: ClockReading, from: MemberId, candidate: LeaderId) {
        if !self.is_voter() {
            return;
        }
        let granted = self.would_vote(at, candidate);
        if granted {
            // Let this candidate go first, to avoid a split vote.
            self.yield_to(at.now);
        }
        let body = Body::PreVoteReply {
            term: candidate.term,
            granted,
            highest: self.highest.max(self.term),
        };
        self.actions.push(reply(from, candidate, body));
    }

    pub(super) fn vote(
        &mut self,
        at: ClockReading,
        from: MemberId,
        candidate: LeaderId,
        release: Option<LeaderId>,
    ) {
        if !self.is_voter() {
            return;
        }
        if let Some(release) = release {
            // The successor's request may arrive before its predecessor's resignation.
            self.void_promises_to(release);
        }
        let is_repeated = matches!(self.voted_for, Some((_, voted_for)) if voted_for == candidate);
        let granted = (is_repeated && self.is_free(at)) || self.would_vote(at, candidate);
        if granted && !is_repeated {
            self.enter_term(at.now, candidate.term);
            self.voted_for = Some((from.clone(), candidate));
            self.postpone_campaign(at.now);
        }
        let body =
            Body::VoteReply { term: candidate.term, granted, highest: self.highest.max(self.term) };
        self.actions.push(reply(from, candidate, body));
        // Record the term even if we denied the vote, so that our next campaign uses a higher one.
        self.highest = self.highest.max(candidate.term);
    }

    /// Returns whether we may vote. We vote once per term, and never while bound by a promise (V1,
    /// V4, V6).
    fn would_vote(&self, at: ClockReading, candidate: LeaderId) -> bool {
        let unvoted = self.voted_for.is_none() && self.leader_of_term.is_none();
        let fresh = candidate.term > self.term || (candidate.term == self.term && unvoted);
        fresh && self.is_free(at)
    }

    /// Replies to a heartbeat. An ack is a promise, so we don't ack while we have an unexpired
    /// promise to a different leader, even if this heartbeat has a higher term. That leader may be
    /// relying on our promise (V1).
    pub(super) fn heartbeat(
        &mut self,
        at: ClockReading,
        from: MemberId,
        leader_id: LeaderId,
        seq: u64,
        leads: bool,
    ) {
        if self.resigned_leader == Some(leader_id) {
            return; // The leader has resigned, and this heartbeat was delayed.
        }
        self.highest = self.highest.max(leader_id.term);
        if leads {
            self.observe(at.now, from.clone(), leader_id);
        }
        if !self.is_voter() {
            return;
        }
        let acked = self.may_follow(at, leader_id);
        if acked {
            self.follow(at, leader_id);
        } else if self.abstains(at) {
            // Record the term but don't reply, because we may have made a promise before
            // restarting.
            return self.enter_term(at.now, leader_id.term);
        }
        let body = Body::HeartbeatReply {
            term: leader_id.term,
            seq,
            acked,
            highest: self.highest.max(self.term),
        };
        self.actions.push(reply(from, leader_id, body));
    }

    pub(super) fn may_follow(&self, at: ClockReading, leader_id: LeaderId) -> bool {
        let promised_to_another = self
            .promise
            .is_some_and(|promise| at.steady < promise.until && promise.to != leader_id);
        let other_leader = leader_id.term == self.term
            && self.leader_of_term.is_some_and(|leader| leader != leader_id);
        !self.abstains(at) && leader_id.term >= self.term && !promised_to_another && !other_leader
    }

    pub(super) fn follow(&mut self, at: ClockReading, leader_id: LeaderId) {
        let is_self = leader_id.instance == self.config.instance;
        if !is_self {
            self.become_follower(at.now);
        }
        self.enter_term(at.now, leader_id.term);
        self.leader_of_term = Some(leader_id);
        let until = at.steady + self.config.trust.ttl();
        self.promise = Some(Promise { to: leader_id, until });
        self.postpone_campaign(at.now);
    }

    /// Advances to `term` if it is higher than ours.
    pub(super) fn enter_term(&mut self, now: Moment, term: u64) {
        if term <= self.term {
            return;
        }
        self.term = term;
        self.highest = self.highest.max(term);
        self.voted_for = None;
        self.leader_of_term = None;
        self.become_follower(now);
    }

    /// Abandons a campaign or an unconfirmed term.
    fn become_follower(&mut self, now: Moment) {
        match std::mem::replace(&mut self.role, Role::Following) {
            Role::Following | Role::PreVoting(_) => {}
            Role::Campaigning(_) => self.postpone_campaign(now),
            Role::Leading(state) => self.depose(now, state.term),
        }
    }

    /// Records the current leader for observers, without promising to follow it.
    pub(super) fn observe(&mut self, now: Moment, member: MemberId, leader_id: LeaderId) {
        let previous_leader = self.leader.as_ref().map(|leader| leader.reign);
        if previous_leader.is_some_and(|previous| previous.term > leader_id.term) {
            return;
        }
        let until = now + self.config.trust.ttl();
        self.leader = Some(Leader { member, reign: leader_id, until });
        if previous_leader != Some(leader_id) {
            self.actions.push(Action::Changed);
        }
    }

    pub(super) fn resigned(
        &mut self,
        at: ClockReading,
        leader_id: LeaderId,
        next: Option<MemberId>,
    ) {
        let was_following = self.promise.is_some_and(|promise| promise.to == leader_id);
        self.void_promises_to(leader_id);
        self.forget_leader_if(|leader| leader.reign == leader_id);
        self.highest = self.highest.max(leader_id.term);
        // The resignation doesn't affect us if we are leading, campaigning or following a different
        // leader.
        if !was_following || self.role != Role::Following || !self.is_free(at) {
            return;
        }
        let min_delay = match next {
            Some(next) if next == self.config.me => {
                return self.campaign_as_successor(at, leader_id);
            }
            // Give the named successor a head start.
            Some(_) => self.config.trust.ttl() / 2,
            None => std::time::Duration::ZERO,
        };
        let wait = self.random_delay(min_delay, self.handoff_spread());
        self.campaign_after(at.now, wait);
    }

    /// Postpones our campaign to let another candidate finish first. The total delay is capped, so
    /// that candidates that can't receive replies don't block the election.
    fn yield_to(&mut self, now: Moment) {
        if self.role == Role::Following {
            let window = self.config.trust.ttl();
            let delay = self.random_delay(window / 4, self.handoff_spread());
            let delayed = (now + delay).min(self.yields_until);
            self.campaign_at = self.campaign_at.max(delayed);
        }
    }
}

/// Addresses a reply to the requesting instance.
fn reply(to: MemberId, LeaderId { instance, .. }: LeaderId, body: Body) -> Action {
    Action::Send { to, instance, body }
}
