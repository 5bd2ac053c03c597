//! The leader's side of a vote-based election: heartbeats, acks and the trust window.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::Rng;

use super::{Action, Body, ClockReading, Role, Vote};
use crate::names::MemberId;
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// The state of a member that has won an election.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct LeaderState {
    pub(super) term: u64,
    /// When the vote request was sent. The term ends unless a quorum confirms it within `T` of that
    /// time (V3).
    requested_at: Moment,
    pub(super) trusted_until: Option<Moment>,
    seq: u64,
    /// Heartbeats that may still extend the trust window, each with its own set of acks (V2).
    rounds: BTreeMap<u64, Round>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Round {
    sent_at: Moment,
    acks: BTreeSet<MemberId>,
}

/// A pending request to confirm the leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Confirmation {
    /// The sequence number of the first heartbeat sent after the request.
    from_seq: u64,
    pub(super) until: Moment,
}

impl LeaderState {
    pub(super) fn new(term: u64, requested_at: Moment) -> Self {
        Self { term, requested_at, trusted_until: None, seq: 0, rounds: BTreeMap::new() }
    }

    /// Returns when the term ends unless a quorum acks another heartbeat.
    pub(super) fn deadline(&self, timing: &LeaseTiming) -> Moment {
        self.trusted_until.unwrap_or(timing.until(self.requested_at))
    }

    pub(super) fn check(&self, timing: &LeaseTiming) -> Result<(), String> {
        let newest = self.rounds.values().next_back().map(|round| round.sent_at);
        match (self.trusted_until, newest) {
            (Some(until), Some(sent_at)) if until > timing.until(sent_at) => Err(format!(
                "trusted until {until:?}, beyond the window of the last heartbeat sent at \
                 {sent_at:?}"
            )),
            _ => Ok(()),
        }
    }
}

impl<R: Rng> Vote<R> {
    /// Ends a term that has expired or was never confirmed. It can't be revived (V3).
    pub(super) fn expire_term(&mut self, at: ClockReading) {
        let timing = self.config.trust;
        match &mut self.role {
            Role::Following | Role::PreVoting(_) => {}
            Role::Campaigning(ballot) => {
                if at.now >= timing.until(ballot.requested_at) {
                    self.role = Role::Following;
                }
            }
            Role::Leading(state) if at.now >= state.deadline(&timing) => {
                let term = state.term;
                self.role = Role::Following;
                self.depose(at.now, term);
            }
            Role::Leading(state) => {
                state.rounds.retain(|_, round| at.now < timing.until(round.sent_at));
                self.repeat(at);
            }
        }
        for (request, _) in self.confirming.extract_if(.., |_, waiting| at.now >= waiting.until) {
            self.actions.push(Action::Refused { request });
        }
    }

    /// Reports the end of our term. The caller must already have changed the role.
    pub(super) fn depose(&mut self, now: Moment, term: u64) {
        self.postpone_campaign(now);
        for request in std::mem::take(&mut self.confirming).into_keys() {
            self.actions.push(Action::Refused { request });
        }
        self.actions.push(Action::Deposed { term });
    }

    /// Sends a new heartbeat because earlier acks don't prove that we are still the leader.
    pub(super) fn confirm(&mut self, at: ClockReading, request: u64) {
        let Role::Leading(state) = &self.role else {
            self.actions.push(Action::Refused { request });
            return;
        };
        let from_seq = state.seq + 1;
        let until = at.now + self.config.trust.ttl();
        self.confirming.insert(request, Confirmation { from_seq, until });
        self.beat(at);
    }

    /// Retries an unconfirmed heartbeat as a new round, so that one lost message doesn't end the
    /// term.
    fn repeat(&mut self, at: ClockReading) {
        if self.repeat_at().is_some_and(|due| at.now >= due) {
            self.beat(at);
        }
    }

    pub(super) fn repeat_at(&self) -> Option<Moment> {
        let Role::Leading(state) = &self.role else {
            return None;
        };
        let newest = state.rounds.values().next_back()?;
        if self.confirming.is_empty() {
            return None;
        }
        Some(newest.sent_at + self.repeat_interval())
    }

    /// Returns the heartbeat retry interval, which bounds traffic (V10).
    fn repeat_interval(&self) -> Duration {
        self.config.trust.ttl() / 6
    }

    fn beat(&mut self, at: ClockReading) {
        let Role::Leading(state) = &mut self.role else {
            return;
        };
        state.seq += 1;
        let term = state.term;
        let seq = state.seq;
        let leads = state.trusted_until.is_some();
        state.rounds.insert(seq, Round { sent_at: at.now, acks: BTreeSet::new() });
        self.actions.push(Action::Broadcast(Body::Heartbeat { term, seq, leads }));

        // The leader's own ack is subject to the same rule as any other voter's (V1).
        let own_id = self.own_id(term);
        if self.may_follow(at, own_id) {
            self.follow(at, own_id);
            self.acked(at, self.config.me.clone(), term, seq);
        }
    }

    /// Records an ack. Once a quorum has acked, the trust window extends to `T` after the heartbeat
    /// was sent (V2).
    pub(super) fn acked(&mut self, at: ClockReading, from: MemberId, term: u64, seq: u64) {
        let Role::Leading(state) = &mut self.role else {
            return;
        };
        if state.term != term {
            return;
        }
        let Some(round) = state.rounds.get_mut(&seq) else {
            return; // The heartbeat is too old to extend the trust window.
        };
        round.acks.insert(from);
        let sent_at = round.sent_at;
        let acks = round.acks.clone();
        if self.is_quorum(&acks) {
            self.confirmed(at, term, seq, sent_at);
        }
    }

    fn confirmed(&mut self, at: ClockReading, term: u64, seq: u64, sent_at: Moment) {
        let until = self.config.trust.until(sent_at);
        let Role::Leading(state) = &mut self.role else {
            return;
        };
        let is_first_confirmation = state.trusted_until.is_none();
        state.trusted_until = state.trusted_until.max(Some(until));
        for (request, _) in self.confirming.extract_if(.., |_, waiting| waiting.from_seq <= seq) {
            self.actions.push(Action::Confirmed { request, term });
        }
        let own_id = self.own_id(term);
        self.observe(at.now, self.config.me.clone(), own_id);
        if is_first_confirmation {
            // Announce the confirmed leader now instead of waiting for the next renewal.
            self.beat(at);
        }
    }

    /// Announces that our work has stopped, which releases voters from their promises (V7).
    pub(super) fn resign(&mut self, at: ClockReading, term: u64, next: Option<MemberId>) {
        if self.won_term != Some(term) {
            // We never won this term, have already resigned from it, or have since won a later one.
            return;
        }
        self.won_term = None;
        let own_id = self.own_id(term);
        if let Role::Leading(state) = &self.role
            && state.term == term
        {
            self.role = Role::Following;
            self.depose(at.now, term);
        }
        self.void_promises_to(own_id);
        self.forget_leader_if(|leader| leader.reign == own_id);
        self.actions.push(Action::Broadcast(Body::Resigned { term, next }));
    }
}
