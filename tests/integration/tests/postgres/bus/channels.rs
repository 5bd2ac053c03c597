//! Plain NOTIFY channels, which triggers, `psql` and other programs use.

use std::time::Duration;

use coordinator_node::{Bus, GapCause, Incoming, Node, Subscription, Topic};
use coordinator_postgres::Spill;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::kit::Kit;
use crate::waits::LONG;

async fn next(events: &mut Subscription<String>) -> String {
    let next = timeout(LONG, events.next())
        .await
        .expect("something in time");
    match next.expect("the node runs") {
        Incoming::Message(message) => {
            assert_eq!(message.origin.as_str(), "", "nobody can tell");
            message.payload
        }
        Incoming::Gap(gap) if gap.cause == GapCause::Disconnected => "a cut".to_owned(),
        other => panic!("{other:?}"),
    }
}

async fn refusal(bus: &Bus, topic: &Topic<String>, message: &str) -> String {
    let refused = bus.publish(topic, &message.to_owned()).await;
    refused.expect_err("it cannot be sent").to_string()
}

/// U22: the listener on a channel may be one of our processes or `psql`, and the sender may be a trigger.
#[tokio::test]
async fn a_channel_of_the_server_can_be_listened_and_published_to() {
    for spill in [Spill::Overflow, Spill::Always] {
        let Some(kit) = Kit::new(|config| config.spill(spill)) else {
            return;
        };
        let node = Node::builder("g").backend(kit.backend().await).start();
        let node = node.await.expect("it starts");
        // An identifier that needs its quotes.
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
        client.batch_execute(&trigger).await.expect("a trigger");
        assert_eq!(next(&mut events).await, r#"{"id":7}"#);
        // Our message arrives unchanged, at other listeners and at us, as often as it is sent.
        let (bus, refresh) = (node.bus(), "refresh".to_owned());
        let said = [bus.publish(&topic, &refresh), bus.publish(&topic, &refresh)];
        for said in join_all(said).await {
            said.expect("notified");
            assert_eq!(next(&mut events).await, "refresh");
        }

        assert!(kit.end_listeners(&client).await > 0);
        assert_eq!(next(&mut events).await, "a cut");
        let notify = format!("notify \"{}\", 'again'", name.replace('"', "\"\""));
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut events).await, "again");

        assert!(refusal(&bus, &topic, "a\0b").await.contains("text alone"));
        let large = "x".repeat(8_000);
        assert!(refusal(&bus, &topic, &large).await.contains("7999"));
        let long = Topic::channel_named("x".repeat(64));
        assert!(refusal(&bus, &long, "").await.contains("64 bytes"));
        let own = Topic::channel_named(format!("{}_bus", kit.schema.name()));
        assert!(refusal(&bus, &own, "").await.contains("Coordinator's own"));
        let others = bus.subscribe(&topic).others_only().await;
        assert!(others.is_err(), "nobody can tell whose a message is");

        // One of two subscribers leaves, and the other keeps receiving.
        let mut other = bus.subscribe(&topic).await.expect("subscribed");
        drop(events);
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut other).await, "again");
        drop(other);
        tokio::time::sleep(Duration::from_millis(1)).await;
        let mut anew = bus.subscribe(&topic).await.expect("subscribed");
        client.batch_execute(&notify).await.expect("notified");
        assert_eq!(next(&mut anew).await, "again");
        node.shutdown().await.expect("it ends");
    }
}
