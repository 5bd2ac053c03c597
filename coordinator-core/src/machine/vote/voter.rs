//! The voter's side of an election by vote: the votes and promises that it gives.

use rand::Rng;

use super::{Action, Body, ClockReading, Leader, LeaderId, Promise, Role, Vote};
use crate::names::MemberId;
use crate::time::Moment;

impl<R: Rng> Vote<R> {
    /// Answers a pre-vote by the same test as a vote. Changes no vote and no promise (V6).
    pub(super) fn pre_vote(&mut self, at: ClockReading, from: MemberId, asked: LeaderId) {
        if !self.is_voter() {
            return;
        }
        let granted = self.would_vote(at, asked);
        if granted {
            // Let the candidate go first: two that ask at once may both fail.
            self.yield_to(at.now);
        }
        let body = Body::PreVoteReply {
            term: asked.term,
            granted,
            highest: self.highest.max(self.term),
        };
        self.actions.push(reply(from, asked, body));
    }

    pub(super) fn vote(
        &mut self,
        at: ClockReading,
        from: MemberId,
        asked: LeaderId,
        release: Option<LeaderId>,
    ) {
        if !self.is_voter() {
            return;
        }
        if let Some(release) = release {
            // The successor's request may arrive before the resignation of its predecessor.
            self.void_promises_to(release);
        }
        let again = matches!(self.voted, Some((_, voted)) if voted == asked);
        let granted = (again && self.is_free(at)) || self.would_vote(at, asked);
        if granted && !again {
            self.enter_term(at.now, asked.term);
            self.voted = Some((from.clone(), asked));
            self.postpone_campaign(at.now);
        }
        let body = Body::VoteReply {
            term: asked.term,
            granted,
            highest: self.highest.max(self.term),
        };
        self.actions.push(reply(from, asked, body));
        // Remembered even if the vote was refused, so that our next campaign uses a higher term.
        self.highest = self.highest.max(asked.term);
    }

    /// Whether the voter may vote: once per term, and not while a promise lasts, whichever leader
    /// it was made to (V1, V4, V6).
    fn would_vote(&self, at: ClockReading, asked: LeaderId) -> bool {
        let unvoted = self.voted.is_none() && self.leader_of_term.is_none();
        let fresh = asked.term > self.term || (asked.term == self.term && unvoted);
        fresh && self.is_free(at)
    }

    /// Answers a heartbeat. An ack is a promise to this leader. While a promise to another leader
    /// lasts, no ack is given, not even for a higher term: the other leader may rest its trust on
    /// that promise (V1).
    pub(super) fn heartbeat(
        &mut self,
        at: ClockReading,
        from: MemberId,
        leader_id: LeaderId,
        seq: u64,
        leads: bool,
    ) {
        if self.ended == Some(leader_id) {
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
            // It notes the term, but does not answer: it may have made a promise before its start.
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
        let promised_to_another = (self.promise)
            .is_some_and(|promise| at.steady < promise.until && promise.to != leader_id);
        let other_leader = leader_id.term == self.term
            && (self.leader_of_term).is_some_and(|leader| leader != leader_id);
        !self.abstains(at) && leader_id.term >= self.term && !promised_to_another && !other_leader
    }

    pub(super) fn follow(&mut self, at: ClockReading, leader_id: LeaderId) {
        let own = leader_id.instance == self.config.instance;
        if !own {
            self.become_follower(at.now);
        }
        self.enter_term(at.now, leader_id.term);
        self.leader_of_term = Some(leader_id);
        let until = at.steady + self.config.trust.ttl();
        self.promise = Some(Promise {
            to: leader_id,
            until,
        });
        self.postpone_campaign(at.now);
    }

    /// Enters a term that is higher than ours.
    pub(super) fn enter_term(&mut self, now: Moment, term: u64) {
        if term <= self.term {
            return;
        }
        self.term = term;
        self.highest = self.highest.max(term);
        self.voted = None;
        self.leader_of_term = None;
        self.become_follower(now);
    }

    /// Ends a campaign, or a leadership that was never confirmed.
    fn become_follower(&mut self, now: Moment) {
        match std::mem::replace(&mut self.role, Role::Following) {
            Role::Following | Role::PreVoting(_) => {}
            Role::Campaigning(_) => self.postpone_campaign(now),
            Role::Leading(state) => self.depose(now, state.term),
        }
    }

    /// Notes the present leader. This informs observers, and binds nobody.
    pub(super) fn observe(&mut self, now: Moment, member: MemberId, leader_id: LeaderId) {
        let known = self.leader.as_ref().map(|leader| leader.reign);
        if known.is_some_and(|known| known.term > leader_id.term) {
            return;
        }
        let until = now + self.config.trust.ttl();
        self.leader = Some(Leader {
            member,
            reign: leader_id,
            until,
        });
        if known != Some(leader_id) {
            self.actions.push(Action::Changed);
        }
    }

    pub(super) fn resigned(
        &mut self,
        at: ClockReading,
        leader_id: LeaderId,
        next: Option<MemberId>,
    ) {
        let followed = (self.promise).is_some_and(|promise| promise.to == leader_id);
        self.void_promises_to(leader_id);
        self.forget_leader_if(|leader| leader.reign == leader_id);
        self.highest = self.highest.max(leader_id.term);
        // Members that lead, campaign or follow another leader are not concerned.
        if !followed || self.role != Role::Following || !self.is_free(at) {
            return;
        }
        let least = match next {
            Some(next) if next == self.config.me => {
                return self.campaign_as_successor(at, leader_id);
            }
            // The named successor goes first, then everybody.
            Some(_) => self.config.trust.ttl() / 2,
            None => std::time::Duration::ZERO,
        };
        let wait = self.draw(least, self.hand_over_spread());
        self.campaign_after(at.now, wait);
    }

    /// Postpones our campaign, so that another candidate gets its answers first. The delay is
    /// limited: candidates that ask again and again without hearing the answers must not block
    /// those that would hear them.
    fn yield_to(&mut self, now: Moment) {
        if self.role == Role::Following {
            let window = self.config.trust.ttl();
            let pause = self.draw(window / 4, self.hand_over_spread());
            let asked = (now + pause).min(self.yields_until);
            self.campaign_at = self.campaign_at.max(asked);
        }
    }
}

/// The answer to the instance that asked.
fn reply(to: MemberId, LeaderId { instance, .. }: LeaderId, body: Body) -> Action {
    Action::Send { to, instance, body }
}
