//! The subscription behind a consumer: a whole topic, or one shard's part of it.

use std::fmt;

use coordinator_core::{BusError, Cursor, Payload, Start, Topic};

use crate::bus::{Incoming, ShardEvent, ShardSubscription, ShardedTopic, Subscription};
use crate::shards::guard::OwnedShard;

/// What a consumer reads.
pub(super) enum Source<'a, T> {
    Whole(&'a Topic<T>),
    Sharded(&'a ShardedTopic<T>),
}

pub(super) enum Reader<T> {
    Whole(Subscription<T>),
    Sharded(ShardSubscription<T>),
}

pub(super) enum Item<T> {
    Incoming(Incoming<T>),
    /// The messages up to this cursor belong to other shards.
    Progress(Cursor),
}

impl<T: Payload> Source<'_, T> {
    pub(super) fn topic(&self) -> Topic {
        match self {
            Self::Whole(topic) => topic.untyped(),
            Self::Sharded(sharded) => sharded.topic().untyped(),
        }
    }

    pub(super) async fn subscribe(
        &self,
        shard: &OwnedShard,
        start: Start,
    ) -> Result<Reader<T>, BusError> {
        Ok(match self {
            Self::Whole(topic) => {
                Reader::Whole(shard.lease.served.bus.subscribe(topic).start(start).await?)
            }
            Self::Sharded(sharded) => Reader::Sharded(shard.subscribe(sharded, start).await?),
        })
    }
}

impl<T: Payload> Reader<T> {
    /// Returns the latest cursor of other shards' messages, if this shard has none of its own before it.
    pub(super) fn progress(&self) -> Option<Cursor> {
        match self {
            Self::Whole(_) => None,
            Self::Sharded(subscription) => subscription.progress(),
        }
    }

    /// Returns `None` once the node has shut down. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Item<T>> {
        Some(Item::Incoming(match self {
            Self::Whole(subscription) => subscription.next().await?,
            Self::Sharded(subscription) => match subscription.next().await? {
                ShardEvent::Message(message) => Incoming::Message(message),
                ShardEvent::Gap(gap) => Incoming::Gap(gap),
                ShardEvent::Malformed(bad) => Incoming::Malformed(bad),
                ShardEvent::Progress(cursor) => return Some(Item::Progress(cursor)),
            },
        }))
    }
}

impl<T> fmt::Debug for Reader<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole(subscription) => subscription.fmt(f),
            Self::Sharded(subscription) => subscription.fmt(f),
        }
    }
}
