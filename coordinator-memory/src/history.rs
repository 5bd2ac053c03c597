//! The history of the store in true time, with which a test can check whether leases overlapped.

use std::collections::VecDeque;
use std::time::Duration;

use coordinator_core::{
    EndReason, Epoch, FencingToken, Group, Incarnation, Instance, Key, Keyspace, MemberId,
    MemoryId, Position, ShardId,
};

/// One event of the store, and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The true time since the store was made. Clocks that a test has set do not affect it.
    pub at: Duration,
    /// The event.
    pub event: Event,
}

/// An event of the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A lease was granted. A repeated claim is recorded once.
    Granted {
        /// The key.
        key: Key,
        /// The new holder.
        owner: MemberId,
        /// The process of the holder.
        instance: Instance,
        /// The token of the grant.
        token: FencingToken,
        /// How long the lease lasts unless it is renewed.
        ttl: Duration,
    },
    /// A lease was renewed, or a holder registered it again after a data loss (I6).
    Renewed {
        /// The key.
        key: Key,
        /// The holder.
        owner: MemberId,
        /// The token of the grant.
        token: FencingToken,
        /// How long the lease lasts from now.
        ttl: Duration,
    },
    /// A lease was released. An expiry is not recorded: it follows from the last `ttl`.
    Released {
        /// The key.
        key: Key,
        /// The former holder.
        owner: MemberId,
        /// The token of the grant.
        token: FencingToken,
    },
    /// The record of a released or expired lease was deleted (K3). Only observers see it.
    LeaseRemoved {
        /// The key.
        key: Key,
        /// Its last token.
        token: FencingToken,
    },
    /// A member joined.
    Joined {
        /// The group.
        group: Group,
        /// The name of the member.
        id: MemberId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// A member left.
    Ended {
        /// The group.
        group: Group,
        /// The name of the member.
        id: MemberId,
        /// Its incarnation.
        incarnation: Incarnation,
        /// Why it ended.
        reason: EndReason,
    },
    /// A member was evicted.
    Evicted {
        /// The group.
        group: Group,
        /// The name of the member.
        id: MemberId,
        /// Its incarnation.
        incarnation: Incarnation,
    },
    /// The assignment of a keyspace was replaced.
    Swapped {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The epoch of the new assignment.
        epoch: Epoch,
        /// The incarnations that the new assignment counts as ended.
        ended: Vec<(MemberId, Incarnation)>,
    },
    /// A member sent a heartbeat. Only observers see it: heartbeats are too many to record.
    Beat {
        /// The group.
        group: Group,
        /// The name of the member.
        id: MemberId,
        /// Its incarnation.
        incarnation: Incarnation,
        /// How long it lives from now without another heartbeat.
        ttl: Duration,
    },
    /// A shard was claimed, and its position was read. Only observers see it.
    Loaded {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The token of the claim.
        token: FencingToken,
        /// The position, if one was stored.
        position: Option<Position>,
    },
    /// A position was stored. Only observers see it.
    Saved {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The token of the owner that stored it.
        token: FencingToken,
        /// The position.
        position: Position,
    },
    /// The store lost all or some of its data.
    MemoryLost {
        /// The new store identity.
        memory: MemoryId,
    },
}

/// The latest events, up to a limit.
#[derive(Debug)]
pub(crate) struct History {
    entries: VecDeque<Entry>,
    limit: usize,
}

impl History {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            entries: VecDeque::new(),
            limit,
        }
    }

    pub(crate) fn record(&mut self, entry: Entry) {
        if self.limit == 0 {
            return;
        }
        if self.entries.len() == self.limit {
            self.entries.pop_front();
        }
        self.entries.push_back(entry);
    }

    pub(crate) fn entries(&self) -> Vec<Entry> {
        self.entries.iter().cloned().collect()
    }
}
