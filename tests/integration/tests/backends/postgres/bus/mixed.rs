//! U20: processes with different publishing modes receive each other's messages.

use coordinator_core::{Group, Start, Topic};
use coordinator_postgres::{Cursors, PostgresBackend, Spill};
use sqlx::PgPool;

use super::kit::{Kit, MODES, Publisher, bus_of, subscribe, text};

/// Payload sizes that cause a message to be sent whole, in fragments, and by reference,
/// respectively.
const SIZES: [usize; 3] = [10, 20_000, 200_000];

#[tokio::test]
async fn best_effort_and_durable_processes_receive_each_others_messages() {
    for cursors in MODES {
        let Some(kit) = Kit::new(|config| config) else {
            return;
        };
        let durable = kit.config.clone().spill(Spill::Always).cursors(cursors);
        let durable = PostgresBackend::connect(durable).await.unwrap();
        let buses = [kit.bus().await, bus_of(durable)];
        let mut feeds = [
            subscribe(&buses[0], "news", Start::Now).await,
            subscribe(&buses[1], "news", Start::Now).await,
        ];
        let mut publishers = buses.map(Publisher::new);
        for size in SIZES {
            for publisher in &mut publishers {
                let sent = publisher.publish("news", vec![b'x'; size]).await;
                for feed in &mut feeds {
                    let received = feed.frame().await;
                    assert_eq!(received.payload.len(), size);
                    let place = |frame: &coordinator_core::Frame| (frame.instance, frame.sequence);
                    assert_eq!(place(&received), place(&sent));
                }
            }
        }
    }
}

/// Notifications are only hints. A job may exit before sending one, or the NOTIFY queue may be
/// full.
#[tokio::test]
async fn a_stored_message_reaches_a_best_effort_subscriber_without_a_notification() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let mut early = subscribe(&kit.bus().await, "news", Start::Now).await;
    let durable = kit.config.clone().spill(Spill::Always);
    let _first = PostgresBackend::connect(durable).await.unwrap();
    let mut late = subscribe(&kit.bus().await, "news", Start::Now).await;
    let store = kit.sql(
        "insert into {schema}.log (topic, name, origin, instance, stream, sequence, age, payload) \
         values ({schema}.topic_id('news'), 'news', 'job', gen_random_uuid(), 1, 1, 0, 'done')",
    );
    kit.client().await.batch_execute(&store).await.unwrap();
    for feed in [&mut early, &mut late] {
        assert_eq!(text(&feed.frame().await), "done");
    }
}

/// A best-effort subscriber receives outbox messages, but only those committed after it subscribed.
#[tokio::test]
async fn an_outbox_reaches_a_best_effort_subscriber() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else {
        return;
    };
    let outbox = kit.backend().await;
    let outbox = outbox.outbox(Group::from("g"), "ann").unwrap();
    let pool = PgPool::connect(kit.schema.url()).await.unwrap();
    let publish = async |message: &str| {
        let mut transaction = pool.begin().await.unwrap();
        let (news, message) = (Topic::<String>::new("news"), message.to_owned());
        let published = outbox.publish(&mut transaction, &news, &message);
        published.await.unwrap();
        transaction.commit().await.unwrap();
    };
    publish("before").await;
    let plain = kit.config.clone().spill(Spill::Overflow);
    let plain = bus_of(PostgresBackend::connect(plain).await.unwrap());
    let mut feed = subscribe(&plain, "g/topic/news", Start::Now).await;
    publish("after").await;
    assert_eq!(text(&feed.frame().await), "after");
    pool.close().await;
}
