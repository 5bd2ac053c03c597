//! What a subscriber receives after a standby is promoted or a backup is restored (U15, U17).
//!
//! Each promotion test uses one standby, with a schema for each cursor mode and a topic for each case. A
//! feed only reads the log while it is polled, so the test decides what it has read by then.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ClusterBus, Cursor, FeedEvent, GapCause, Start, Topic};
use coordinator_harness::{Proxy, Schema};
use coordinator_postgres::{Cursors, Spill};
use futures_util::future::join_all;
use tokio::time::timeout;
use tokio_postgres::Client;

use super::kit::{Kit, MODES, Reader, text};
use crate::postgres::promotions::Cluster;
use crate::postgres::waits::{LONG, until};

const NUMBER: &str = "select {schema}.log_number(array(select {schema}.log_topics()))";

/// A process whose address leads to the old primary until the promotion.
struct Subscriber {
    bus: Arc<dyn ClusterBus>,
    address: Proxy,
    old_primary: Client,
    cases: Vec<Case>,
    kit: Kit,
}

struct Case {
    topic: &'static str,
    /// `None` until the promotion, if the case subscribes from `start` afterward.
    feed: Option<Reader>,
    start: Option<(Vec<Topic>, Cursor)>,
    /// The old primary's messages that must follow the gap.
    expected: Vec<&'static str>,
}

fn wire(topic: &str) -> Topic {
    Topic::named(format!("g/topic/{topic}"))
}

impl Subscriber {
    async fn start(cluster: &Cluster, cursors: Cursors) -> Self {
        let kit = Kit::at(Schema::at(cluster.primary.url()), |config| {
            config.spill(Spill::Always).cursors(cursors).retention(LONG).cleanup(false)
        });
        let (address, bus) = kit.behind_proxy().await;
        Self { bus, address, old_primary: kit.client().await, cases: Vec::new(), kit }
    }

    async fn run(&self, client: &Client, statements: &str) {
        client.batch_execute(&self.kit.sql(statements)).await.expect(statements);
    }

    async fn publish(&self, topic: &str, message: &str) {
        let publish = format!("select {{schema}}.publish('g', '{topic}', '{message}')");
        self.run(&self.old_primary, &publish).await;
    }

    /// Publishes a message whose row is `seconds` old.
    async fn publish_aged(&self, topic: &str, message: &str, seconds: u32) {
        self.publish(topic, message).await;
        let age = format!(
            "update {{schema}}.log set at = at - interval '{seconds} s' where payload = '{message}'"
        );
        self.run(&self.old_primary, &age).await;
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Reader {
        Reader(self.bus.subscribe(topics, start).await.expect("subscribe failed"))
    }

    /// Returns a feed that has read the topic's first `count` messages, and its last cursor.
    async fn read(&self, topics: &[Topic], count: usize) -> (Reader, Cursor) {
        let mut feed = self.subscribe(topics, Start::Oldest).await;
        for _ in 1..count {
            feed.frame().await;
        }
        let (_, cursor) = feed.with_cursor().await;
        (feed, cursor)
    }

    fn stays(&mut self, topic: &'static str, feed: Reader, expected: &[&'static str]) {
        self.cases.push(Case { topic, feed: Some(feed), start: None, expected: expected.to_vec() });
    }

    fn resumes(&mut self, topics: &[&'static str], cursor: Cursor, expected: &[&'static str]) {
        let start = Some((topics.iter().copied().map(wire).collect(), cursor));
        self.cases.push(Case { topic: topics[0], feed: None, start, expected: expected.to_vec() });
    }

    async fn subscribes_now(&mut self, topic: &'static str, expected: &[&'static str]) {
        let feed = self.subscribe(&[wire(topic)], Start::Now).await;
        self.stays(topic, feed, expected);
    }

    async fn publish_to_all(&self, client: &Client, message: &str) {
        let mut topics: Vec<_> = self.cases.iter().map(|case| case.topic).collect();
        topics.dedup();
        for topic in topics {
            self.run(client, &format!("select {{schema}}.publish('g', '{topic}', '{message}')"))
                .await;
        }
    }

    /// Has every case find the new log while A is open and B has committed. Returns the cases that
    /// don't receive exactly a gap, their expected messages, and A, B and C.
    async fn failures(mut self, cluster: &Cluster, admin: &Client) -> Vec<String> {
        let open = coordinator_integration::postgres::client(&cluster.standby.url()).await;
        self.run(&open, "begin").await;
        self.publish_to_all(&open, "A").await;
        self.publish_to_all(admin, "B").await;
        self.run(admin, NUMBER).await;

        cluster.redirect(&self.address).await;
        let unused = [wire("unused")];
        until("the bus reconnects", async || {
            self.bus.subscribe(&unused, Start::Now).await.is_ok()
                && self.bus.subscribe(&unused, Start::Oldest).await.is_ok()
        })
        .await;
        let mut feeds = Vec::new();
        for index in 0..self.cases.len() {
            let mut feed = match self.cases[index].start.take() {
                Some((topics, cursor)) => self.subscribe(&topics, Start::After(cursor)).await,
                None => self.cases[index].feed.take().unwrap(),
            };
            assert_eq!(next(&mut feed).await, "gap", "{}", self.cases[index].topic);
            feeds.push(feed);
        }
        // Meanwhile, the other feeds find their positions. A new feed starts after B, as usual.
        let mut newcomer = self.subscribe(&[wire(self.cases[0].topic)], Start::Now).await;
        newcomer.assert_silent(Duration::from_millis(200)).await;
        let mut failures = Vec::new();
        self.run(&open, "commit").await;
        self.publish_to_all(admin, "C").await;

        let cursors = self.kit.config.cursors;
        let new = if cursors == Cursors::Counter { ["B", "A"] } else { ["A", "B"] };
        let received = join_all(feeds.iter_mut().map(messages_before_c)).await;
        for (case, received) in self.cases.iter().zip(received) {
            if received != [&case.expected[..], &new].concat() {
                failures.push(format!("{cursors:?}, {}: {received:?}", case.topic));
            }
        }
        failures
    }
}

async fn next(feed: &mut Reader) -> String {
    loop {
        match timeout(LONG, feed.0.next()).await {
            Ok(Some(FeedEvent::Frame { frame, .. })) => return text(&frame),
            Ok(Some(FeedEvent::Gap(gap))) if gap.cause == GapCause::LogReset => {
                return "gap".to_owned();
            }
            Ok(Some(FeedEvent::Disconnected | FeedEvent::Connected)) => {}
            other => panic!("unexpected {other:?}"),
        }
    }
}

async fn messages_before_c(feed: &mut Reader) -> Vec<String> {
    let mut messages = Vec::new();
    loop {
        match next(feed).await {
            last if last == "C" => return messages,
            message => messages.push(message),
        }
    }
}

#[tokio::test]
async fn a_promotion_that_loses_nothing_neither_skips_nor_repeats() {
    let Some(cluster) = Cluster::start().await else { return };
    let mut subscribers = Vec::new();
    for cursors in MODES {
        let mut it = Subscriber::start(&cluster, cursors).await;
        for _ in 0..200 {
            it.publish("saved", "handled").await;
        }
        let (feed, cursor) = it.read(&[wire("saved")], 200).await;
        it.publish("saved", "unread").await;
        it.stays("saved", feed, &["unread"]);
        it.resumes(&["saved"], cursor, &["unread"]);

        // A counter cursor doesn't say which of its topics its time belongs to.
        it.publish("pair", "handled").await;
        let (_, cursor) = it.read(&[wire("pair"), wire("other")], 1).await;
        let repeated: &[_] = if cursors == Cursors::Counter { &["handled"] } else { &[] };
        it.resumes(&["pair", "other"], cursor, repeated);

        // The cursor's row has expired, and the next one is from a long transaction.
        it.publish("expired", "deleted").await;
        let (_, cursor) = it.read(&[wire("expired")], 1).await;
        it.publish_aged("expired", "slow", 600).await;
        it.publish("expired", "quick").await;
        it.run(&it.old_primary, NUMBER).await;
        it.run(&it.old_primary, "delete from {schema}.log where payload = 'deleted'").await;
        it.resumes(&["expired"], cursor, &["slow", "quick"]);

        it.publish_aged("quiet", "history", 600).await;
        it.subscribes_now("quiet", &[]).await;

        let open = it.kit.client().await;
        it.run(&open, "begin; select {schema}.publish('g', 'busy', 'committed later')").await;
        it.publish("busy", "just before").await;
        it.subscribes_now("busy", &["committed later"]).await;
        it.run(&open, "commit").await;
        it.run(&it.old_primary, NUMBER).await;
        subscribers.push(it);
    }
    cluster.stop_replication().await;

    let admin = cluster.promote().await;
    let mut failures = Vec::new();
    for subscriber in subscribers {
        failures.extend(subscriber.failures(&cluster, &admin).await);
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// The new primary issues the lost transaction IDs and numbers again, and its clock is behind.
#[tokio::test]
async fn a_promotion_that_loses_commits_skips_nothing_that_exists() {
    let Some(cluster) = Cluster::start().await else { return };
    let mut subscribers = Vec::new();
    for cursors in MODES {
        let mut it = Subscriber::start(&cluster, cursors).await;
        it.publish("behind", "handled").await;
        let (_, cursor) = it.read(&[wire("behind")], 1).await;
        it.resumes(&["behind"], cursor, &[]);
        it.publish_aged("ahead", "old", 600).await;
        it.publish("ahead", "recent").await;
        it.publish_aged("new", "history", 45).await;
        it.run(&it.old_primary, NUMBER).await;
        subscribers.push(it);
    }
    cluster.stop_replication().await;
    for it in &mut subscribers {
        it.run(&it.old_primary, &"begin; select pg_current_xact_id(); commit;".repeat(200)).await;
        for topic in ["behind", "only", "ahead", "new"] {
            it.publish(topic, "lost").await;
        }
        let (feed, cursor) = it.read(&[wire("only")], 1).await;
        it.stays("only", feed, &[]);
        it.resumes(&["only"], cursor, &[]);
        let (feed, cursor) = it.read(&[wire("ahead")], 3).await;
        it.stays("ahead", feed, &[]);
        it.resumes(&["ahead"], cursor, &["recent"]);
        it.subscribes_now("new", &[]).await;
    }

    let admin = cluster.promote().await;
    let set_clock_back = "
        alter table {schema}.log alter at set default clock_timestamp() - interval '30 s';
        alter function {schema}.wall rename to true_wall;
        create function {schema}.wall() returns bigint language sql
            as 'select {schema}.true_wall() - 30000'";
    let mut failures = Vec::new();
    for subscriber in subscribers {
        subscriber.run(&admin, set_clock_back).await;
        failures.extend(subscriber.failures(&cluster, &admin).await);
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// The application has subscribed to an emptied store by the time that its backup is restored.
#[tokio::test]
async fn a_subscriber_to_new_messages_does_not_receive_restored_ones() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else { return };
    let bus = kit.bus().await;
    let client = kit.client().await;
    let run = async |statements| client.batch_execute(&kit.sql(statements)).await.unwrap();
    run("select {schema}.publish('g', 'news', 'old');
        update {schema}.log set at = at - interval '1 hour';
        create temporary table backup as table {schema}.log;
        delete from {schema}.log")
    .await;
    let mut feed = Reader(bus.subscribe(&[wire("news")], Start::Now).await.unwrap());
    run(
        "insert into {schema}.log overriding system value table backup; select {schema}.restored()",
    )
    .await;
    run("select {schema}.publish('g', 'news', 'new')").await;
    assert_eq!([next(&mut feed).await, next(&mut feed).await], ["gap", "new"]);
}
