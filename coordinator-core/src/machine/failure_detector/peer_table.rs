//! The other members, and for how long each has been silent.

use std::collections::BTreeMap;
use std::time::Duration;

use super::message::{HeartbeatBody, HeartbeatMessage, MessageKind};
use crate::member::{MAX_MEMBERS, Member, MemberState};
use crate::names::MemberId;
use crate::numbers::{Incarnation, Instance};
use crate::time::Moment;

/// The effect of a message from another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PeerChange {
    /// Nothing that is visible outside.
    Nothing,
    /// The list of members, or a profile, has changed.
    Changed,
    /// Two live instances use the name. Reported once per instance.
    Duplicate,
    /// There is no room for one more member.
    Full,
}

/// Another member.
#[derive(Debug)]
struct Peer {
    /// The record as of the last heartbeat. Its state is not kept up to date.
    member: Member,
    /// How long it may be silent: its ttl, and at least ours.
    timeout: Duration,
    /// The age of the instance at `heard`. It is a lower bound, because the message may have been
    /// delayed.
    age: Duration,
    heard: Moment,
    /// The start of its silence: its last message, moved forward by the pauses of this process.
    since: Moment,
    joined: Moment,
    /// It was silent for too long, and no message has arrived since to show that our own connection
    /// works.
    suspected: bool,
}

impl Peer {
    fn age_at(&self, now: Moment) -> Duration {
        self.age.saturating_add(now.since(self.heard))
    }

    fn hear(
        &mut self,
        now: Moment,
        message: &HeartbeatMessage,
        beat: &HeartbeatBody,
        min_timeout: Duration,
    ) -> PeerChange {
        if message.beat <= self.member.beat {
            return PeerChange::Nothing;
        }
        self.member.beat = message.beat;
        self.age = self.age_at(now).max(message.age);
        self.heard = now;
        self.since = now;
        self.suspected = false;
        if self.member.profile == beat.profile && self.member.ttl == beat.ttl {
            return PeerChange::Nothing;
        }
        self.member.profile = beat.profile.clone();
        self.member.ttl = beat.ttl;
        self.timeout = beat.ttl.max(min_timeout);
        PeerChange::Changed
    }
}

/// An instance that has left, or was replaced under its name.
#[derive(Debug)]
struct PreviousInstance {
    /// It said goodbye, so any further message of it was delayed. Otherwise a newer instance took
    /// its name.
    left: bool,
    reported: bool,
    heard: Moment,
}

/// The other members. We test our own connection every third of `min_timeout`, so a shorter silence
/// may be our own fault. Therefore no peer has a shorter timeout.
#[derive(Debug)]
pub(super) struct PeerTable {
    min_timeout: Duration,
    peers: BTreeMap<MemberId, Peer>,
    previous: BTreeMap<Instance, PreviousInstance>,
    /// Counts the instances that were seen, to give each an incarnation. The first is our own.
    lives: u64,
}

impl PeerTable {
    pub(super) fn new(min_timeout: Duration) -> Self {
        Self {
            min_timeout,
            peers: BTreeMap::new(),
            previous: BTreeMap::new(),
            lives: 1,
        }
    }

    /// Handles a message from another name than ours.
    pub(super) fn note(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let MessageKind::Beat(beat) = &message.word else {
            return self.goodbye(now, &message.id, message.instance);
        };
        let Some(known) = self.peers.get_mut(&message.id) else {
            return self.add_peer(now, message, beat);
        };
        let (incumbent, joined) = (known.member.instance, known.joined);
        if incumbent == message.instance {
            return known.hear(now, message, beat, self.min_timeout);
        }
        // Of two instances under one name, the one that started later keeps the name.
        let order = (message.age, incumbent).cmp(&(known.age_at(now), message.instance));
        if order.is_lt() && !self.previous.contains_key(&message.instance) {
            self.remember(now, incumbent, false);
            self.peers.remove(&message.id);
            return self.add_peer(now, message, beat);
        }
        // Before that, the message may have been sent before the newer instance started.
        let is_settled = now.since(joined) >= self.min_timeout;
        let previous = self.remember(now, message.instance, false);
        if is_settled && !previous.left && !std::mem::replace(&mut previous.reported, true) {
            return PeerChange::Duplicate;
        }
        PeerChange::Nothing
    }

    /// Removes the peers that have been silent for too long. Called only when a message has
    /// arrived, which proves that our own connection works.
    pub(super) fn expire(&mut self, now: Moment) -> bool {
        let before = self.peers.len();
        self.peers
            .retain(|_, peer| now.since(peer.since) < peer.timeout);
        self.peers.len() < before
    }

    /// Marks the peers that have been silent for too long. Returns whether any is newly marked.
    pub(super) fn suspect(&mut self, now: Moment) -> bool {
        let mut any = false;
        for peer in self.peers.values_mut() {
            if !peer.suspected && now.since(peer.since) >= peer.timeout {
                peer.suspected = true;
                any = true;
            }
        }
        any
    }

    /// When the next peer will have been silent for too long.
    pub(super) fn deadline(&self) -> Option<Moment> {
        let quiet = self.peers.values().filter(|peer| !peer.suspected);
        quiet.map(|peer| peer.since + peer.timeout).min()
    }

    /// Excludes a pause of this process from the silence of all peers.
    pub(super) fn exclude_pause(&mut self, now: Moment, span: Duration) {
        for peer in self.peers.values_mut() {
            peer.since = (peer.since + span).min(now);
            peer.suspected = false;
        }
    }

    /// Starts all timeouts anew.
    pub(super) fn restart_timeouts(&mut self, now: Moment) {
        for peer in self.peers.values_mut() {
            peer.since = now;
            peer.suspected = false;
        }
    }

    pub(super) fn is_suspected(&self, id: &MemberId) -> Option<bool> {
        self.peers.get(id).map(|peer| peer.suspected)
    }

    /// All peers, sorted by name.
    pub(super) fn members(&self, now: Moment) -> impl Iterator<Item = Member> {
        self.peers.values().map(move |peer| Member {
            state: MemberState::Live {
                expires_in: peer.timeout.saturating_sub(now.since(peer.since)),
                evicted: false,
            },
            ..peer.member.clone()
        })
    }

    pub(super) fn check(&self, now: Moment, me: &MemberId) -> Result<(), &'static str> {
        if self.peers.len() >= MAX_MEMBERS || self.previous.len() > MAX_MEMBERS {
            return Err("the table outgrows its bound");
        }
        if self.peers.contains_key(me) {
            return Err("we are one of the others");
        }
        if self.peers.values().any(|peer| peer.since > now) {
            return Err("somebody was heard in the future");
        }
        Ok(())
    }

    fn goodbye(&mut self, now: Moment, id: &MemberId, instance: Instance) -> PeerChange {
        self.remember(now, instance, true);
        if self.peers.get(id).map(|known| known.member.instance) != Some(instance) {
            return PeerChange::Nothing;
        }
        self.peers.remove(id);
        PeerChange::Changed
    }

    fn add_peer(
        &mut self,
        now: Moment,
        message: &HeartbeatMessage,
        beat: &HeartbeatBody,
    ) -> PeerChange {
        let previous = self.previous.get(&message.instance);
        if previous.is_some_and(|previous| previous.left) {
            return PeerChange::Nothing;
        }
        // One place is reserved for ourselves.
        if self.peers.len() + 1 >= MAX_MEMBERS {
            return PeerChange::Full;
        }
        self.previous.remove(&message.instance);
        self.lives += 1;
        let incarnation = Incarnation::new(self.lives);
        let peer = Peer {
            member: Member {
                fixed: beat.fixed,
                beat: message.beat,
                profile: beat.profile.clone(),
                ..Member::new(message.id.clone(), incarnation, message.instance, beat.ttl)
            },
            timeout: beat.ttl.max(self.min_timeout),
            age: message.age,
            heard: now,
            since: now,
            joined: now,
            suspected: false,
        };
        self.peers.insert(message.id.clone(), peer);
        PeerChange::Changed
    }

    fn remember(&mut self, now: Moment, instance: Instance, left: bool) -> &mut PreviousInstance {
        let span = self.min_timeout * 2;
        self.previous
            .retain(|_, previous| now.since(previous.heard) <= span);
        if self.previous.len() >= MAX_MEMBERS && !self.previous.contains_key(&instance) {
            let all = self.previous.iter();
            let oldest = all.min_by_key(|(_, previous)| previous.heard);
            if let Some(oldest) = oldest.map(|(instance, _)| *instance) {
                self.previous.remove(&oldest);
            }
        }
        let previous = self.previous.entry(instance).or_insert(PreviousInstance {
            left,
            reported: false,
            heard: now,
        });
        previous.left |= left;
        previous.heard = now;
        previous
    }
}
