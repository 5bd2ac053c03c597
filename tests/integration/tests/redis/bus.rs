//! The bus in both modes, and how a durable bus reports lost messages.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Backend, ClusterBus, Cursor, Feed, FeedEvent, Frame, GapCause, Instance, MemberId, Start, Topic,
};
use coordinator_harness::redis::{Space, fresh_space};
use coordinator_harness::{Proxy, Redis};
use coordinator_node::{Incoming, Node};
use coordinator_redis::{RedisBackend, RedisConfig};
use coordinator_servers::RedisConnection;
use tokio::time::timeout;

use coordinator_harness::Warnings;
use coordinator_integration::redis::{CLIENTS, Change, by_fred, by_redis, store};

use crate::LONG;

fn durable_by_redis(config: RedisConfig) -> RedisConfig {
    by_redis(config.durable(true))
}

fn durable_by_fred(config: RedisConfig) -> RedisConfig {
    by_fred(config.durable(true))
}

coordinator_conformance::cluster_bus! { durable_bus, store(durable_by_redis).bus() }
coordinator_conformance::cluster_bus! { live_bus_by_fred, store(by_fred).bus() }
coordinator_conformance::cluster_bus! { durable_bus_by_fred, store(durable_by_fred).bus() }

const TOPIC: Topic = Topic::new("news");

async fn durable_of(client: Change, space: &Space, entries: u64) -> Arc<dyn ClusterBus> {
    kept_for(client, space, entries, Duration::from_hours(1)).await
}

async fn kept_for(
    client: Change,
    space: &Space,
    entries: u64,
    retention: Duration,
) -> Arc<dyn ClusterBus> {
    let config = RedisConfig::new(space.url()).namespace(space.name());
    let config = config.durable(true).log_entries(entries);
    let config = config.retention(retention);
    let backend = RedisBackend::connect(client(config)).await;
    let backend = Backend::from(backend.expect("a server that runs takes connections"));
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
        FeedEvent::Frame {
            frame,
            cursor: Some(cursor),
        } => (frame.sequence, cursor),
        other => panic!("a frame with a cursor, and not {other:?}"),
    }
}

/// U14: a cursor whose successors were trimmed away is told exactly how many are missing.
#[tokio::test]
async fn trimmed_messages_are_counted() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_of(client, &space, 100).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        bus.publish(&[frame(1)]).await.expect("published");
        let (_, cursor) = next_frame(&mut feed).await;
        for sequence in 2..=1_000 {
            bus.publish(&[frame(sequence)]).await.expect("published");
        }
        let mut late = bus
            .subscribe(&[TOPIC], Start::After(cursor))
            .await
            .expect("a feed");
        let FeedEvent::Gap(gap) = next(&mut late).await else {
            panic!("a gap comes first");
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
                "to whom it was told in time"
            );
        }
    }
}

/// U15: a lost log is reported as replaced, both to live subscribers and to those that resume from a cursor.
#[tokio::test]
async fn a_lost_log_is_reported() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_of(client, &space, 1_000).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        bus.publish(&[frame(1), frame(2)]).await.expect("published");
        let (_, cursor) = next_frame(&mut feed).await;
        assert_eq!(next_frame(&mut feed).await.0, 2);
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let keys = ["log", "log-meta"].map(|kind| format!("{{{}:news}}:{kind}:", space.name()));
        let deleted = connection
            .ask(&["DEL", &keys[0], &keys[1]])
            .expect("an answer");
        assert_eq!(deleted.text(), "2");
        bus.publish(&[frame(3)]).await.expect("published");
        let mut late = bus
            .subscribe(&[TOPIC], Start::After(cursor))
            .await
            .expect("a feed");
        for feed in [&mut feed, &mut late] {
            let first = next(feed).await;
            let is_reset = matches!(&first, FeedEvent::Gap(gap) if gap.cause == GapCause::LogReset);
            assert!(is_reset, "{first:?}");
            assert_eq!(next_frame(feed).await.0, 3);
        }
    }
}

/// U2: a message that is stored twice because the publisher got no answer is delivered once, both live and in a replay.
#[tokio::test]
async fn a_message_stored_twice_is_delivered_once() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let bus = durable_of(client, &space, 1_000).await;
        let mut feed = bus.subscribe(&[TOPIC], Start::Now).await.expect("a feed");
        for batch in [
            &[frame(1), frame(2)],
            &[frame(1), frame(2)],
            &[frame(2), frame(3)],
        ] {
            bus.publish(batch).await.expect("published");
        }
        let mut late = bus
            .subscribe(&[TOPIC], Start::Oldest)
            .await
            .expect("a feed");
        for feed in [&mut feed, &mut late] {
            for sequence in 1..=3 {
                assert_eq!(next_frame(feed).await.0, sequence);
            }
        }
    }
}

/// U14: an idle log expires by itself, but no message is deleted before its retention ends, whichever process wrote it.
#[tokio::test]
async fn a_silent_log_goes_when_its_last_message_is_too_old() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (hour, minute) = (Duration::from_hours(1), Duration::from_mins(1));
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let keys = ["log", "log-meta"].map(|kind| format!("{{{}:news}}:{kind}:", space.name()));
        let mut sequence = 0;
        for (retention, least) in [(minute, minute), (hour, hour), (minute, hour), (hour, hour)] {
            let bus = kept_for(client, &space, 100, retention).await;
            for _ in 0..3 {
                sequence += 1;
                bus.publish(&[frame(sequence)]).await.expect("published");
            }
            let mut lasts = |key: &str| {
                let said = connection.ask(&["PTTL", key]).expect("an answer").text();
                Duration::from_millis(said.parse().expect("a time, for it goes by itself"))
            };
            let (log, numbers) = (lasts(&keys[0]), lasts(&keys[1]));
            assert!(log > least && log <= 2 * hour, "{log:?}");
            assert!(numbers > log, "{numbers:?} and {log:?}");
        }
    }
}

/// U14: a process whose retention differs from the others' warns when it publishes its first message.
#[tokio::test]
async fn another_retention_is_reported_with_the_first_message() {
    let mut warnings = Warnings::listen();
    for (client, moment) in CLIENTS.into_iter().zip([7, 8]) {
        let Some(space) = fresh_space() else { return };
        let spans = [61_000 + moment, 62_000 + moment].map(Duration::from_millis);
        for (sequence, span) in (1..).zip(spans) {
            let bus = kept_for(client, &space, 100, span).await;
            bus.publish(&[frame(sequence)]).await.expect("published");
        }
        let [theirs, ours] = spans;
        let said = [format!("ours={ours:?}"), format!("theirs={theirs:?}")];
        let said = [&*said[0], &*said[1], "the shorter `retention`"];
        warnings.until(&said, LONG).await;
    }
}

/// The same for a different entry limit, also alongside older programs, which do not store their limit.
#[tokio::test]
async fn another_number_of_entries_is_reported_with_the_first_message() {
    let mut warnings = Warnings::listen();
    for (client, moment) in CLIENTS.into_iter().zip([7, 8]) {
        let Some(space) = fresh_space() else { return };
        let (theirs, ours) = (61_000 + moment, 62_000 + moment);
        let bus = durable_of(client, &space, theirs).await;
        bus.publish(&[frame(1)]).await.expect("published");
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        let key = format!("{{{}:news}}:log-meta:", space.name());
        let deleted = connection
            .ask(&["HDEL", &key, "entries"])
            .expect("an answer");
        assert_eq!(deleted.text(), "1");
        bus.publish(&[frame(2)]).await.expect("published");
        let bus = durable_of(client, &space, ours).await;
        bus.publish(&[frame(3)]).await.expect("published");
        let said = [format!("ours={ours}"), format!("theirs={theirs}")];
        let said = [&*said[0], &*said[1], "the lower `log_entries`"];
        warnings.until(&said, LONG).await;
    }
}

/// The largest limits exceed the numbers that the server can handle.
#[tokio::test]
async fn whoever_keeps_everything_is_told_that_it_was_stored() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        for (sequence, retention) in [(1, Duration::from_secs(9_999_999_999)), (2, Duration::MAX)] {
            let bus = kept_for(client, &space, u64::MAX, retention).await;
            bus.publish(&[frame(sequence)]).await.expect("published");
            let feed = bus.subscribe(&[TOPIC], Start::Oldest).await;
            let mut feed = feed.expect("a feed");
            for stored in 1..=sequence {
                assert_eq!(next_frame(&mut feed).await.0, stored);
            }
        }
    }
}

/// U19: messages from another database of the same server are not delivered, except those of older programs, which do
/// not name their database.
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
            backend.bus.ok_or_else(|| anyhow::anyhow!("it has a bus"))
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
            backend.bus.ok_or_else(|| anyhow::anyhow!("it has a bus"))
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

/// U22: a plain pub/sub channel, on which any program can publish.
#[tokio::test]
async fn a_channel_of_the_server_can_be_listened_and_published_to() {
    for client in CLIENTS {
        for durable in [false, true] {
            let Some(space) = fresh_space() else { return };
            let proxy = Proxy::before(space.url()).await.expect("a proxy");
            let config = RedisConfig::new(proxy.url(space.url())).namespace(space.name());
            let config = client(config.durable(durable).trust_empty_store(true));
            let backend = RedisBackend::connect(config).await.expect("a backend");
            let node = Node::builder("g").backend(backend).start().await;
            let node = node.expect("it starts");
            let topic: Topic<String> = Topic::channel_named(format!("{} events", space.name()));
            let mut events = node.bus().subscribe(&topic).await.expect("subscribed");
            let mut received = async || match timeout(LONG, events.next()).await {
                Ok(Some(Incoming::Message(message))) => message.payload,
                Ok(Some(Incoming::Gap(gap))) => gap.cause.to_string(),
                other => panic!("{other:?}"),
            };
            let mut connection = RedisConnection::to(space.url()).expect("a connection");
            let mut say = |text: &str| {
                let said = connection.ask(&["PUBLISH", topic.name(), text]);
                said.expect("an answer");
            };
            say("refresh");
            assert_eq!(received().await, "refresh");
            let published = node.bus().publish(&topic, &"ours".to_owned()).await;
            published.expect("published");
            assert_eq!(received().await, "ours");
            proxy.reset_all().await;
            assert_eq!(received().await, "disconnected");
            say("again");
            assert_eq!(received().await, "again");
            node.shutdown().await.expect("it ends");
        }
    }
}
