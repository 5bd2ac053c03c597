//! What the built-in durable buses offer to topic consumers, in addition to [`ClusterBus`] (U36, U37).
//!
//! These aren't methods of that trait, because an application's wrapper around one of our buses wouldn't
//! forward them, and its consumers would lose messages. Every wrapper forwards `subscribe`, so the node
//! asks for the [`ConsumerLog`] by subscribing to a tagged topic. Other buses see an ordinary topic.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_core::{
    BusError, ClusterBus, Cursor, Feed, FeedEvent, Group, Keyspace, Start, Topic, async_trait,
};

use crate::store_error::StoreError;

/// A store's log and its marks. Topics have their wire names, and the connection needn't be durable.
#[async_trait]
pub trait ConsumerLog: Send + Sync + 'static {
    /// Marks `topic` as the one that `keyspace` consumes, in place of any other. Returns how much longer
    /// a publisher may still treat it as unmarked.
    async fn mark(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        topic: &Topic,
    ) -> Result<Duration, StoreError>;

    /// Removes the mark of `keyspace`, if it has one.
    async fn unmark(&self, group: &Group, keyspace: &Keyspace) -> Result<(), StoreError>;

    /// Returns the position before the topic's oldest stored message.
    async fn start(&self, topic: &Topic) -> Result<Cursor, StoreError>;

    /// Returns whether a message is stored after `position`, or at all if there is no position. A
    /// cursor of another kind of store counts as no position.
    async fn has_unread(
        &self,
        topic: &Topic,
        position: Option<&Cursor>,
    ) -> Result<bool, StoreError>;
}

/// The tag, in which a bus leaves its answer. Unlike the kit's mutex, this one is `RefUnwindSafe`.
#[derive(Default)]
struct Request(Mutex<Option<Arc<dyn ConsumerLog>>>);

/// Returns the log behind `bus`, or `None` if it has none, in which case this briefly subscribes to
/// `topic`.
pub async fn find_consumer_log(
    bus: &dyn ClusterBus,
    topic: &Topic,
) -> Result<Option<Arc<dyn ConsumerLog>>, BusError> {
    let request = Arc::new(Request::default());
    bus.subscribe(&[topic.__with_tag(request.clone())], Start::Now).await?;
    Ok(request.0.lock().ok().and_then(|mut answer| answer.take()))
}

/// If a call to `subscribe` comes from [`find_consumer_log`], answers it and returns the feed for it.
pub fn offer_consumer_log(
    topics: &[Topic],
    log: impl FnOnce() -> Arc<dyn ConsumerLog>,
) -> Option<Box<dyn Feed>> {
    let request: &Request = topics.first()?.__tag()?.downcast_ref()?;
    *request.0.lock().ok()? = Some(log());
    Some(Box::new(ClosedFeed))
}

struct ClosedFeed;

#[async_trait]
impl Feed for ClosedFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        None
    }
}
