//! Best-effort and durable messaging, including how lost messages are reported.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Backend, ClusterBus, Cursor, Feed, FeedEvent, Frame, GapCause, Instance, MemberId, Start, Topic,
};
use coordinator_harness::redis::{Space, fresh_space};
use coordinator_harness::{Direction, Mode, Proxy, Redis};
use coordinator_node::{Incoming, Node};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_servers::RedisConnection;
use tokio::time::timeout;

use coordinator_harness::Warnings;
use coordinator_integration::redis::{CLIENTS, Change, by_fred, by_redis, store};

use crate::redis::LONG;

fn durable_by_redis(config: RedisConfig) -> RedisConfig {
    by_redis(config.durable(true))
}

fn durable_by_fred(config: RedisConfig) -> RedisConfig {
    by_fred(config.durable(true))
}

coordinator_conformance::cluster_bus! { durable_bus, store(durable_by_redis).bus() }

mod extended {
    use super::{by_fred, durable_by_fred, store};

    coordinator_conformance::cluster_bus! { live_bus_by_fred, store(by_fred).bus() }
    coordinator_conformance::cluster_bus! { durable_bus_by_fred, store(durable_by_fred).bus() }
}

const TOPIC: Topic = Topic::new("news");

async fn durable_bus_with(client: Change, space: &Space, entries: u64) -> Arc<dyn ClusterBus> {
    bus_with_retention(client, space, entries, Duration::from_hours(1)).await
}

async fn bus_with_retention(
    client: Change,
    space: &Space,
    entries: u64,
    retention: Duration,
) -> Arc<dyn ClusterBus> {
    let config = RedisConfig::new(space.url()).namespace(space.name());
    let config = config.durable(true).log_entries(entries);
    let config = config.retention(retention);
    let backend = RedisBackend::connect(client(config)).await;
    let backend = Backend::from(backend.expect("the backend should connect"));
    backend.bus.expect("a bus")
}

fn frame(sequence: u64) -> Frame {
    let instance = Instance::from_bytes([1; 16]);
    let payload = sequence.to_string();
    Frame::new(TOPIC, MemberId::from("a"), instance, payload.into()).sequence(sequence)
}

async fn next(feed: &mut Box<dyn Feed>) -> FeedEvent {
    let event = timeout(LONG, feed.next()).await;
    event.expect("an event in time").expect("an open feed")
}

async fn next_frame(feed: &mut Box<dyn Feed>) -> (u64, Cursor) {
    match next(feed).await {
        FeedEvent::Frame { frame, cursor: Some(cursor) } => (frame.sequence, cursor),
        other => panic!("expected a frame with a cursor, got {other:?}"),
    }
}

/// U14: resuming from a trimmed cursor reports the exact number of missing messages.
#[tokio::test]
async fn trimmed_messages_are_counted() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_bus_with(client, &space, 100).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        bus.publish(&[frame(1)]).await.expect("published");
        let (_, cursor) = next_frame(&mut feed).await;
        for sequence in 2..=1_000 {
            bus.publish(&[frame(sequence)]).await.expect("published");
        }
        let mut late = bus.subscribe(&[TOPIC], Start::After(cursor)).await.expect("a feed");
        let FeedEvent::Gap(gap) = next(&mut late).await else {
            panic!("expected a gap first");
        };
        let missing = gap.missing.expect("a count");
        assert_eq!((gap.cause, gap.topic), (GapCause::Retention, Some(TOPIC)));
        assert!(missing > 700, "{missing} of 999 are missing");
        for sequence in 2 + missing..=1_000 {
            assert_eq!(next_frame(&mut late).await.0, sequence);
        }
        for sequence in 2..=1_000 {
            assert_eq!(
                next_frame(&mut feed).await.0,
                sequence,
                "the live subscriber should miss nothing"
            );
        }
    }
}

/// U14: `Start::Oldest` starts when it subscribes, not when the feed is first polled.
#[tokio::test]
async fn start_oldest_only_counts_deletions_after_it_subscribed() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_bus_with(client, &space, 1_000).await;
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let stream = format!("{{{}:news}}:log:", space.name());
        let mut trim = || connection.ask(&["XTRIM", &stream, "MAXLEN", "0"]).expect("a reply");
        bus.publish(&[frame(1), frame(2)]).await.expect("published");
        trim();
        let mut feed = bus.subscribe(&[TOPIC], Start::Oldest).await.expect("a feed");
        // This message is too large to be delivered from its notice.
        let mut large = frame(3);
        large.payload = vec![0; 100_000].into();
        bus.publish(&[large]).await.expect("published");
        trim();
        bus.publish(&[frame(4)]).await.expect("published");
        let FeedEvent::Gap(gap) = next(&mut feed).await else {
            panic!("expected a gap first");
        };
        assert_eq!((gap.cause, gap.missing), (GapCause::Retention, Some(1)));
        assert_eq!(next_frame(&mut feed).await.0, 4);
    }
}

/// U15: a lost log is reported as replaced, both to live subscribers and to those that resume from a cursor.
#[tokio::test]
async fn a_lost_log_is_reported() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_bus_with(client, &space, 1_000).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        bus.publish(&[frame(1), frame(2)]).await.expect("published");
        let (_, cursor) = next_frame(&mut feed).await;
        assert_eq!(next_frame(&mut feed).await.0, 2);
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let keys = ["log", "log-meta"].map(|kind| format!("{{{}:news}}:{kind}:", space.name()));
        let deleted = connection.ask(&["DEL", &keys[0], &keys[1]]).expect("a reply");
        assert_eq!(deleted.text(), "2");
        bus.publish(&[frame(3)]).await.expect("published");
        let mut late = bus.subscribe(&[TOPIC], Start::After(cursor)).await.expect("a feed");
        for feed in [&mut feed, &mut late] {
            let first = next(feed).await;
            let is_reset = matches!(&first, FeedEvent::Gap(gap) if gap.cause == GapCause::LogReset);
            assert!(is_reset, "{first:?}");
            assert_eq!(next_frame(feed).await.0, 3);
        }
    }
}

/// U2: a message that is stored twice because of a retry is delivered only once, both live and on
/// replay.
#[tokio::test]
async fn a_message_stored_twice_is_delivered_once() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_bus_with(client, &space, 1_000).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        for batch in [&[frame(1), frame(2)], &[frame(1), frame(2)], &[frame(2), frame(3)]] {
            bus.publish(batch).await.expect("published");
        }
        let mut late = bus.subscribe(&[TOPIC], Start::Oldest).await.expect("a feed");
        for feed in [&mut feed, &mut late] {
            for sequence in 1..=3 {
                assert_eq!(next_frame(feed).await.0, sequence);
            }
        }
    }
}

/// U14: an idle log expires, but only after the longest of its publishers' retention periods.
#[tokio::test]
async fn an_idle_log_expires_after_its_retention() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (hour, minute) = (Duration::from_hours(1), Duration::from_mins(1));
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let keys = ["log", "log-meta"].map(|kind| format!("{{{}:news}}:{kind}:", space.name()));
        let mut sequence = 0;
        for (retention, least) in [(minute, minute), (hour, hour), (minute, hour), (hour, hour)] {
            let bus = bus_with_retention(client, &space, 100, retention).await;
            for _ in 0..3 {
                sequence += 1;
                bus.publish(&[frame(sequence)]).await.expect("published");
            }
            let mut ttl_of = |key: &str| {
                let text = connection.ask(&["PTTL", key]).expect("a reply").text();
                Duration::from_millis(text.parse().expect("the key should have a TTL"))
            };
            let (log, numbers) = (ttl_of(&keys[0]), ttl_of(&keys[1]));
            assert!(log > least && log <= 2 * hour, "{log:?}");
            assert!(numbers > log, "{numbers:?} and {log:?}");
        }
    }
}

/// U14: a process logs a warning on its first publish if its retention period differs from that of
/// other processes.
#[tokio::test]
async fn mismatched_retention_is_logged_on_first_publish() {
    let mut warnings = Warnings::listen();
    for (client, offset) in CLIENTS.into_iter().zip([7, 8]) {
        let Some(space) = fresh_space() else { return };
        let retentions = [61_000 + offset, 62_000 + offset].map(Duration::from_millis);
        for (sequence, retention) in (1..).zip(retentions) {
            let bus = bus_with_retention(client, &space, 100, retention).await;
            bus.publish(&[frame(sequence)]).await.expect("published");
        }
        let [theirs, ours] = retentions;
        let text = [format!("ours={ours:?}"), format!("theirs={theirs:?}")];
        let text = [&*text[0], &*text[1], "the shorter `retention`"];
        warnings.until(&text, LONG).await;
    }
}

/// Also covers older releases, which don't store their entry limit.
#[tokio::test]
async fn mismatched_log_entries_is_logged_on_first_publish() {
    let mut warnings = Warnings::listen();
    for (client, offset) in CLIENTS.into_iter().zip([7, 8]) {
        let Some(space) = fresh_space() else { return };
        let (theirs, ours) = (61_000 + offset, 62_000 + offset);
        let bus = durable_bus_with(client, &space, theirs).await;
        bus.publish(&[frame(1)]).await.expect("published");
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let key = format!("{{{}:news}}:log-meta:", space.name());
        let deleted = connection.ask(&["HDEL", &key, "entries"]).expect("a reply");
        assert_eq!(deleted.text(), "1");
        bus.publish(&[frame(2)]).await.expect("published");
        let bus = durable_bus_with(client, &space, ours).await;
        bus.publish(&[frame(3)]).await.expect("published");
        let text = [format!("ours={ours}"), format!("theirs={theirs}")];
        let text = [&*text[0], &*text[1], "the lower `log_entries`"];
        warnings.until(&text, LONG).await;
    }
}

/// These limits would overflow on the server if they weren't capped.
#[tokio::test]
async fn maximum_retention_and_entry_limits_work() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        for (sequence, retention) in [(1, Duration::from_secs(9_999_999_999)), (2, Duration::MAX)] {
            let bus = bus_with_retention(client, &space, u64::MAX, retention).await;
            bus.publish(&[frame(sequence)]).await.expect("published");
            let feed = bus.subscribe(&[TOPIC], Start::Oldest).await;
            let mut feed = feed.expect("a feed");
            for stored in 1..=sequence {
                assert_eq!(next_frame(&mut feed).await.0, stored);
            }
        }
    }
}

/// U19: messages from another database on the same server are filtered out. (Older releases don't
/// tag their messages, so those still get through.)
#[tokio::test]
async fn messages_stay_in_their_database() -> anyhow::Result<()> {
    for client in CLIENTS {
        let Some(server) = Redis::start(&[]).await? else {
            return Ok(());
        };
        let bus = async |database: u8| {
            let url = format!("{}/{database}", server.url());
            let backend = RedisBackend::connect(client(RedisConfig::new(url))).await?;
            let backend = Backend::from(backend);
            backend.bus.ok_or_else(|| anyhow::anyhow!("the backend has no bus"))
        };
        let (staging, production) = (bus(1).await?, bus(0).await?);
        for (mine, other) in [(&staging, &production), (&production, &staging)] {
            let mut feed = mine.subscribe(&[TOPIC], Start::Now).await?;
            other.publish(&[frame(1)]).await?;
            mine.publish(&[frame(2)]).await?;
            let received = loop {
                if let FeedEvent::Frame { frame, .. } = next(&mut feed).await {
                    break frame.sequence;
                }
            };
            assert_eq!(received, 2);
        }
    }
    Ok(())
}

/// U20: processes with different publishing modes receive each other's messages, including those too large to be sent
/// inline.
#[tokio::test]
async fn best_effort_and_durable_processes_receive_each_others_messages() -> anyhow::Result<()> {
    for client in CLIENTS {
        let Some(space) = fresh_space() else {
            return Ok(());
        };
        let bus = async |durable| {
            let config = RedisConfig::new(space.url()).namespace(space.name());
            let backend = RedisBackend::connect(client(config.durable(durable))).await?;
            let backend = Backend::from(backend);
            backend.bus.ok_or_else(|| anyhow::anyhow!("the backend has no bus"))
        };
        let buses = [bus(false).await?, bus(true).await?];
        let mut feeds = [
            buses[0].subscribe(&[TOPIC], Start::Now).await?,
            buses[1].subscribe(&[TOPIC], Start::Now).await?,
        ];
        for (sequence, size) in [(1, 10), (2, 200_000)] {
            for (number, bus) in (1..).zip(&buses) {
                let payload = vec![b'x'; size].into();
                let instance = Instance::from_bytes([number; 16]);
                let sent = Frame::new(TOPIC, MemberId::from("a"), instance, payload);
                let sent = sent.sequence(sequence);
                bus.publish(std::slice::from_ref(&sent)).await?;
                for feed in &mut feeds {
                    let received = loop {
                        if let FeedEvent::Frame { frame, .. } = next(feed).await {
                            break frame;
                        }
                    };
                    let place = (received.instance, received.sequence, received.payload.len());
                    assert_eq!(place, (instance, sequence, size));
                }
            }
        }
    }
    Ok(())
}

/// U22: a raw pub/sub channel, which any Redis client can publish to.
#[tokio::test]
async fn raw_channels_support_publish_and_subscribe() {
    for client in CLIENTS {
        for durable in [false, true] {
            let Some(space) = fresh_space() else { return };
            let proxy = Proxy::before(space.url()).await.expect("a proxy");
            let config = RedisConfig::new(proxy.url(space.url())).namespace(space.name());
            let config = client(config.durable(durable).trust_empty_store(true));
            let backend = RedisBackend::connect(config).await.expect("a backend");
            let node = Node::builder("g").backend(backend).start().await;
            let node = node.expect("the node should start");
            let topic: Topic<String> = Topic::channel_named(format!("{} events", space.name()));
            let mut events = node.bus().subscribe(&topic).await.expect("subscribed");
            let mut received = async || match timeout(LONG, events.next()).await {
                Ok(Some(Incoming::Message(message))) => message.payload,
                Ok(Some(Incoming::Gap(gap))) => gap.cause.to_string(),
                other => panic!("{other:?}"),
            };
            let mut connection = RedisConnection::to(space.url()).expect("a connection");
            let mut publish = |text: &str| {
                let text = connection.ask(&["PUBLISH", topic.name(), text]);
                text.expect("a reply");
            };
            publish("refresh");
            assert_eq!(received().await, "refresh");
            let published = node.bus().publish(&topic, &"ours".to_owned()).await;
            published.expect("published");
            assert_eq!(received().await, "ours");
            proxy.reset_all().await;
            assert_eq!(received().await, "disconnected");
            publish("again");
            assert_eq!(received().await, "again");
            node.shutdown().await.expect("the node should shut down");
        }
    }
}

/// U8.
#[tokio::test]
async fn a_burst_on_a_raw_channel_arrives_in_full() {
    for client in [by_redis, by_fred] {
        receive_burst(client, Mode::Pass).await;
    }
}

/// U5. The reply to a probe is stuck behind the burst for longer than the probe's timeout.
#[tokio::test]
async fn a_burst_over_a_slow_link_is_not_mistaken_for_a_dead_connection() {
    receive_burst(by_redis, Mode::Throttle(300_000)).await;
}

async fn receive_burst(client: fn(RedisConfig) -> RedisConfig, link: Mode) {
    const PUBLISH: &str =
        "for n = 1, 20000 do redis.call('publish', ARGV[1], string.format('0%099d', n)) end";
    let Some(space) = fresh_space() else { return };
    let proxy = Proxy::before(space.url()).await.expect("a proxy");
    let config = RedisConfig::new(proxy.url(space.url())).namespace(space.name());
    let backend = RedisBackend::connect(client(config)).await;
    let node = Node::builder("g").backend(backend.expect("a backend"));
    let node = node.operator().await.expect("the node should start");
    let topic = Topic::<String>::channel_named(space.name());
    let mut events = node.bus().subscribe(&topic).await.expect("subscribed");
    let mut connection = RedisConnection::to(space.url()).expect("a connection");
    proxy.set(Direction::ToClient, link);
    let published = connection.ask(&["EVAL", PUBLISH, "0", space.name()]);
    published.expect("the script should run");
    for number in 1..=20_000 {
        match timeout(LONG, events.next()).await {
            Ok(Some(Incoming::Message(it))) => assert_eq!(it.payload, format!("{number:0100}")),
            other => panic!("expected message {number}, got {other:?}"),
        }
    }
}
