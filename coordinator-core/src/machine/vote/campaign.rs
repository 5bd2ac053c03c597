//! The candidate's side of a vote-based election.

use std::collections::BTreeSet;

use rand::Rng;

use super::leader::LeaderState;
use super::{Action, Body, ClockReading, Electorate, LeaderId, Role, Vote};
use crate::names::MemberId;
use crate::numbers::next_number;
use crate::time::Moment;

/// The votes a candidate has collected so far.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Ballot {
    pub(super) term: u64,
    pub(super) requested_at: Moment,
    pub(super) granted: BTreeSet<MemberId>,
}

impl<R: Rng> Vote<R> {
    pub(super) fn campaign_if_due(&mut self, at: ClockReading) {
        let due = at.now >= self.campaign_at && self.is_free(at);
        if !self.may_campaign() || !due {
            return;
        }
        // Any previous ballot has failed by now. Start a new one with a higher term than any we
        // have seen.
        self.postpone_campaign(at.now);
        let Some(ballot) = self.ballot(at) else {
            return; // Term numbers are exhausted (K2).
        };
        let term = ballot.term;
        self.role = Role::PreVoting(ballot);
        self.actions.push(Action::Broadcast(Body::PreVote { term }));
        self.count_pre_votes(at);
    }

    /// Campaigns immediately because the resigning leader named us as its successor (V7).
    pub(super) fn campaign_as_successor(&mut self, at: ClockReading, predecessor: LeaderId) {
        if self.wants_to_lead && self.is_voter() && !self.abstains(at) {
            self.postpone_campaign(at.now);
            self.ask_for_votes(at, Some(predecessor));
        }
    }

    pub(super) fn pre_vote_granted(&mut self, at: ClockReading, from: MemberId, term: u64) {
        if let Role::PreVoting(ballot) = &mut self.role
            && ballot.term == term
        {
            ballot.granted.insert(from);
            self.count_pre_votes(at);
        }
    }

    fn count_pre_votes(&mut self, at: ClockReading) {
        if let Role::PreVoting(ballot) = &self.role
            && self.is_quorum(&ballot.granted)
        {
            self.ask_for_votes(at, None);
        }
    }

    /// Starts a new term, votes for this member, and requests votes from the others.
    fn ask_for_votes(&mut self, at: ClockReading, release: Option<LeaderId>) {
        if !self.is_free(at) {
            return; // We have promised to follow a leader since the pre-vote started.
        }
        let Some(ballot) = self.ballot(at) else {
            return;
        };
        let term = ballot.term;
        self.term = term;
        self.highest = self.highest.max(term);
        self.voted_for = Some((self.config.me.clone(), self.own_id(term)));
        self.leader_of_term = None;
        self.role = Role::Campaigning(ballot);
        self.actions.push(Action::Broadcast(Body::VoteRequest { term, release }));
        self.count_votes();
    }

    pub(super) fn vote_granted(&mut self, at: ClockReading, from: MemberId, term: u64) {
        if let Role::Campaigning(ballot) = &mut self.role
            && ballot.term == term
            && at.now < ballot.requested_at + self.config.trust.window()
        {
            ballot.granted.insert(from);
            self.count_votes();
        }
    }

    /// Becomes leader if a quorum has voted for us. The trust window doesn't open until a quorum
    /// acks a heartbeat (V2).
    fn count_votes(&mut self) {
        if let Role::Campaigning(ballot) = &self.role
            && self.is_quorum(&ballot.granted)
        {
            let term = ballot.term;
            self.role = Role::Leading(LeaderState::new(term, ballot.requested_at));
            self.won_term = Some(term);
            self.actions.push(Action::Won { term });
        }
    }

    /// Creates a ballot for a term higher than any we have seen. The term number is never lower
    /// than the wall-clock timestamp, so terms keep increasing even if all members restart (V5).
    fn ballot(&self, at: ClockReading) -> Option<Ballot> {
        let highest_seen = self.highest.max(self.term);
        let term = next_number(Some(highest_seen), at.wall_millis, self.floor)?;
        Some(Ballot {
            term,
            requested_at: at.now,
            granted: BTreeSet::from([self.config.me.clone()]),
        })
    }

    pub(super) fn is_quorum(&self, names: &BTreeSet<MemberId>) -> bool {
        let counted = match &self.config.electorate {
            Electorate::Fixed(_) => names.len(),
            // Count only ourselves and the members that are still visible.
            Electorate::Seen(seen) => {
                names.iter().filter(|&name| seen.contains(name) || *name == self.config.me).count()
            }
        };
        counted >= self.quorum()
    }

    /// Stops campaigning, and resigns if our leadership was never confirmed.
    pub(super) fn stand_down(&mut self, at: ClockReading) {
        self.wants_to_lead = false;
        match &self.role {
            Role::PreVoting(_) | Role::Campaigning(_) => self.role = Role::Following,
            Role::Leading(state) if state.trusted_until.is_none() && self.confirming.is_empty() => {
                self.resign(at, state.term, None);
            }
            Role::Following | Role::Leading(_) => {}
        }
    }
}
