//! A log of store events that lets tests check properties such as mutual exclusion. It covers lease
//! restoration (I6) and cleanup (K3).

use std::collections::VecDeque;
use std::time::Duration;

use coordinator_core::{
    EndReason, Epoch, FencingToken, Group, Incarnation, Instance, Key, Keyspace, MemberId,
    MemoryId, Position, ShardId,
};

/// A timestamped store event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The time since the store was created, unaffected by injected clock faults.
    pub at: Duration,
    /// The event.
    pub event: Event,
}

/// A change in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A lease was granted. Retrying the same claim doesn't record another event.
    Granted {
        /// The key.
        key: Key,
        /// The new holder.
        owner: MemberId,
        /// The holder's process.
        instance: Instance,
        /// The lease's fencing token.
        token: FencingToken,
        /// How long the lease lasts unless it is renewed.
        ttl: Duration,
    },
    /// A lease was renewed, or restored by its holder after data loss.
    Renewed {
        /// The key.
        key: Key,
        /// The holder.
        owner: MemberId,
        /// The lease's fencing token.
        token: FencingToken,
        /// How long the lease lasts from now.
        ttl: Duration,
    },
    /// A lease was released. Expirations aren't recorded, but can be derived from the last `ttl`.
    Released {
        /// The key.
        key: Key,
        /// The former holder.
        owner: MemberId,
        /// The lease's fencing token.
        token: FencingToken,
    },
    /// A released or expired lease record was deleted. Only reported to observers.
    LeaseRemoved {
        /// The key.
        key: Key,
        /// The last fencing token issued for the key.
        token: FencingToken,
    },
    /// A member joined.
    Joined {
        /// The group.
        group: Group,
        /// The member ID.
        id: MemberId,
        /// The member's incarnation.
        incarnation: Incarnation,
    },
    /// A member left.
    Ended {
        /// The group.
        group: Group,
        /// The member ID.
        id: MemberId,
        /// The member's incarnation.
        incarnation: Incarnation,
        /// Why its membership ended.
        reason: EndReason,
    },
    /// A member was evicted.
    Evicted {
        /// The group.
        group: Group,
        /// The member ID.
        id: MemberId,
        /// The member's incarnation.
        incarnation: Incarnation,
    },
    /// A keyspace's assignment was replaced.
    Swapped {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The epoch of the new assignment.
        epoch: Epoch,
        /// The incarnations that the new assignment assumes are gone.
        ended: Vec<(MemberId, Incarnation)>,
    },
    /// A member sent a heartbeat. Only reported to observers, since heartbeats would flood the
    /// history.
    Beat {
        /// The group.
        group: Group,
        /// The member ID.
        id: MemberId,
        /// The member's incarnation.
        incarnation: Incarnation,
        /// The time until the member expires unless it sends another heartbeat.
        ttl: Duration,
    },
    /// A shard's checkpoint was claimed and loaded. Only reported to observers.
    Loaded {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The new owner's fencing token.
        token: FencingToken,
        /// The position, if one was stored.
        position: Option<Position>,
    },
    /// A checkpoint was saved. Only reported to observers.
    Saved {
        /// The group.
        group: Group,
        /// The keyspace.
        keyspace: Keyspace,
        /// The shard.
        shard: ShardId,
        /// The owner's fencing token.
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

/// A bounded log of the most recent events.
#[derive(Debug)]
pub(crate) struct History {
    entries: VecDeque<Entry>,
    limit: usize,
}

impl History {
    pub(crate) fn new(limit: usize) -> Self {
        Self { entries: VecDeque::new(), limit }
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
