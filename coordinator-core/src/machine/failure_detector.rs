//! A heartbeat failure detector for groups that have only a bus, and no store (G6).
//!
//! Every member sends a heartbeat to all others every third of its ttl, with jitter. It also sends
//! one at once when it joins and when its profile changes, and soon after a newcomer asks for one.
//! A member that was not heard for a ttl is removed. Each member judges by its own clock. Without a
//! store there is no common truth: two members may see different groups for a while after each
//! change, and for as long as the bus is partitioned. ONE-OWNER never rests on this view.
//!
//! # Telling a dead peer from a dead connection
//!
//! A member that hears nothing cannot tell whether all others died or its own connection did. The
//! second is far likelier, so it suspects itself first, as *Lifeguard* (Dadgar, Phillips, Currey,
//! 2017) does for SWIM (Das, Gupta, Motivala, 2002):
//!
//! - A timer alone removes nobody. A peer is removed when **another heartbeat arrives** a ttl after
//!   the peer's last one. That heartbeat may be our own, because the bus delivers it to us as well.
//!   So when a peer has been silent for too long, it becomes a *suspect*, and we send a heartbeat
//!   to test our connection.
//! - If not even our own heartbeats came back for half a ttl, the fault is ours: when the pause
//!   ends, every peer gets a fresh ttl. The same holds after the bus was disconnected. So an outage
//!   of the whole bus removes nobody, and afterwards each member sends one heartbeat, at a random
//!   time.
//! - Time in which this process did not run (it was paused, or its clock jumped) is not counted
//!   against the peers.
//!
//! Nothing else of SWIM is used: a bus reaches all members at once, so there is no need for gossip
//! or for indirect probes. The timeout is a fixed bound and not derived from the distribution of
//! arrival times (as in φ-accrual): a bound can be stated, and tested.
//!
//! # Traffic
//!
//! Heartbeats go to all members. A group of N members therefore costs N² deliveries in a third of a
//! ttl, N of them to each member. Each heartbeat carries the profile, so metadata should be small.
//! A newcomer causes one more heartbeat of each member, spread over a tenth of a ttl, and several
//! newcomers within that time cost no more than one. No member sends more than
//! [`MAX_HEARTBEATS_PER_TTL`] heartbeats per ttl.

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

/// The most heartbeats that a member sends per ttl, whatever happens.
pub const MAX_HEARTBEATS_PER_TTL: u32 = 30;

/// How many other instances under our own name are remembered as reported.
const MAX_DUPLICATES: usize = 64;

/// The identity and the timeout of this member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailureDetectorConfig {
    /// The group.
    pub group: Group,
    /// Our name.
    pub id: MemberId,
    /// This start of our process.
    pub instance: Instance,
    /// Whether the name is static.
    pub fixed: bool,
    /// How long we may be silent before the others remove us. It is also the least timeout that we
    /// apply to the others.
    pub ttl: Duration,
}

impl FailureDetectorConfig {
    /// The largest size on the wire of a heartbeat with this profile, in bytes.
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

    /// The old name of [`Self::max_message_bytes`].
    #[deprecated(note = "renamed to `max_message_bytes`")]
    #[doc(hidden)]
    pub fn weigh(&self, profile: &Profile) -> usize {
        self.max_message_bytes(profile)
    }

    fn message(&self, beat: u64, age: Duration, word: MessageKind) -> HeartbeatMessage {
        HeartbeatMessage {
            group: self.group.clone(),
            id: self.id.clone(),
            instance: self.instance,
            beat,
            age,
            word,
        }
    }
}

/// The input of the failure detector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureDetectorEvent {
    /// The bus delivers messages from now on, or again.
    Connected,
    /// The bus is disconnected.
    Disconnected,
    /// A heartbeat message arrived. Our own ones arrive as well.
    Heard(HeartbeatMessage),
    /// Our profile has changed.
    Announce(Profile),
    /// All work has stopped: leave for good.
    Leave,
    /// A deadline has come.
    Tick,
}

/// The actions that the driver must perform, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FailureDetectorAction {
    /// Send this to all, once. If it is lost or refused, the next heartbeat replaces it.
    Publish(HeartbeatMessage),
    /// A member came or went, or changed its profile: see [`FailureDetector::members`].
    Changed,
    /// Nothing arrives, not even our own heartbeats. Nobody is removed until that changes.
    Isolated,
    /// Messages arrive again.
    Rejoined,
    /// Two live instances use one name. Reported once per hidden instance.
    Duplicate {
        /// The name: ours, or another's.
        id: MemberId,
        /// The instance that is not in the list of members.
        instance: Instance,
    },
    /// There are more than [`MAX_MEMBERS`](crate::MAX_MEMBERS), so this member is left out.
    Crowded {
        /// The member that is left out.
        id: MemberId,
    },
}

/// The state of another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerStatus {
    /// It was heard within its ttl.
    Live,
    /// It was silent for longer. Nothing else has arrived since, so the fault may be ours.
    Suspect,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Not connected yet, or not now.
    Disconnected,
    Listening,
    Left,
}

/// Decides when to send heartbeats, and which members are alive. Does no IO.
#[derive(Debug)]
pub struct FailureDetector {
    config: FailureDetectorConfig,
    profile: Profile,
    random: StdRng,
    phase: Phase,
    started: Moment,
    beats: u64,
    /// We are new, and ask the others for a heartbeat until our own question has come back.
    asking: bool,
    sent_at: Option<Moment>,
    beat_at: Moment,
    /// When to send a heartbeat to test our own connection, because a peer seems silent.
    probe_at: Option<Moment>,
    /// When any message last arrived, our own included. Pauses of this process are added.
    heard_at: Moment,
    /// When the last step ran.
    ran_at: Moment,
    isolated: bool,
    peers: PeerTable,
    /// Other instances under our name that were reported.
    duplicates: BTreeSet<Instance>,
    /// The actions of the present step. Empty between steps.
    actions: Vec<FailureDetectorAction>,
}

impl FailureDetector {
    /// A detector that is not connected yet. It lists this member alone.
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
            started: now,
            beats: 0,
            asking: true,
            sent_at: None,
            beat_at: now,
            probe_at: None,
            heard_at: now,
            ran_at: now,
            isolated: false,
            duplicates: BTreeSet::new(),
            actions: Vec::new(),
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: FailureDetectorEvent) -> Vec<FailureDetectorAction> {
        self.skip_local_pause(now);
        match event {
            FailureDetectorEvent::Connected => self.connected(now),
            FailureDetectorEvent::Disconnected => self.disconnected(),
            FailureDetectorEvent::Heard(message) => self.heard(now, &message),
            FailureDetectorEvent::Announce(profile) => self.announce(now, profile),
            FailureDetectorEvent::Leave => self.leave(now),
            FailureDetectorEvent::Tick => {}
        }
        self.act_if_due(now);
        self.ran_at = now;
        std::mem::take(&mut self.actions)
    }

    /// When the driver must next deliver [`FailureDetectorEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        if self.phase != Phase::Listening {
            return None;
        }
        let isolation = (!self.isolated).then(|| self.heard_at + self.config.ttl);
        let others = [self.probe_at, isolation, self.peers.deadline()];
        let others = others.into_iter().flatten();
        Some(others.fold(self.beat_at, Moment::min))
    }

    /// The members that are alive from our point of view, sorted by name. We are always among them.
    pub fn members(&self, now: Moment) -> Vec<Member> {
        let config = &self.config;
        let me = Member {
            fixed: config.fixed,
            beat: self.beats,
            profile: self.profile.clone(),
            ..Member::new(
                config.id.clone(),
                Incarnation::new(1),
                config.instance,
                config.ttl,
            )
        };
        let mut members: Vec<_> = self.peers.members(now).collect();
        let at = members.partition_point(|other| other.id < me.id);
        members.insert(at, me);
        members
    }

    /// The status of another member. `None` if it was removed, or never heard.
    pub fn peer_status(&self, id: &MemberId) -> Option<PeerStatus> {
        let suspected = self.peers.is_suspected(id)?;
        Some(if suspected {
            PeerStatus::Suspect
        } else {
            PeerStatus::Live
        })
    }

    /// The old name of [`Self::peer_status`].
    #[deprecated(note = "renamed to `peer_status`")]
    #[doc(hidden)]
    pub fn regard(&self, id: &MemberId) -> Option<PeerStatus> {
        self.peer_status(id)
    }

    /// Whether nothing arrives at all, so that the fault is probably ours.
    pub fn is_isolated(&self) -> bool {
        self.isolated
    }

    /// Checks the invariants. For tests, after each step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        if self.heard_at > now || self.sent_at.is_some_and(|at| at > now) {
            return Err("something happened in the future");
        }
        if self.phase == Phase::Listening && self.deadline().is_some_and(|at| at <= now) {
            return Err("a deadline was not moved");
        }
        if self.phase == Phase::Listening && self.beat_at.since(now) > self.beat_interval() {
            return Err("we fall silent");
        }
        if self.phase == Phase::Disconnected && self.sent_at.is_some() && !self.isolated {
            return Err("who is cut off does not suspect itself");
        }
        self.peers.check(now, &self.config.id)
    }

    /// Excludes the time in which this process was paused or its clock jumped: no messages were
    /// read then.
    fn skip_local_pause(&mut self, now: Moment) {
        let Some(due) = self.deadline() else {
            return;
        };
        if now.since(due) > self.short_delay() {
            let lost = now.since(self.ran_at);
            self.heard_at = (self.heard_at + lost).min(now);
            self.peers.exclude_pause(now, lost);
        }
    }

    fn connected(&mut self, now: Moment) {
        if self.phase == Phase::Left {
            return;
        }
        self.phase = Phase::Listening;
        self.heard_at = now;
        self.probe_at = None;
        self.peers.restart_timeouts(now);
        // The others may have removed us. After an outage all members come back at once, so only
        // the first heartbeat ever is sent without a delay.
        self.beat_at = match self.sent_at {
            None => now,
            Some(_) => self.soon(now).max(self.earliest_beat(now)),
        };
    }

    fn disconnected(&mut self) {
        if self.phase == Phase::Left {
            return;
        }
        // Also set if the bus was never reached: then we know no more than after a disconnect.
        self.phase = Phase::Disconnected;
        self.probe_at = None;
        self.enter_isolation();
    }

    fn heard(&mut self, now: Moment, message: &HeartbeatMessage) {
        match self.phase {
            Phase::Left => return,
            // A message arrived, so the bus is connected, whatever was reported last.
            Phase::Disconnected => self.connected(now),
            Phase::Listening => {}
        }
        if now.since(self.heard_at) > self.config.ttl / 2 {
            self.peers.restart_timeouts(now);
        }
        self.heard_at = now;
        self.probe_at = None;
        if std::mem::replace(&mut self.isolated, false) {
            self.actions.push(FailureDetectorAction::Rejoined);
        }
        let asks = matches!(&message.word, MessageKind::Beat(beat) if beat.asks);
        let change = if message.instance == self.config.instance {
            self.asking &= !asks;
            PeerChange::Nothing
        } else {
            if asks {
                self.answer(now);
            }
            self.handle_peer(now, message)
        };
        let gone = self.peers.expire(now);
        if gone || change == PeerChange::Changed {
            self.actions.push(FailureDetectorAction::Changed);
        }
    }

    fn handle_peer(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let (id, instance) = (message.id.clone(), message.instance);
        let change = if id == self.config.id {
            self.handle_duplicate(now, message)
        } else {
            self.peers.note(now, message)
        };
        match change {
            PeerChange::Nothing | PeerChange::Changed => {}
            PeerChange::Duplicate => self
                .actions
                .push(FailureDetectorAction::Duplicate { id, instance }),
            PeerChange::Full => self.actions.push(FailureDetectorAction::Crowded { id }),
        }
        change
    }

    /// Handles a message of another instance under our own name. It is no duplicate if it may be
    /// the last message of an older start that has just ended.
    fn handle_duplicate(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let ours = now.since(self.started);
        let lives =
            message.word != MessageKind::Goodbye && (message.age < ours || ours >= self.config.ttl);
        if lives
            && self.duplicates.len() < MAX_DUPLICATES
            && self.duplicates.insert(message.instance)
        {
            return PeerChange::Duplicate;
        }
        PeerChange::Nothing
    }

    /// Sends a heartbeat soon, one for all who ask meanwhile.
    fn answer(&mut self, now: Moment) {
        let soon = self.soon(now);
        let earliest_beat = self.sent_at.map_or(soon, |sent| sent + self.short_delay());
        self.beat_at = self.beat_at.min(soon.max(earliest_beat));
    }

    fn announce(&mut self, now: Moment, profile: Profile) {
        if self.phase == Phase::Left || profile == self.profile {
            return;
        }
        self.profile = profile;
        self.beat_at = self.beat_at.min(self.earliest_beat(now));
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
        if now.since(self.heard_at) >= self.config.ttl {
            self.enter_isolation();
        }
        if self.peers.suspect(now) && self.probe_at.is_none() {
            // At a random time, so that the first member to do so shows to all that the bus works.
            self.probe_at = Some(self.soon(now).max(self.earliest_beat(now)));
        }
        if now >= self.beat_at || self.probe_at.is_some_and(|at| now >= at) {
            self.beat(now);
        }
    }

    fn beat(&mut self, now: Moment) {
        self.beats += 1;
        let word = MessageKind::Beat(HeartbeatBody {
            ttl: self.config.ttl,
            asks: self.asking,
            fixed: self.config.fixed,
            profile: self.profile.clone(),
        });
        self.actions
            .push(FailureDetectorAction::Publish(self.message(now, word)));
        self.sent_at = Some(now);
        self.probe_at = None;
        let beat_interval = self.beat_interval();
        let range = beat_interval * 4 / 5..=beat_interval;
        self.beat_at = now + self.random.random_range(range);
    }

    fn enter_isolation(&mut self) {
        if !std::mem::replace(&mut self.isolated, true) {
            self.actions.push(FailureDetectorAction::Isolated);
        }
    }

    fn message(&self, now: Moment, word: MessageKind) -> HeartbeatMessage {
        let age = now.since(self.started);
        self.config.message(self.beats, age, word)
    }

    /// A third of the ttl, so that two lost heartbeats in a row cost nothing.
    fn beat_interval(&self) -> Duration {
        self.config.ttl / 3
    }

    /// A tenth of a ttl.
    fn short_delay(&self) -> Duration {
        self.config.ttl / 10
    }

    fn soon(&mut self, now: Moment) -> Moment {
        let most = self.short_delay();
        now + self.random.random_range(Duration::from_micros(1)..=most)
    }

    /// The earliest time at which the rate limit allows another heartbeat.
    fn earliest_beat(&self, now: Moment) -> Moment {
        let least = self.config.ttl / MAX_HEARTBEATS_PER_TTL;
        self.sent_at.map_or(now, |sent| now.max(sent + least))
    }
}

#[cfg(test)]
#[path = "failure_detector_tests.rs"]
mod tests;
