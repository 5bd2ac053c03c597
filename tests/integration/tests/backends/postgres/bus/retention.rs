//! Which processes delete durable messages, and which retention applies.

use std::time::Duration;

use coordinator_core::Start;
use coordinator_harness::{Postgres, Schema};
use coordinator_postgres::{PostgresConfig, Spill};
use tokio::time::{sleep, timeout};
use tokio_postgres::Client;

use super::kit::{Kit, Publisher, subscribe, text};
use crate::postgres::waits::LONG;

const AGE: &str = "update {schema}.log set at = at - convert_from(payload, 'utf8')::interval";
const RECORDED_HOURS: &str = "select max(retention) / 3600000 from {schema}.log_kept";
const MESSAGES: &str = "select count(*) from {schema}.log";

/// Configures the next process to use a durable bus with these URL parameters.
fn configure(kit: &mut Kit, parameters: &str) {
    let url = format!("{}?{parameters}", kit.schema.url());
    let config = PostgresConfig::from_url(&url).expect("a valid URL");
    kit.config = config.schema(kit.schema.name()).spill(Spill::Always);
}

/// Creates a log with a 72-hour retention period and two messages that are 100 and 30 hours old.
/// This needs a private server because another test's long transaction would delay the cleanup.
async fn log_of_a_stopped_fleet(server: &Postgres) -> (Kit, Client) {
    let mut kit = Kit::at(Schema::at(server.url()), |config| config);
    // This records the retention, but starts no cleanup that could race with the test.
    configure(&mut kit, "retention=72h&cleanup=false");
    let mut publisher = Publisher::new(kit.bus().await);
    publisher.publish("news", "100 hours").await;
    publisher.publish("news", "30 hours").await;
    let client = kit.client().await;
    client.batch_execute(&kit.sql(AGE)).await.expect("statement failed");
    (kit, client)
}

async fn value(kit: &Kit, client: &Client, query: &str) -> Option<i64> {
    let row = client.query_one(&kit.sql(query), &[]).await;
    row.expect("one row").get(0)
}

/// Waits until the log has fewer than `count` messages, and returns how many are left.
async fn shrinks_below(kit: &Kit, client: &Client, count: i64) -> i64 {
    let shrunk = async {
        loop {
            match value(kit, client, MESSAGES).await {
                Some(left) if left < count => return left,
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(LONG, shrunk).await.expect("a cleanup")
}

/// U14: a process only shortens the recorded retention period if its own retention is set
/// explicitly.
#[tokio::test]
async fn only_an_explicit_retention_shortens_the_recorded_one() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let (mut kit, client) = log_of_a_stopped_fleet(&server).await;
    configure(&mut kit, "");
    let without_setting = kit.bus().await;
    assert_eq!(shrinks_below(&kit, &client, 2).await, 1);
    assert_eq!(value(&kit, &client, RECORDED_HOURS).await, Some(72));
    drop(without_setting);

    configure(&mut kit, "retention=24h");
    let _explicit = kit.bus().await;
    assert_eq!(shrinks_below(&kit, &client, 1).await, 0);
    assert_eq!(value(&kit, &client, RECORDED_HOURS).await, Some(24));
}

/// U14: a process that sets no retention also uses a recorded one that is shorter than the default.
#[tokio::test]
async fn the_default_does_not_replace_a_shorter_recorded_retention() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let (mut kit, client) = log_of_a_stopped_fleet(&server).await;
    let shorten = kit.sql("update {schema}.log_kept set retention = 3600000");
    client.batch_execute(&shorten).await.expect("statement failed");
    configure(&mut kit, "");
    let _without_setting = kit.bus().await;
    assert_eq!(shrinks_below(&kit, &client, 1).await, 0);
    assert_eq!(value(&kit, &client, RECORDED_HOURS).await, Some(1));
}

/// U14: with cleanup disabled, a process neither deletes messages nor records the default retention
/// period.
#[tokio::test]
async fn without_cleanup_a_process_deletes_nothing_and_records_no_default() {
    let Some(server) = Postgres::start(&[]).await.unwrap() else {
        return;
    };
    let (mut kit, client) = log_of_a_stopped_fleet(&server).await;
    configure(&mut kit, "cleanup=false");
    let tool = kit.bus().await;
    let mut feed = subscribe(&tool, "news", Start::Oldest).await;
    for expected in ["100 hours", "30 hours"] {
        assert_eq!(text(&feed.frame().await), expected);
    }
    assert_eq!(value(&kit, &client, MESSAGES).await, Some(2));
    assert_eq!(value(&kit, &client, RECORDED_HOURS).await, Some(72));

    let mut unused = Kit::at(Schema::at(server.url()), |config| config);
    configure(&mut unused, "cleanup=false");
    Publisher::new(unused.bus().await).publish("news", "").await;
    assert_eq!(value(&unused, &client, RECORDED_HOURS).await, None);
}
