//! The stored state of one incarnation of a member.

use std::collections::BTreeSet;
use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::object;
use super::timed_record::{clamp, rebase};
use super::unknown::{Unknown, Verbatim};
use crate::member::{EndReason, Heartbeat, Member, MemberState, Profile, Report};
use crate::names::{Keyspace, MemberId};
use crate::numbers::{Incarnation, Instance};
use crate::time::Moment;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberRecord {
    pub(super) instance: Instance,
    pub(super) fixed: bool,
    pub(super) ttl: Duration,
    /// The original TTL, if a repeated join shortened `ttl` without moving `expires`.
    longer_ttl: Option<Duration>,
    pub(super) beat: u64,
    pub(super) expires: Moment,
    pub(super) evicted: bool,
    /// The liveness proof of the member's process (R7).
    pub(super) proof: Option<String>,
    pub(super) tombstone: Option<Tombstone>,
    pub(super) profile: Verbatim<Profile>,
    pub(super) report: Verbatim<Report>,
    unknown: Unknown,
}

/// The parts of a record that a heartbeat changed.
pub(super) struct Changed {
    pub(super) profile: bool,
    pub(super) report: bool,
}

/// How an incarnation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tombstone {
    pub(super) ended_at: Moment,
    /// When the tombstone was created, which starts its retention period.
    pub(super) recorded_at: Moment,
    pub(super) reason: EndReason,
    pub(super) flaps: u32,
    pub(super) unknown: Unknown,
}

#[cfg(feature = "codec")]
object! {
    MemberRecord {
        instance, fixed, ttl, longer_ttl, beat, expires, evicted, proof, tombstone, profile, report;
        ..unknown
    }
}
#[cfg(feature = "codec")]
object! { Tombstone { ended_at, recorded_at, reason, flaps; ..unknown } }

impl MemberRecord {
    pub(super) fn new(instance: Instance, ttl: Duration, now: Moment) -> Self {
        Self {
            instance,
            fixed: false,
            ttl,
            longer_ttl: None,
            beat: 0,
            expires: now + ttl,
            evicted: false,
            proof: None,
            tombstone: None,
            profile: Verbatim::default(),
            report: Verbatim::default(),
            unknown: Unknown::new(),
        }
    }

    /// Keeps the incarnation alive for at least `ttl` from now.
    pub(super) fn extend(&mut self, ttl: Duration, now: Moment) {
        let longest = self.longer_ttl.unwrap_or(self.ttl);
        self.longer_ttl = (longest > ttl).then_some(longest);
        self.ttl = ttl;
        self.expires = self.expires.max(now + ttl);
    }

    pub(super) fn rebase(&mut self, from: Moment, to: Moment) {
        rebase(&mut self.expires, from, to);
        if let Some(tombstone) = &mut self.tombstone {
            rebase(&mut tombstone.ended_at, from, to);
            rebase(&mut tombstone.recorded_at, from, to);
        }
    }

    /// Clamps the timestamps and returns the largest correction. This includes tombstones because a
    /// tombstone dated in the future would prolong the grace period.
    pub(super) fn clamp_to(&mut self, now: Moment) -> Duration {
        match &mut self.tombstone {
            Some(tombstone) => {
                clamp(&mut tombstone.ended_at, now).max(clamp(&mut tombstone.recorded_at, now))
            }
            None => clamp(&mut self.expires, now + self.longer_ttl.unwrap_or(self.ttl)),
        }
    }

    /// Applies a heartbeat and returns what it changed.
    pub(super) fn apply(&mut self, beat: &Heartbeat, now: Moment) -> Changed {
        self.beat = beat.beat;
        self.ttl = beat.ttl;
        self.expires = now + beat.ttl;
        self.longer_ttl = None;
        let mut report = beat.report.clone();
        for (keyspace, reported) in &mut report {
            if let Some(stored) = self.report.get().get(keyspace) {
                reported.seen = reported.seen.max(stored.seen);
            }
        }
        let profile_changed = beat.profile.as_ref().is_some_and(|new| self.profile.set(new));
        let report_changed = self.report.set(&report);
        Changed { profile: profile_changed, report: report_changed }
    }

    /// Returns the keyspaces that this incarnation serves, or served until it drained.
    pub(super) fn keyspaces(&self) -> BTreeSet<&Keyspace> {
        self.profile.get().keyspaces.iter().chain(self.report.get().keys()).collect()
    }

    /// Returns whether a document might refer to this incarnation.
    pub(super) fn may_have_shards(&self) -> bool {
        self.fixed || self.evicted || !self.keyspaces().is_empty()
    }

    pub(super) fn is_live(&self, now: Moment) -> bool {
        self.tombstone.is_none() && self.expires > now
    }

    pub(super) fn is_due(&self, now: Moment) -> bool {
        self.tombstone.is_none() && self.expires <= now
    }

    fn state(&self, now: Moment) -> MemberState {
        match &self.tombstone {
            Some(tombstone) => MemberState::Ended {
                ago: now.since(tombstone.ended_at),
                reason: tombstone.reason,
                flaps: tombstone.flaps,
            },
            None if self.expires <= now => MemberState::Due,
            None => {
                MemberState::Live { expires_in: self.expires.since(now), evicted: self.evicted }
            }
        }
    }

    pub(super) fn member(&self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Member {
        let mut member = Member::new(id.clone(), incarnation, self.instance, self.ttl);
        member.fixed = self.fixed;
        member.beat = self.beat;
        member.state = self.state(now);
        member.profile = self.profile.get().clone();
        member.report = self.report.get().clone();
        member
    }
}
