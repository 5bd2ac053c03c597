//! Polling and metadata expiry for durable topics without traffic: U29, U30.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Bytes, ClusterBus, Feed, FeedEvent, Frame, GapCause, Instance, Start, Topic,
};
use coordinator_harness::Redis;
use coordinator_harness::redis::{Space, fresh_space};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::redis::LONG;
use crate::redis::fixture::{ask, backend, config};

const NEWS: Topic = Topic::new("news");

async fn bus(space: &Space, parameters: &str) -> Arc<dyn ClusterBus> {
    backend(config(space, parameters)).await.bus.expect("a bus")
}

fn log_key(space: &Space, topic: &str, kind: &str) -> String {
    format!("{{{}:{topic}}}:{kind}:", space.name())
}

fn metadata_ttl(space: &Space) -> i64 {
    ask(space, &["PTTL", &log_key(space, "news", "log-meta")]).parse().expect("a number")
}

async fn publish(bus: &dyn ClusterBus, sequence: u64) {
    let frame = Frame::new(NEWS, "a".into(), Instance::from_bytes([1; 16]), Bytes::new());
    bus.publish(&[frame.sequence(sequence)]).await.expect("a stored message");
}

/// Returns the next message's sequence number, or the cause of a gap.
async fn next(feed: &mut Box<dyn Feed>) -> Result<u64, GapCause> {
    loop {
        match timeout(LONG, feed.next()).await.expect("an event in time") {
            Some(FeedEvent::Frame { frame, .. }) => return Ok(frame.sequence),
            Some(FeedEvent::Gap(gap)) => return Err(gap.cause),
            Some(FeedEvent::Disconnected | FeedEvent::Connected) => {}
            other => panic!("unexpected event: {other:?}"),
        }
    }
}

/// Appends the last entry of `news` to the topics `0..count`, without sending notices.
fn copy_silently(space: &Space, count: usize) {
    const COPY: &str = "local packet = redis.call('XREVRANGE', KEYS[1], '+', '-')[1][2][4]
        for topic = 0, ARGV[2] - 1 do
          local tag = '{' .. ARGV[1] .. ':' .. topic .. '}:'
          local number = redis.call('HINCRBY', tag .. 'log-meta:', 'last', 1)
          redis.call('XADD', tag .. 'log:', '*', 'n', number, 'p', packet)
        end";
    let log = log_key(space, "news", "log");
    ask(space, &["EVAL", COPY, "1", &log, space.name(), &count.to_string()]);
}

/// Subscribes to the topics `0..count`. Each feed has made its first read, which returned message 1.
/// Message 2 is then stored in every topic, and its notices are lost.
async fn feeds_with_a_lost_notice(space: &Space, count: usize) -> Vec<Box<dyn Feed>> {
    let bus = bus(space, "durable=true").await;
    publish(&*bus, 1).await;
    copy_silently(space, count);
    let mut feeds = Vec::new();
    for topic in 0..count {
        let topics = [Topic::named(topic.to_string())];
        let mut feed = bus.subscribe(&topics, Start::Oldest).await.expect("a feed");
        assert_eq!(next(&mut feed).await, Ok(1));
        feeds.push(feed);
    }
    publish(&*bus, 2).await;
    copy_silently(space, count);
    feeds
}

/// U29: every topic gets its turn, at no more than 20 a second.
#[tokio::test]
async fn polls_find_lost_notices_at_a_limited_rate() {
    let Some(space) = fresh_space() else { return };
    let began = Instant::now();
    let mut feeds = feeds_with_a_lost_notice(&space, 60).await;
    assert_eq!(join_all(feeds.iter_mut().map(next)).await, [Ok(2); 60]);
    let least = Duration::from_secs(2) + Duration::from_millis(50) * 59;
    assert!(began.elapsed() >= least, "{:?}", began.elapsed());
}

/// U29: a lap over this many topics takes longer than the timeout.
#[tokio::test]
async fn a_reconnect_checks_every_topic() -> anyhow::Result<()> {
    const TOPICS: usize = 1_000;
    let Some(server) = Redis::start(&[]).await? else { return Ok(()) };
    let space = Space::at(server.url());
    let mut feeds = feeds_with_a_lost_notice(&space, TOPICS).await;
    server.ask(&["CLIENT", "KILL", "TYPE", "pubsub"]).await?;
    // Turns that came while nothing was reading only account for the first topics.
    assert_eq!(join_all(feeds.iter_mut().map(next)).await, [Ok(2); TOPICS]);
    Ok(())
}

/// U20, U29: a best-effort feed joins the rotation once its topic has had a durable message.
#[tokio::test]
async fn a_best_effort_feed_polls_after_its_first_notice() {
    let Some(space) = fresh_space() else { return };
    let (reader, writer) = (bus(&space, "durable=false").await, bus(&space, "durable=true").await);
    let topics = [Topic::new("0")];
    let mut feed = reader.subscribe(&topics, Start::Now).await.expect("a feed");
    let first =
        Frame::new(Topic::new("0"), "b".into(), Instance::from_bytes([2; 16]), Bytes::new());
    writer.publish(&[first]).await.expect("a stored message");
    assert_eq!(next(&mut feed).await, Ok(1));
    publish(&*writer, 2).await;
    copy_silently(&space, 1);
    assert_eq!(next(&mut feed).await, Ok(2));
}

/// U30.
#[tokio::test]
async fn reading_an_empty_topic_leaves_no_permanent_key() {
    for start in [Start::Now, Start::Oldest] {
        let Some(space) = fresh_space() else { return };
        let bus = bus(&space, "durable=true&retention=1h").await;
        drop(bus.subscribe(&[NEWS], start.clone()).await.expect("a feed"));
        assert!((1..=4 * 3_600_000).contains(&metadata_ttl(&space)), "{start:?}");
    }
}

/// U15, U30: missing metadata could mean a flush, so it is always reported.
#[tokio::test]
async fn lost_metadata_is_a_gap_and_its_replacement_expires() {
    let Some(space) = fresh_space() else { return };
    let bus = bus(&space, "durable=true").await;
    let mut feed = bus.subscribe(&[NEWS], Start::Now).await.expect("a feed");
    ask(&space, &["DEL", &log_key(&space, "news", "log-meta")]);
    assert_eq!(next(&mut feed).await, Err(GapCause::LogReset));
    assert!(metadata_ttl(&space) > 0);
}

/// U30: the metadata is renewed even if the retention is shorter than the time between polls.
#[tokio::test]
async fn a_live_subscriber_keeps_a_quiet_topics_metadata() {
    let Some(space) = fresh_space() else { return };
    let bus = bus(&space, "durable=true&retention=100ms").await;
    let mut feed = bus.subscribe(&[NEWS], Start::Now).await.expect("a feed");
    publish(&*bus, 1).await;
    assert_eq!(next(&mut feed).await, Ok(1));
    let unless_renewed = Duration::from_millis(metadata_ttl(&space).unsigned_abs());
    let quiet = timeout(unless_renewed + Duration::from_millis(100), feed.next()).await;
    assert!(quiet.is_err(), "{quiet:?}");
    publish(&*bus, 2).await;
    assert_eq!(next(&mut feed).await, Ok(2));
}

/// U30: earlier releases didn't need `PTTL`, and could read while the server refused writes.
#[tokio::test]
async fn a_renewal_never_fails_a_read() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[]).await? else { return Ok(()) };
    let space = Space::at(server.url());
    server.ask(&["ACL", "SETUSER", "default", "-pttl"]).await?;
    let bus = bus(&space, "durable=true").await;
    publish(&*bus, 1).await;
    assert_ne!(ask(&space, &["TTL", &log_key(&space, "news", "log-meta")]), "-1");
    server.set(&[("min-replicas-to-write", "1")]).await?;
    let mut feed = bus.subscribe(&[NEWS], Start::Oldest).await?;
    assert_eq!(next(&mut feed).await, Ok(1));
    server.set(&[("min-replicas-to-write", "0")]).await?;
    Ok(())
}
