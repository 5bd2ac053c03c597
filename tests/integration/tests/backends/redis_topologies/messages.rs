//! Helpers to create a bus on a cluster and to send messages over it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_core::{
    Backend, ClusterBus, Feed, FeedEvent, Frame, Instance, MemberId, Start, Topic,
};
use coordinator_redis::{ClientKind, RedisBackend, RedisConfig};
use tokio::time::{Instant, sleep, timeout};

/// A timeout that no operation in these tests should reach.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Returns a configuration that skips the initial quarantine.
pub(crate) fn config(client: ClientKind, url: &str, namespace: &str) -> RedisConfig {
    let config = RedisConfig::new(url).client(client).namespace(namespace);
    config.trust_empty_store(true)
}

/// Connects with the given configuration and returns the bus.
pub(crate) async fn bus_of(config: RedisConfig) -> Arc<dyn ClusterBus> {
    let backend = RedisBackend::connect(config).await;
    let backend = Backend::from(backend.expect("the backend should connect"));
    backend.bus.expect("a bus")
}

/// Connects a new backend and returns its bus.
pub(crate) async fn bus(client: ClientKind, url: &str, namespace: &str) -> Arc<dyn ClusterBus> {
    bus_of(config(client, url, namespace)).await
}

/// Builds a message with a payload of the given size.
pub(crate) fn frame(topic: &Topic, sequence: u64, bytes: usize) -> Frame {
    let instance = Instance::from_bytes([1; 16]);
    let payload = vec![0; bytes].into();
    Frame::new(topic.clone(), MemberId::from("a"), instance, payload).sequence(sequence)
}

/// Publishes with retries, as a node would.
pub(crate) async fn publish(bus: &dyn ClusterBus, topic: &Topic, sequence: u64) {
    let started = Instant::now();
    while let Err(error) = bus.publish(&[frame(topic, sequence, 1)]).await {
        assert!(started.elapsed() < LONG, "{error:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Subscribes with retries, as a node would.
pub(crate) async fn subscribe(bus: &dyn ClusterBus, topic: &Topic) -> Box<dyn Feed> {
    let started = Instant::now();
    loop {
        let subscribed = bus.subscribe(std::slice::from_ref(topic), Start::Now);
        match timeout(LONG, subscribed).await.expect("subscribe should not hang") {
            Ok(feed) => return feed,
            Err(error) => assert!(started.elapsed() < LONG, "{error:?}"),
        }
    }
}

/// Publishes until a message arrives, retrying only after a reported disconnect. Returns the number
/// of disconnects.
///
/// Frames that arrive before the feed reports `Connected` are ignored. Otherwise the unread
/// `Connected` would merge with the next `Disconnected` and hide it from the next call.
pub(crate) async fn until_received(
    bus: &dyn ClusterBus,
    topic: &Topic,
    feed: &mut Box<dyn Feed>,
) -> usize {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let (mut losses, mut is_live) = (0, true);
    let mut sequence = LAST.fetch_add(1, Ordering::Relaxed) + 1;
    publish(bus, topic, sequence).await;
    loop {
        match next(feed).await {
            FeedEvent::Frame { frame, .. } if is_live && frame.sequence == sequence => {
                return losses;
            }
            FeedEvent::Frame { .. } => {}
            FeedEvent::Disconnected => (losses, is_live) = (losses + 1, false),
            FeedEvent::Connected => {
                is_live = true;
                sequence = LAST.fetch_add(1, Ordering::Relaxed) + 1;
                publish(bus, topic, sequence).await;
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Returns the feed's next event.
pub(crate) async fn next(feed: &mut Box<dyn Feed>) -> FeedEvent {
    let event = timeout(LONG, feed.next()).await;
    event.expect("an event in time").expect("an open feed")
}
