//! The order of messages that are published from the application's transactions (U25).

use coordinator_core::{FeedEvent, Gap, GapCause, Start, Topic};
use coordinator_harness::{Postgres, Schema};
use coordinator_postgres::{Cursors, Outbox, Spill};
use futures_util::future::join_all;
use tokio_postgres::{Client, Transaction};

use super::kit::{Kit, MODES, Publisher, subscribe, text};
use crate::postgres::waits::until;

const PRICES: Topic<String> = Topic::new("prices");
const WIRE: &str = "g/topic/prices";

/// Begins a transaction whose ID is below those of all later ones.
async fn begin_early(client: &mut Client) -> Transaction<'_> {
    let tx = client.transaction().await.unwrap();
    tx.batch_execute("select pg_current_xact_id()").await.unwrap();
    tx
}

/// Publishes through the outbox if there is one, and from SQL otherwise.
async fn publish(kit: &Kit, outbox: Option<&Outbox>, tx: &mut Transaction<'_>, message: &str) {
    if let Some(outbox) = outbox {
        return outbox.publish(tx, &PRICES, &message.to_owned()).await.unwrap();
    }
    let call = kit.sql("select {schema}.publish('g', 'prices', $1::text)");
    tx.execute(&call, &[&message]).await.unwrap();
}

/// Each transaction has its ID before it waits for the row.
#[tokio::test]
async fn messages_follow_the_order_of_a_rows_updates() {
    const WRITERS: usize = 6;
    const EACH: usize = 15;
    for cursors in MODES {
        let Some(kit) = Kit::durable(cursors) else { return };
        let outbox = kit.backend().await.outbox("g", "ann").unwrap();
        let create = kit.sql("create table {schema}.price as select 0 as cents");
        kit.client().await.batch_execute(&create).await.unwrap();
        let raise = kit.sql("update {schema}.price set cents = cents + 1 returning cents::text");
        let write = async |writer: usize| {
            let mut client = kit.client().await;
            for _ in 0..EACH {
                let mut tx = begin_early(&mut client).await;
                let cents: String = tx.query_one(&raise, &[]).await.unwrap().get(0);
                let outbox = writer.is_multiple_of(2).then_some(&outbox);
                publish(&kit, outbox, &mut tx, &cents).await;
                tx.commit().await.unwrap();
            }
        };
        join_all((0..WRITERS).map(write)).await;

        let mut feed = subscribe(&kit.bus().await, WIRE, Start::Oldest).await;
        for cents in 1..=WRITERS * EACH {
            assert_eq!(text(&feed.frame().await), cents.to_string(), "{cursors:?}");
        }
    }
}

/// U17: both messages are stored under transaction IDs that had ended when the subscription began.
#[tokio::test]
async fn a_new_subscription_tells_a_raised_message_by_its_real_transaction() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else { return };
    let (outbox, bus) = (kit.backend().await.outbox("g", "ann").unwrap(), kit.bus().await);
    let mut ann = Publisher::new(bus.clone());
    let (mut first, mut second) = (kit.client().await, kit.client().await);
    for outbox in [None, Some(&outbox)] {
        let (mut open, mut committed) =
            (begin_early(&mut first).await, begin_early(&mut second).await);
        ann.publish(WIRE, "direct").await;
        publish(&kit, outbox, &mut committed, "committed").await;
        // A savepoint has a transaction ID of its own, which snapshots don't list.
        let mut savepoint = open.transaction().await.unwrap();
        publish(&kit, outbox, &mut savepoint, "open").await;
        savepoint.commit().await.unwrap();
        committed.commit().await.unwrap();
        ann.publish(WIRE, "before").await;

        let mut feed = subscribe(&bus, WIRE, Start::Now).await;
        open.commit().await.unwrap();
        ann.publish(WIRE, "after").await;
        assert_eq!([text(&feed.frame().await), text(&feed.frame().await)], ["open", "after"]);
    }
}

/// U13: the commit watcher needs the open transaction, not the row's `xid`.
#[tokio::test]
async fn an_outbox_statement_returns_its_own_transaction() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else { return };
    let outbox = kit.backend().await.outbox("g", "ann").unwrap();
    let mut client = kit.client().await;
    let tx = begin_early(&mut client).await;
    Publisher::new(kit.bus().await).publish(WIRE, "100").await;
    let statement = outbox.statement(&PRICES, &"200".to_owned()).unwrap();
    let parameters: Vec<_> = statement.parameters().iter().map(|value| value as _).collect();
    let returned = tx.query_one(statement.sql(), &parameters).await.unwrap();
    let own = tx.query_one("select pg_current_xact_id()::text", &[]).await.unwrap();
    assert_eq!(returned.get::<_, &str>("xid"), own.get::<_, &str>(0));
}

/// U15: a raised row doesn't look like one that was copied from another server.
#[tokio::test]
async fn a_cursor_at_a_raised_message_resumes_without_repeats_in_a_new_log() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else { return };
    let bus = kit.bus().await;
    let mut ann = Publisher::new(bus.clone());
    let mut client = kit.client().await;
    let mut tx = begin_early(&mut client).await;
    ann.publish(WIRE, "100").await;
    publish(&kit, None, &mut tx, "200").await;
    tx.commit().await.unwrap();
    let mut feed = subscribe(&bus, WIRE, Start::Oldest).await;
    assert_eq!(text(&feed.frame().await), "100");
    let (_, cursor) = feed.with_cursor().await;

    let replace_log = kit.sql("update {schema}.identity set birth = gen_random_uuid()");
    client.batch_execute(&replace_log).await.unwrap();
    ann.publish(WIRE, "300").await;
    let mut resumed = subscribe(&bus, WIRE, Start::After(cursor)).await;
    assert_eq!(resumed.event().await, FeedEvent::Gap(Gap::new(GapCause::LogReset)));
    assert_eq!(text(&resumed.frame().await), "300");
}

#[tokio::test]
async fn serializable_publishers_do_not_conflict() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else { return };
    let _durable = kit.bus().await;
    let clients = [kit.client().await, kit.client().await];
    let publish = kit.sql("select {schema}.publish('g', 'prices', '100')");
    for statement in ["begin isolation level serializable", &publish, &publish, "commit"] {
        for client in &clients {
            client.batch_execute(statement).await.unwrap();
        }
    }
}

/// The plan is cached while the log is empty.
#[tokio::test]
async fn numbering_a_message_does_not_read_the_whole_topic() {
    const ROWS_READ: &str =
        "select pg_stat_get_xact_tuples_returned('{schema}.log_pkey'::regclass)";
    const NUMBER: &str = "select {schema}.log_number(array[{schema}.topic_id('g/topic/prices')])";
    // Another test's open transaction would keep the numbered rows in the range to search.
    let Some(server) = Postgres::start(&[("autovacuum", "off")]).await.unwrap() else { return };
    let kit = Kit::at(Schema::at(server.url()), |config| config.spill(Spill::Always));
    drop(kit.bus().await);
    let client = kit.client().await;
    let run = async |statement: &str| client.batch_execute(&kit.sql(statement)).await.unwrap();
    let publish = |count| {
        format!("select {{schema}}.publish('g', 'prices', '') from generate_series(1, {count})")
    };
    for statement in ["vacuum analyze {schema}.log", NUMBER, &publish(1_000)] {
        run(statement).await;
    }
    let is_scanned =
        kit.sql("select bool_and(xid < scanned) from {schema}.log, {schema}.log_counter");
    until("the counter has passed the numbered rows", async || {
        run(NUMBER).await;
        client.query_one(&is_scanned, &[]).await.unwrap().get(0)
    })
    .await;
    run(&publish(16)).await;

    run("begin").await;
    let rows_read =
        async || client.query_one(&kit.sql(ROWS_READ), &[]).await.unwrap().get::<_, i64>(0);
    let before = rows_read().await;
    run(NUMBER).await;
    let read = rows_read().await - before;
    assert!((16..1_000).contains(&read), "{read}");
}
