//! Plain NOTIFY channels, which triggers, `psql` and other programs use.

use std::time::Duration;

use coordinator_harness::{Direction, Mode, Proxy};
use coordinator_node::{Bus, GapCause, Incoming, Node, Subscription, Topic};
use coordinator_postgres::{PostgresBackend, Spill};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::kit::Kit;
use crate::postgres::waits::LONG;

async fn next(events: &mut Subscription<String>) -> String {
    let next = timeout(LONG, events.next()).await.expect("timed out waiting for an event");
    match next.expect("the subscription closed") {
        Incoming::Message(message) => {
            assert_eq!(message.origin.as_str(), "", "raw notifications have no sender");
            message.payload
        }
        Incoming::Gap(gap) if gap.cause == GapCause::Disconnected => "disconnected".to_owned(),
        other => panic!("{other:?}"),
    }
}

async fn refusal(bus: &Bus, topic: &Topic<String>, message: &str) -> String {
    let refused = bus.publish(topic, &message.to_owned()).await;
    refused.expect_err("the message should be rejected").to_string()
}

/// U22: raw channels interoperate with other clients, such as `psql` and triggers.
#[tokio::test]
async fn raw_channels_support_publish_and_subscribe() {
    for spill in [Spill::Overflow, Spill::Always] {
        let Some(kit) = Kit::new(|config| config.spill(spill)) else {
            return;
        };
        let node = Node::builder("g").backend(kit.backend().await).start();
        let node = node.await.expect("cannot start the node");
        // Use an identifier that needs quoting.
        let name = format!("{} \"Events\"", kit.schema.name());
        let topic: Topic<String> = Topic::channel_named(name.as_str());
        let mut events = node.bus().subscribe(&topic).await.expect("subscribed");
        let client = kit.client().await;
        let trigger = kit.sql(
            "create table {schema}.orders (id int); \
             create function {schema}.tell() returns trigger language plpgsql as \
                 $$ begin perform pg_notify('{schema} \"Events\"', to_json(new)::text); return new; end $$; \
             create trigger tells after insert on {schema}.orders for each row execute function {schema}.tell(); \
             insert into {schema}.orders values (7)",
        );
        client.batch_execute(&trigger).await.expect("statement failed");
        assert_eq!(next(&mut events).await, r#"{"id":7}"#);
        // Messages arrive unchanged, and identical ones aren't deduplicated.
        let (bus, refresh) = (node.bus(), "refresh".to_owned());
        let published = [bus.publish(&topic, &refresh), bus.publish(&topic, &refresh)];
        for published in join_all(published).await {
            published.expect("notified");
            assert_eq!(next(&mut events).await, "refresh");
        }

        assert!(kit.end_listeners(&client).await > 0);
        assert_eq!(next(&mut events).await, "disconnected");
        let notify = format!("notify \"{}\", 'again'", name.replace('"', "\"\""));
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut events).await, "again");

        assert!(refusal(&bus, &topic, "a\0b").await.contains("only accepts text"));
        let large = "x".repeat(8_000);
        assert!(refusal(&bus, &topic, &large).await.contains("7999"));
        let long = Topic::channel_named("x".repeat(64));
        assert!(refusal(&bus, &long, "").await.contains("64 bytes"));
        let own = Topic::channel_named(format!("{}_bus", kit.schema.name()));
        assert!(refusal(&bus, &own, "").await.contains("reserved for Coordinator"));
        let others = bus.subscribe(&topic).others_only().await;
        assert!(others.is_err(), "raw notifications can't be filtered by sender");

        // Dropping one of two subscriptions doesn't affect the other.
        let mut other = bus.subscribe(&topic).await.expect("subscribed");
        drop(events);
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut other).await, "again");
        drop(other);
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut resubscribed = bus.subscribe(&topic).await.expect("subscribed");
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut resubscribed).await, "again");
        node.shutdown().await.expect("shutdown failed");
    }
}

/// U8.
#[tokio::test]
async fn a_burst_from_one_statement_arrives_in_full() {
    receive_burst(Mode::Pass).await;
}

/// U5. The response to a probe is stuck behind the burst for longer than the probe's timeout.
#[tokio::test]
async fn a_burst_over_a_slow_link_is_not_mistaken_for_a_dead_connection() {
    receive_burst(Mode::Throttle(300_000)).await;
}

async fn receive_burst(link: Mode) {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let proxy = Proxy::before(kit.schema.url()).await.expect("a proxy");
    let mut config = kit.config.clone();
    config.url = proxy.url(kit.schema.url());
    let backend = PostgresBackend::connect(config).await.expect("a backend");
    let node = Node::builder("g").backend(backend).operator();
    let node = node.await.expect("cannot start the node");
    let topic: Topic<String> = Topic::channel_named(kit.schema.name());
    let mut events = node.bus().subscribe(&topic).await.expect("subscribed");
    let client = kit.client().await;
    let notify = kit.sql(
        "select pg_notify('{schema}', lpad(n::text, 100, '0')) from generate_series(1, 20000) n",
    );
    proxy.set(Direction::ToClient, link);
    client.batch_execute(&notify).await.expect("notified");
    for number in 1..=20_000 {
        assert_eq!(next(&mut events).await, format!("{number:0100}"));
    }
}
