//! Messages that are published with plain SQL, without this library.

use std::time::Duration;

use coordinator_core::machine::stream::{Receipt, Receiver};
use coordinator_core::{FeedEvent, Frame, Moment, Start};
use coordinator_postgres::{Cursors, PostgresConfig, Spill};
use tokio_postgres::Client;
use xxhash_rust::xxh3::xxh3_128;

use super::kit::{Kit, Publisher, Reader, subscribe, text};

/// The wire name of topic `news` in group `g`.
const WIRE: &str = "g/topic/news";

const MODES: [fn(PostgresConfig) -> PostgresConfig; 4] = [
    |config| config,
    |config| config.spill(Spill::Never),
    |config| config.spill(Spill::Always),
    |config| config.spill(Spill::Always).cursors(Cursors::Counter),
];

async fn publish(kit: &Kit, client: &Client, message: &str) {
    let call = kit.sql("select {schema}.publish('g', 'news', $1::text)");
    let published = client.execute(&call, &[&message]).await;
    published.expect("published");
}

/// The fixed time at which all subscribers start listening and all messages arrive.
fn now() -> Moment {
    Moment::ZERO + Duration::from_hours(1)
}

/// Asserts that these messages come next, and that a node would detect no gap before any of them.
async fn without_gap(reader: &mut Reader, receiver: &mut Receiver, expected: &[&str]) {
    for expected in expected {
        let FeedEvent::Frame { frame, cursor } = reader.event().await else {
            panic!("{expected}");
        };
        assert_eq!(text(&frame), *expected);
        // Sequence numbers are only checked for frames without a cursor.
        if cursor.is_none() {
            assert_eq!(receiver.accept(now(), &frame), Receipt::Deliver);
        }
    }
}

/// B5: SQL can publish messages of any size in every mode.
#[tokio::test]
async fn sql_publishes_any_size_in_every_mode() {
    for change in MODES {
        let Some(kit) = Kit::new(change) else { return };
        let mut feed = subscribe(&kit.bus().await, WIRE, Start::Now).await;
        let client = kit.client().await;
        let call = kit.sql("select {schema}.publish('g', 'news', $1::bytea)");
        for size in [0, 1, 5_870, 5_900, 8_000, 70_000, 1_000_000] {
            let message: Vec<u8> = (0..=250).cycle().take(size).collect();
            client.execute(&call, &[&message]).await.expect("published");
            let frame: Frame = feed.frame().await;
            assert!(frame.payload == message, "{size} bytes");
            assert!(frame.origin.as_str().starts_with("sql:"));
        }
    }
}

/// B15, U11, U21: a message that was rolled back is not delivered, and leaves no gap.
#[tokio::test]
async fn sql_publishes_at_the_commit_and_leaves_no_gap_after_a_rollback() {
    for change in MODES {
        let Some(kit) = Kit::new(change) else { return };
        let bus = kit.bus().await;
        let mut feed = subscribe(&bus, WIRE, Start::Now).await;
        let mut receiver = Receiver::new(now());
        let client = kit.client().await;
        for (statement, message) in [
            ("begin", "gone"),
            ("rollback; begin", "one"),
            ("savepoint here", "gone, too"),
            ("rollback to here", "two"),
        ] {
            client.batch_execute(statement).await.expect(statement);
            publish(&kit, &client, message).await;
        }
        // This message is published last but arrives first because the others aren't committed yet.
        let mut ann = Publisher::new(bus.clone());
        if kit.config.spill != Spill::Always {
            ann.publish(WIRE, "meanwhile").await;
            without_gap(&mut feed, &mut receiver, &["meanwhile"]).await;
        }
        client.batch_execute("commit").await.expect("commit failed");
        without_gap(&mut feed, &mut receiver, &["one", "two"]).await;
        // A new subscriber sees no gap, even though it joins partway through the session's sequence
        // numbers.
        let mut late = subscribe(&bus, WIRE, Start::Now).await;
        publish(&kit, &client, "three").await;
        without_gap(&mut feed, &mut receiver, &["three"]).await;
        without_gap(&mut late, &mut Receiver::new(now()), &["three"]).await;
    }
}

/// U9: durable messages from SQL are ordered with the others and can be replayed from a cursor.
#[tokio::test]
async fn messages_from_sql_are_replayed_in_order() {
    for cursors in super::kit::MODES {
        let Some(kit) = Kit::durable(cursors) else {
            return;
        };
        let bus = kit.bus().await;
        let mut ann = Publisher::new(bus.clone());
        let client = kit.client().await;
        ann.publish(WIRE, "one").await;
        publish(&kit, &client, "two").await;
        ann.publish(WIRE, "three").await;
        let mut feed = subscribe(&bus, WIRE, Start::Oldest).await;
        let (_, cursor) = feed.with_cursor().await;
        let mut again = subscribe(&bus, WIRE, Start::After(cursor)).await;
        for expected in ["two", "three"] {
            assert_eq!(text(&feed.frame().await), expected);
            assert_eq!(text(&again.frame().await), expected);
        }
    }
}

/// SQL and Rust must compute the same topic ID.
#[tokio::test]
async fn sql_topic_ids_match_for_all_name_lengths() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    drop(kit.backend().await);
    let client = kit.client().await;
    let lengths = (9..=300).chain([1_018, 1_019, 1_020, 2_055]);
    let names: Vec<Vec<u8>> =
        lengths.map(|length| (1..=u8::MAX).cycle().skip(length).take(length).collect()).collect();
    let ids = kit.sql(
        "select replace({schema}.topic_id(name)::text, '-', '') from unnest($1::bytea[]) as name",
    );
    let ids = client.query(&ids, &[&names]).await.expect("query failed");
    for (name, id) in names.iter().zip(ids) {
        let expected = xxh3_128(&[b"topic\0", &name[..]].concat());
        assert_eq!(id.get::<_, String>(0), format!("{expected:032x}"), "{} bytes", name.len());
    }
}

/// B13: SQL rejects the same messages as Rust, and each error has a hint.
#[tokio::test]
async fn sql_gets_an_error_that_explains_a_bad_message() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    drop(kit.backend().await);
    let client = kit.client().await;
    let refused = [
        ("'', 'news', ''", "group name is 0 bytes; it must be 1 to 512"),
        ("'g', repeat('é', 257), ''", "topic name is 514 bytes"),
        ("'g', 'news', null::text", "the message is null"),
    ];
    for (arguments, expected) in refused {
        let call = kit.sql(&format!("select {{schema}}.publish({arguments})"));
        let error = client.batch_execute(&call).await.expect_err(arguments);
        let error = error.as_db_error().expect("expected a server error");
        assert!(error.message().contains(expected), "{error:?}");
        assert!(error.hint().is_some(), "{error:?}");
    }
}

/// U25: the second transaction has the lower transaction ID, but publishes after the first commits.
#[tokio::test]
async fn a_message_follows_those_that_were_committed_before_it() {
    for cursors in [Cursors::Watermark, Cursors::Counter] {
        let Some(kit) = Kit::durable(cursors) else {
            return;
        };
        let bus = kit.bus().await;
        let first = kit.client().await;
        let second = kit.client().await;
        second.batch_execute("begin; select pg_current_xact_id()").await.unwrap();
        publish(&kit, &first, "100").await;
        publish(&kit, &second, "200").await;
        second.batch_execute("commit").await.unwrap();
        // A counter numbers both messages together, since nothing has read the topic yet.
        let mut feed = subscribe(&bus, WIRE, Start::Oldest).await;
        assert_eq!(text(&feed.frame().await), "100");
        assert_eq!(text(&feed.frame().await), "200");
    }
}
