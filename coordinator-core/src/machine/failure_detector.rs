//! A heartbeat failure detector for groups that have a bus but no membership store (G6).
//!
//! Each member broadcasts a heartbeat about three times per TTL, with jitter. It also sends one
//! immediately when it joins or changes its profile, and shortly after a new member requests one. A
//! member is removed once it has been silent for a full TTL, as measured on the observer's clock.
//!
//! Without a store there is no authoritative view. Members may disagree briefly after each change,
//! and for as long as the bus is partitioned. ONE-OWNER never depends on this view.
//!
//! # Distinguishing a dead peer from a dead connection
//!
//! If a member receives nothing, either all its peers have died or its own connection has failed.
//! The latter is far more likely, so the member suspects itself first, as in the *Lifeguard*
//! extensions (Dadgar, Phillips, Currey, 2017) to SWIM (Das, Gupta, Motivala, 2002):
//!
//! - A timeout alone never removes a peer. The peer is removed only when **some other heartbeat
//!   arrives** at least one TTL after the peer's last heartbeat. Our own heartbeats count because
//!   the bus echoes them. When a peer times out, we mark it *suspect* and send a heartbeat to probe
//!   our connection.
//! - If we receive no heartbeats (not even our own) for half a TTL, we assume a local fault and
//!   reset every peer's timeout once the fault clears. We do the same after a reconnect. As a
//!   result, no members are removed during a full bus outage, and each member sends a single,
//!   randomly delayed heartbeat afterward.
//! - Time lost to local process pauses and clock jumps doesn't count toward a peer's timeout.
//!
//! The rest of SWIM isn't needed: a broadcast bus makes gossip and indirect probes unnecessary.
//! Unlike in a φ-accrual detector, the timeout is fixed, which gives a bound that can be documented
//! and tested.
//!
//! # Traffic
//!
//! In a group of N members, each receives N messages per heartbeat interval, for a total of N².
//! Every heartbeat carries the sender's profile, so metadata should be small. A new member triggers
//! one extra heartbeat from each peer, spread over 10% of the TTL. Other members that join within
//! the same window don't trigger additional heartbeats. No member sends more than
//! [`MAX_HEARTBEATS_PER_TTL`] heartbeats per TTL.

#[cfg(test)]
mod fleet_tests;
mod message;
mod peer_table;

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

pub use message::{HeartbeatBody, HeartbeatMessage, MessageKind};

use crate::member::{Member, Profile};
use crate::names::{Group, MemberId};
use crate::numbers::{Incarnation, Instance};
use crate::time::Moment;
use peer_table::{PeerChange, PeerTable};

/// The hard limit on heartbeats sent by one member per TTL.
pub const MAX_HEARTBEATS_PER_TTL: u32 = 30;

/// The maximum number of duplicates (other instances with this member's name) to track and report.
const MAX_DUPLICATES: usize = 64;

/// This member's identity and timeout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureDetectorConfig {
    /// The group.
    pub group: Group,
    /// This member's name.
    pub id: MemberId,
    /// This member's process instance.
    pub instance: Instance,
    /// Whether the name is static.
    pub fixed: bool,
    /// How long this member can go without sending a heartbeat before its peers remove it. This is
    /// also the minimum timeout it applies to its peers.
    pub ttl: Duration,
}

impl FailureDetectorConfig {
    /// Returns the maximum encoded size of a heartbeat with this profile, in bytes.
    pub fn max_message_bytes(&self, profile: &Profile) -> usize {
        let beat = HeartbeatBody {
            ttl: self.ttl,
            asks: true,
            fixed: self.fixed,
            profile: profile.clone(),
        };
        let message = self.message(u64::MAX, Duration::MAX, MessageKind::Beat(beat));
        message.to_bytes().len()
    }

    fn message(&self, beat: u64, age: Duration, kind: MessageKind) -> HeartbeatMessage {
        HeartbeatMessage {
            group: self.group.clone(),
            id: self.id.clone(),
            instance: self.instance,
            beat,
            age,
            word: kind,
        }
    }
}

/// An input to the failure detector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureDetectorEvent {
    /// The bus has connected or reconnected.
    Connected,
    /// The bus is disconnected.
    Disconnected,
    /// A heartbeat message arrived, possibly our own.
    Heard(HeartbeatMessage),
    /// Our profile has changed.
    Announce(Profile),
    /// All work has stopped, so leave the group permanently.
    Leave,
    /// The deadline was reached.
    Tick,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureDetectorAction {
    /// Broadcast this message. Don't retry on failure, because the next heartbeat supersedes it.
    Publish(HeartbeatMessage),
    /// A member joined, left or changed its profile. See [`FailureDetector::members`].
    Changed,
    /// This member has stopped receiving messages, including its own. It won't remove any peers
    /// until it recovers.
    Isolated,
    /// This member is receiving messages again.
    Rejoined,
    /// Two live instances share a name. Reported once per shadowed instance.
    Duplicate {
        /// The shared name, which may be our own.
        id: MemberId,
        /// The instance omitted from the member list.
        instance: Instance,
    },
    /// A member was ignored because the group has reached [`MAX_MEMBERS`](crate::MAX_MEMBERS).
    Crowded {
        /// The ignored member.
        id: MemberId,
    },
}

/// A peer's status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerStatus {
    /// The peer sent a heartbeat within its TTL.
    Live,
    /// The peer has timed out, but no other messages have arrived since then, so our own connection
    /// may be at fault.
    Suspect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Disconnected,
    Listening,
    Left,
}

/// Decides when to send heartbeats and which members are alive.
#[derive(Debug)]
pub struct FailureDetector {
    config: FailureDetectorConfig,
    profile: Profile,
    random: StdRng,
    phase: Phase,
    started_at: Moment,
    beats: u64,
    /// Whether our heartbeats request a reply from peers. Cleared once the bus echoes such a
    /// request.
    requests_replies: bool,
    sent_at: Option<Moment>,
    next_heartbeat_at: Moment,
    /// When to probe our own connection after a peer times out.
    probe_at: Option<Moment>,
    /// When we last received a message from any member, including ourselves. Adjusted for local
    /// pauses.
    received_at: Moment,
    /// When the last step ran.
    last_step_at: Moment,
    isolated: bool,
    peers: PeerTable,
    /// Other instances that use our name and have already been reported.
    duplicates: BTreeSet<Instance>,
    /// Actions collected during the current step.
    actions: Vec<FailureDetectorAction>,
}

impl FailureDetector {
    /// Creates a detector that is disconnected and has no known peers.
    pub fn new(
        config: FailureDetectorConfig,
        profile: Profile,
        random: StdRng,
        now: Moment,
    ) -> Self {
        Self {
            peers: PeerTable::new(config.ttl),
            config,
            profile,
            random,
            phase: Phase::Disconnected,
            started_at: now,
            beats: 0,
            requests_replies: true,
            sent_at: None,
            next_heartbeat_at: now,
            probe_at: None,
            received_at: now,
            last_step_at: now,
            isolated: false,
            duplicates: BTreeSet::new(),
            actions: Vec::new(),
        }
    }

    /// Handles an event and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: FailureDetectorEvent) -> Vec<FailureDetectorAction> {
        self.skip_local_pause(now);
        match event {
            FailureDetectorEvent::Connected => self.connected(now),
            FailureDetectorEvent::Disconnected => self.disconnected(),
            FailureDetectorEvent::Heard(message) => self.received(now, &message),
            FailureDetectorEvent::Announce(profile) => self.announce(now, profile),
            FailureDetectorEvent::Leave => self.leave(now),
            FailureDetectorEvent::Tick => {}
        }
        self.act_if_due(now);
        self.last_step_at = now;
        std::mem::take(&mut self.actions)
    }

    /// Returns when the driver must next deliver [`FailureDetectorEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        if self.phase != Phase::Listening {
            return None;
        }
        let isolation = (!self.isolated).then(|| self.received_at + self.config.ttl);
        [Some(self.next_heartbeat_at), self.probe_at, isolation, self.peers.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the members we consider alive, including ourselves, sorted by name.
    pub fn members(&self, now: Moment) -> Vec<Member> {
        let config = &self.config;
        let me = Member {
            fixed: config.fixed,
            beat: self.beats,
            profile: self.profile.clone(),
            ..Member::new(config.id.clone(), Incarnation::new(1), config.instance, config.ttl)
        };
        let mut members: Vec<_> = self.peers.members(now).collect();
        let index = members.partition_point(|other| other.id < me.id);
        members.insert(index, me);
        members
    }

    /// Returns a peer's status, or `None` if it is unknown or was removed.
    pub fn peer_status(&self, id: &MemberId) -> Option<PeerStatus> {
        let suspected = self.peers.is_suspected(id)?;
        Some(if suspected { PeerStatus::Suspect } else { PeerStatus::Live })
    }

    /// Returns whether all messages have stopped arriving, which suggests a local fault.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// Checks the invariants. Tests call this after every step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        if self.received_at > now || self.sent_at.is_some_and(|at| at > now) {
            return Err("a timestamp is in the future");
        }
        if self.phase == Phase::Listening && self.deadline().is_some_and(|at| at <= now) {
            return Err("the deadline did not advance");
        }
        if self.phase == Phase::Listening
            && self.next_heartbeat_at.since(now) > self.beat_interval()
        {
            return Err("the next heartbeat is scheduled too late");
        }
        if self.phase == Phase::Disconnected && self.sent_at.is_some() && !self.isolated {
            return Err("disconnected but not marked as isolated");
        }
        self.peers.check(now, &self.config.id)
    }

    /// Compensates for a process pause or clock jump, during which we couldn't read messages.
    fn skip_local_pause(&mut self, now: Moment) {
        let Some(due) = self.deadline() else {
            return;
        };
        if now.since(due) > self.short_delay() {
            let pause = now.since(self.last_step_at);
            self.received_at = (self.received_at + pause).min(now);
            self.peers.exclude_pause(now, pause);
        }
    }

    fn connected(&mut self, now: Moment) {
        if self.phase == Phase::Left {
            return;
        }
        self.phase = Phase::Listening;
        self.received_at = now;
        self.probe_at = None;
        self.peers.restart_timeouts(now);
        // Peers may have removed us. All members reconnect together after an outage, so add jitter
        // unless this is our very first heartbeat.
        self.next_heartbeat_at = match self.sent_at {
            None => now,
            Some(_) => self.soon(now).max(self.earliest_beat(now)),
        };
    }

    fn disconnected(&mut self) {
        if self.phase == Phase::Left {
            return;
        }
        // Treat a failed first connection like a disconnect.
        self.phase = Phase::Disconnected;
        self.probe_at = None;
        self.enter_isolation();
    }

    fn received(&mut self, now: Moment, message: &HeartbeatMessage) {
        match self.phase {
            Phase::Left => return,
            // Receiving a message proves that the bus is connected.
            Phase::Disconnected => self.connected(now),
            Phase::Listening => {}
        }
        if now.since(self.received_at) > self.config.ttl / 2 {
            self.peers.restart_timeouts(now);
        }
        self.received_at = now;
        self.probe_at = None;
        if self.isolated {
            self.isolated = false;
            self.actions.push(FailureDetectorAction::Rejoined);
        }

        let requests_reply = matches!(&message.word, MessageKind::Beat(beat) if beat.asks);
        let change = if message.instance == self.config.instance {
            if requests_reply {
                self.requests_replies = false;
            }
            PeerChange::Nothing
        } else {
            if requests_reply {
                self.schedule_reply(now);
            }
            self.handle_peer(now, message)
        };
        let any_expired = self.peers.expire(now);
        if any_expired || change == PeerChange::Changed {
            self.actions.push(FailureDetectorAction::Changed);
        }
    }

    fn handle_peer(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let id = message.id.clone();
        let instance = message.instance;
        let change = if id == self.config.id {
            self.handle_duplicate(now, message)
        } else {
            self.peers.handle_message(now, message)
        };
        match change {
            PeerChange::Nothing | PeerChange::Changed => {}
            PeerChange::Duplicate => {
                self.actions.push(FailureDetectorAction::Duplicate { id, instance });
            }
            PeerChange::Full => self.actions.push(FailureDetectorAction::Crowded { id }),
        }
        change
    }

    /// Handles a message from another instance with our name. The instance isn't reported as a
    /// duplicate if the message could be a delayed one from before we restarted.
    fn handle_duplicate(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let uptime = now.since(self.started_at);
        let may_predate_restart = message.age >= uptime && uptime < self.config.ttl;
        let is_live = message.word != MessageKind::Goodbye && !may_predate_restart;
        if !is_live || self.duplicates.len() >= MAX_DUPLICATES {
            return PeerChange::Nothing;
        }
        let is_new = self.duplicates.insert(message.instance);
        if is_new { PeerChange::Duplicate } else { PeerChange::Nothing }
    }

    /// Schedules one early heartbeat in reply to all pending requests.
    fn schedule_reply(&mut self, now: Moment) {
        let soon = self.soon(now);
        let earliest_beat = self.sent_at.map_or(soon, |sent| sent + self.short_delay());
        self.next_heartbeat_at = self.next_heartbeat_at.min(soon.max(earliest_beat));
    }

    fn announce(&mut self, now: Moment, profile: Profile) {
        if self.phase == Phase::Left || profile == self.profile {
            return;
        }
        self.profile = profile;
        self.next_heartbeat_at = self.next_heartbeat_at.min(self.earliest_beat(now));
        self.actions.push(FailureDetectorAction::Changed);
    }

    fn leave(&mut self, now: Moment) {
        if self.phase == Phase::Listening {
            self.beats += 1;
            let goodbye = self.message(now, MessageKind::Goodbye);
            self.actions.push(FailureDetectorAction::Publish(goodbye));
        }
        self.phase = Phase::Left;
    }

    fn act_if_due(&mut self, now: Moment) {
        if self.phase != Phase::Listening {
            return;
        }
        if now.since(self.received_at) >= self.config.ttl {
            self.enter_isolation();
        }
        let has_new_suspects = self.peers.suspect(now);
        if has_new_suspects && self.probe_at.is_none() {
            // Add jitter so that one member probes first. Its heartbeat shows the other members
            // that the bus is working.
            self.probe_at = Some(self.soon(now).max(self.earliest_beat(now)));
        }
        if now >= self.next_heartbeat_at || self.probe_at.is_some_and(|at| now >= at) {
            self.beat(now);
        }
    }

    fn beat(&mut self, now: Moment) {
        self.beats += 1;
        let kind = MessageKind::Beat(HeartbeatBody {
            ttl: self.config.ttl,
            asks: self.requests_replies,
            fixed: self.config.fixed,
            profile: self.profile.clone(),
        });
        self.actions.push(FailureDetectorAction::Publish(self.message(now, kind)));
        self.sent_at = Some(now);
        self.probe_at = None;
        let beat_interval = self.beat_interval();
        let range = beat_interval * 4 / 5..=beat_interval;
        self.next_heartbeat_at = now + self.random.random_range(range);
    }

    fn enter_isolation(&mut self) {
        if !self.isolated {
            self.isolated = true;
            self.actions.push(FailureDetectorAction::Isolated);
        }
    }

    fn message(&self, now: Moment, kind: MessageKind) -> HeartbeatMessage {
        let age = now.since(self.started_at);
        self.config.message(self.beats, age, kind)
    }

    /// Returns a third of the TTL, so that two consecutive heartbeats can be lost without a
    /// timeout.
    fn beat_interval(&self) -> Duration {
        self.config.ttl / 3
    }

    fn short_delay(&self) -> Duration {
        self.config.ttl / 10
    }

    fn soon(&mut self, now: Moment) -> Moment {
        let max = self.short_delay();
        now + self.random.random_range(Duration::from_micros(1)..=max)
    }

    /// Returns the earliest time the rate limit allows another heartbeat.
    fn earliest_beat(&self, now: Moment) -> Moment {
        let min_interval = self.config.ttl / MAX_HEARTBEATS_PER_TTL;
        self.sent_at.map_or(now, |sent| now.max(sent + min_interval))
    }
}

#[cfg(test)]
mod tests;
