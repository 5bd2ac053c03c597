//! Tracks peers and how long each has been silent.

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
    /// No visible change.
    Nothing,
    /// The member list or a profile changed.
    Changed,
    /// Two live instances use the name. Reported once per instance.
    Duplicate,
    /// The table is full.
    Full,
}

#[derive(Debug)]
struct Peer {
    /// The member record as of the last heartbeat. Its `state` field is not kept up to date.
    member: Member,
    /// The greater of the peer's TTL and our own.
    timeout: Duration,
    /// The instance's uptime at `received_at`. This is a lower bound because the message may have
    /// been delayed.
    age: Duration,
    received_at: Moment,
    /// When the peer's last message arrived, adjusted for local pauses.
    silent_since: Moment,
    joined_at: Moment,
    /// Whether the peer has timed out but we haven't yet received a message confirming that our own
    /// connection works.
    suspected: bool,
}

impl Peer {
    fn age_at(&self, now: Moment) -> Duration {
        self.age.saturating_add(now.since(self.received_at))
    }

    fn update(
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
        self.received_at = now;
        self.silent_since = now;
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

/// An instance that left or was replaced by another with the same name.
#[derive(Debug)]
struct PreviousInstance {
    /// Whether the instance sent a goodbye message, in which case any further messages from it are
    /// stale.
    has_left: bool,
    reported: bool,
    received_at: Moment,
}

/// The other members of the group.
///
/// Peer timeouts are at least `min_timeout`. We only verify our own connection three times per
/// `min_timeout`, so with a shorter timeout we could mistake a local fault for a dead peer.
#[derive(Debug)]
pub(super) struct PeerTable {
    min_timeout: Duration,
    peers: BTreeMap<MemberId, Peer>,
    previous: BTreeMap<Instance, PreviousInstance>,
    /// The last incarnation assigned. Incarnations are local to this table, and ours is 1.
    last_incarnation: u64,
}

impl PeerTable {
    pub(super) fn new(min_timeout: Duration) -> Self {
        Self { min_timeout, peers: BTreeMap::new(), previous: BTreeMap::new(), last_incarnation: 1 }
    }

    /// Handles a message from a member with a different name than ours.
    pub(super) fn handle_message(&mut self, now: Moment, message: &HeartbeatMessage) -> PeerChange {
        let MessageKind::Beat(beat) = &message.word else {
            return self.goodbye(now, &message.id, message.instance);
        };
        let Some(peer) = self.peers.get_mut(&message.id) else {
            return self.add_peer(now, message, beat);
        };
        let incumbent = peer.member.instance;
        let joined_at = peer.joined_at;
        if incumbent == message.instance {
            return peer.update(now, message, beat, self.min_timeout);
        }

        // If two instances share a name, the newer one wins. Ties go to the higher instance id.
        let is_newer = (message.age, incumbent) < (peer.age_at(now), message.instance);
        if is_newer && !self.previous.contains_key(&message.instance) {
            self.remember(now, incumbent);
            self.peers.remove(&message.id);
            return self.add_peer(now, message, beat);
        }

        // Until one timeout period has elapsed, this could be a delayed message from before the
        // restart.
        let is_settled = now.since(joined_at) >= self.min_timeout;
        let previous = self.remember(now, message.instance);
        if is_settled && !previous.has_left && !previous.reported {
            previous.reported = true;
            return PeerChange::Duplicate;
        }
        PeerChange::Nothing
    }

    /// Removes peers that have timed out. Call this only after receiving a message, which proves
    /// that our own connection works.
    pub(super) fn expire(&mut self, now: Moment) -> bool {
        let before = self.peers.len();
        self.peers.retain(|_, peer| now.since(peer.silent_since) < peer.timeout);
        self.peers.len() < before
    }

    /// Marks timed-out peers as suspect, and returns whether there are any new suspects.
    pub(super) fn suspect(&mut self, now: Moment) -> bool {
        let mut has_new_suspects = false;
        for peer in self.peers.values_mut() {
            if !peer.suspected && now.since(peer.silent_since) >= peer.timeout {
                peer.suspected = true;
                has_new_suspects = true;
            }
        }
        has_new_suspects
    }

    /// Returns when the next peer times out.
    pub(super) fn deadline(&self) -> Option<Moment> {
        self.peers
            .values()
            .filter(|peer| !peer.suspected)
            .map(|peer| peer.silent_since + peer.timeout)
            .min()
    }

    /// Extends every peer's timeout by the length of a local pause.
    pub(super) fn exclude_pause(&mut self, now: Moment, duration: Duration) {
        for peer in self.peers.values_mut() {
            peer.silent_since = (peer.silent_since + duration).min(now);
            peer.suspected = false;
        }
    }

    pub(super) fn restart_timeouts(&mut self, now: Moment) {
        for peer in self.peers.values_mut() {
            peer.silent_since = now;
            peer.suspected = false;
        }
    }

    pub(super) fn is_suspected(&self, id: &MemberId) -> Option<bool> {
        self.peers.get(id).map(|peer| peer.suspected)
    }

    /// Returns all peers, sorted by name.
    pub(super) fn members(&self, now: Moment) -> impl Iterator<Item = Member> {
        self.peers.values().map(move |peer| Member {
            state: MemberState::Live {
                expires_in: peer.timeout.saturating_sub(now.since(peer.silent_since)),
                evicted: false,
            },
            ..peer.member.clone()
        })
    }

    pub(super) fn check(&self, now: Moment, me: &MemberId) -> Result<(), &'static str> {
        if self.peers.len() >= MAX_MEMBERS || self.previous.len() > MAX_MEMBERS {
            return Err("the peer table exceeds its size limit");
        }
        if self.peers.contains_key(me) {
            return Err("the peer table contains this member");
        }
        if self.peers.values().any(|peer| peer.silent_since > now) {
            return Err("a peer's last message is in the future");
        }
        Ok(())
    }

    fn goodbye(&mut self, now: Moment, id: &MemberId, instance: Instance) -> PeerChange {
        self.remember(now, instance).has_left = true;
        if self.peers.get(id).map(|peer| peer.member.instance) != Some(instance) {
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
        if self.previous.get(&message.instance).is_some_and(|previous| previous.has_left) {
            return PeerChange::Nothing;
        }
        // This member counts toward the limit too.
        if self.peers.len() + 1 >= MAX_MEMBERS {
            return PeerChange::Full;
        }

        self.previous.remove(&message.instance);
        self.last_incarnation += 1;
        let incarnation = Incarnation::new(self.last_incarnation);
        let peer = Peer {
            member: Member {
                fixed: beat.fixed,
                beat: message.beat,
                profile: beat.profile.clone(),
                ..Member::new(message.id.clone(), incarnation, message.instance, beat.ttl)
            },
            timeout: beat.ttl.max(self.min_timeout),
            age: message.age,
            received_at: now,
            silent_since: now,
            joined_at: now,
            suspected: false,
        };
        self.peers.insert(message.id.clone(), peer);
        PeerChange::Changed
    }

    fn remember(&mut self, now: Moment, instance: Instance) -> &mut PreviousInstance {
        let retention = self.min_timeout * 2;
        self.previous.retain(|_, previous| now.since(previous.received_at) <= retention);
        if self.previous.len() >= MAX_MEMBERS && !self.previous.contains_key(&instance) {
            let oldest = self.previous.iter().min_by_key(|(_, previous)| previous.received_at);
            if let Some((&oldest, _)) = oldest {
                self.previous.remove(&oldest);
            }
        }
        let previous = self.previous.entry(instance).or_insert(PreviousInstance {
            has_left: false,
            reported: false,
            received_at: now,
        });
        previous.received_at = now;
        previous
    }
}
