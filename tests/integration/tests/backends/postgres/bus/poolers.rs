//! The durable bus behind a pooler, where its subscribers poll.

use std::time::Duration;

use coordinator_core::{Backend, ErrorKind, Start, Topic, with_causes};
use coordinator_harness::{PgBouncer, Pooling, Postgres, Schema};
use coordinator_postgres::{Cursors, PostgresBackend, Spill};
use tokio::time::advance;

use super::kit::{Kit, MODES, Publisher, bus_of, subscribe, text};
use crate::postgres::waits::with_time_stopped;

/// Fails any transaction that stores or numbers a message with synchronous commit off.
const REQUIRE_FLUSH: &str = "
    create function {schema}.is_flushed() returns trigger language plpgsql as $$ begin
        assert current_setting('synchronous_commit') <> 'off';
        return null;
    end $$;
    create constraint trigger is_flushed after insert or update on {schema}.log
        initially deferred for each row execute function {schema}.is_flushed()";

/// P7, U9: pooled and direct processes receive each other's messages, and all writes are flushed.
#[tokio::test]
async fn stored_messages_pass_a_pooler_in_both_directions() {
    let settings = [("synchronous_commit", "off")];
    let Some(server) = Postgres::start(&settings).await.unwrap() else {
        return;
    };
    for (pooling, cursors) in [Pooling::Transaction, Pooling::Session].into_iter().zip(MODES) {
        let Some(pooler) = PgBouncer::start(&server.url(), pooling, &[]).await.unwrap() else {
            return;
        };
        let kit = Kit::at(Schema::at(server.url()), |config| {
            config.spill(Spill::Always).cursors(cursors)
        });
        let direct = kit.bus().await;
        let mut client = kit.client().await;
        client.batch_execute(&kit.sql(REQUIRE_FLUSH)).await.unwrap();
        let mut config = kit.config.clone();
        config.url = pooler.url();
        let backend = PostgresBackend::connect(config).await.unwrap();
        let locks = Backend::from(backend.clone()).locks.unwrap();
        assert!(!locks.capabilities().wakes, "the pooler was not detected");
        let pooled = bus_of(backend.clone());

        let wire = "g/topic/news";
        let mut feeds = [
            subscribe(&direct, wire, Start::Now).await,
            subscribe(&pooled, wire, Start::Now).await,
        ];
        Publisher::new(direct).publish(wire, "direct").await;
        Publisher::new(pooled.clone()).publish(wire, "pooled").await;
        let mut transaction = client.transaction().await.unwrap();
        let (outbox, news) = (backend.outbox("g", "outbox").unwrap(), Topic::new("news"));
        let message = "outbox".to_owned();
        outbox.publish(&mut transaction, &news, &message).await.unwrap();
        transaction.commit().await.unwrap();
        let statement = outbox.statement(&news, &"statement".to_owned()).unwrap();
        let parameters: Vec<_> = statement.parameters().iter().map(|it| it as _).collect();
        let row = client.query_one(statement.sql(), &parameters).await.unwrap();
        statement.inserted(row.get("xid")).unwrap();
        for feed in &mut feeds {
            for expected in ["direct", "pooled", "outbox", "statement"] {
                assert_eq!(text(&feed.frame().await), expected);
            }
        }

        let channel = [Topic::channel("theirs")];
        let refused = pooled.subscribe(&channel, Start::Now).await.err();
        assert_eq!(refused.map(|error| error.kind()), Some(ErrorKind::Rejected));
    }
}

/// P31: the clock stops short of the idle poll interval.
#[tokio::test]
async fn a_subscriber_polls_quickly_after_a_message() {
    // With counters, other tests' transactions can't hold back a message.
    let Some(kit) = Kit::durable(Cursors::Counter) else {
        return;
    };
    let pooler = PgBouncer::start(kit.schema.url(), Pooling::Transaction, &[]).await;
    let Some(pooler) = pooler.unwrap() else {
        return;
    };
    let direct = kit.bus().await;
    let mut publisher = Publisher::new(direct.clone());
    let mut config = kit.config.clone();
    config.url = pooler.url();
    let pooled = bus_of(PostgresBackend::connect(config).await.unwrap());
    let wire = "g/topic/news";
    let mut feed = subscribe(&pooled, wire, Start::Now).await;
    publisher.publish(wire, "first").await;
    assert_eq!(text(&feed.frame().await), "first");
    // Wait until the second message has been numbered, which takes a timer.
    let mut witness = subscribe(&direct, wire, Start::Now).await;
    publisher.publish(wire, "second").await;
    assert_eq!(text(&witness.frame().await), "second");

    let next_frame = async {
        advance(Duration::from_millis(200)).await;
        feed.frame().await
    };
    let frame = with_time_stopped("the subscriber polls", next_frame).await;
    assert_eq!(text(&frame), "second");
}

/// The lookup shares a session with heartbeats, so it must not queue behind maintenance.
#[tokio::test]
async fn subscribing_from_the_oldest_message_does_not_wait_for_a_locked_log() {
    let Some(kit) = Kit::durable(Cursors::Counter) else {
        return;
    };
    let pooler = PgBouncer::start(kit.schema.url(), Pooling::Transaction, &[]).await;
    let Some(pooler) = pooler.unwrap() else {
        return;
    };
    let mut config = kit.config.clone().cleanup(false);
    config.url = pooler.url();
    let pooled = bus_of(PostgresBackend::connect(config).await.unwrap());
    let wire = "g/topic/news";
    Publisher::new(pooled.clone()).publish(wire, "first").await;

    let maintenance = kit.client().await;
    maintenance.batch_execute(&kit.sql("begin; lock table {schema}.log")).await.unwrap();
    let error = pooled.subscribe(&[Topic::named(wire)], Start::Oldest).await.err().unwrap();
    let message = with_causes(&error);
    assert!(message.contains("lock timeout"), "{message}");
    assert_eq!(error.kind(), ErrorKind::Unavailable);

    maintenance.batch_execute("commit").await.unwrap();
    let mut feed = subscribe(&pooled, wire, Start::Oldest).await;
    assert_eq!(text(&feed.frame().await), "first");
}
