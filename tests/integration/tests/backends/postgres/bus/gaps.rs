//! Which deletions cause a gap for a durable subscriber (U14).
//!
//! A feed only reads the log while it is polled, so a test can delete messages ahead of it.

use coordinator_core::{Cursor, FeedEvent, Gap, GapCause, Start, Topic};
use coordinator_harness::{Postgres, Schema};
use coordinator_postgres::{Cursors, Spill};
use tokio::time::timeout;
use tokio_postgres::Client;

use super::kit::{Kit, MODES, Publisher, Reader, text};
use crate::postgres::waits::LONG;

const NEWS: &str = "default/topic/news";
const SPORTS: &str = "default/topic/sports";

const NUMBER: &str = "select {schema}.log_number(array(select {schema}.log_topics()))";
const EXPIRE: &str = "update {schema}.log set at = at - interval '2 hours' where payload = $1";
const CLEAN: &str = "select {schema}.log_clean(1, 3600000, $1)";
const FIND: &str = "select from {schema}.log where payload = $1";
const REPLACE_LOG: &str = "update {schema}.identity set birth = gen_random_uuid()";

/// A log whose messages are only deleted when the test asks for it.
struct Log {
    kit: Kit,
    client: Client,
    publisher: Publisher,
    /// The mode of the cleanup, which decides the order of deletion.
    cleanup: Cursors,
    /// The server is private because another test's transaction would hold back the watermark.
    _server: Postgres,
}

impl Log {
    async fn start(cursors: Cursors) -> Option<Self> {
        let server = Postgres::start(&[]).await.expect("cannot start the server")?;
        let kit = Kit::at(Schema::at(server.url()), |config| {
            // With an explicit retention, messages published from SQL are stored too.
            config.spill(Spill::Always).cursors(cursors).retention(LONG).cleanup(false)
        });
        let publisher = Publisher::new(kit.bus().await);
        let client = kit.client().await;
        Some(Self { kit, client, publisher, cleanup: cursors, _server: server })
    }

    async fn subscribe(&self, topics: &[&str], start: Start) -> Reader {
        let topics: Vec<Topic> = topics.iter().copied().map(Topic::named).collect();
        Reader(self.publisher.bus.subscribe(&topics, start).await.expect("subscribe failed"))
    }

    async fn execute(&self, statement: &str) {
        self.client.batch_execute(&self.kit.sql(statement)).await.expect("statement failed");
    }

    async fn publish(&mut self, topic: &str, payload: &'static str) {
        self.publisher.publish(topic, payload).await;
    }

    /// Publishes "first", and then "second" under a lower transaction ID. That takes a snapshot from
    /// before the first message (U25).
    async fn publish_against_transaction_order(&mut self) {
        self.execute("begin isolation level repeatable read; select pg_current_xact_id()").await;
        self.publish(NEWS, "first").await;
        self.execute("select {schema}.publish('default', 'news', 'second'); commit").await;
    }

    /// Expires a message, and runs the cleanup until it is gone.
    async fn delete(&self, payload: &str) {
        self.execute(NUMBER).await;
        self.delete_without_numbering(payload).await;
    }

    async fn delete_without_numbering(&self, payload: &str) {
        let payload = payload.as_bytes();
        let by_number = self.cleanup == Cursors::Counter;
        let deleted = async {
            assert_eq!(self.client.execute(&self.kit.sql(EXPIRE), &[&payload]).await?, 1);
            while self.client.execute(&self.kit.sql(FIND), &[&payload]).await? > 0 {
                self.client.execute(&self.kit.sql(CLEAN), &[&by_number]).await?;
            }
            Ok::<(), tokio_postgres::Error>(())
        };
        timeout(LONG, deleted).await.expect("the message remains").expect("statement failed");
    }

    async fn publish_and_delete(&mut self, topic: &str, count: usize) {
        for _ in 0..count {
            self.publish(topic, "deleted").await;
            self.delete("deleted").await;
        }
    }
}

async fn retention_gap(feed: &mut Reader) -> Gap {
    match feed.event().await {
        FeedEvent::Gap(gap) if gap.cause == GapCause::Retention => gap,
        other => panic!("expected a retention gap, got {other:?}"),
    }
}

async fn loses_the_first_messages(cursors: Cursors, start: Start) {
    let Some(mut log) = Log::start(cursors).await else { return };
    let mut feed = log.subscribe(&[NEWS], start).await;
    log.publish_and_delete(NEWS, 2).await;
    log.publish(NEWS, "kept").await;
    let gap = retention_gap(&mut feed).await;
    assert_eq!(gap.missing, (cursors == Cursors::Counter).then_some(2));
    assert_eq!(text(&feed.frame().await), "kept");

    let (_, end) = gap.range.expect("a range");
    let mut resumed = log.subscribe(&[NEWS], Start::After(end)).await;
    assert_eq!(text(&resumed.frame().await), "kept");
}

#[tokio::test]
async fn start_now_reports_the_loss_of_a_topics_first_messages() {
    for cursors in MODES {
        loses_the_first_messages(cursors, Start::Now).await;
    }
}

#[tokio::test]
async fn start_oldest_reports_the_loss_of_a_topics_first_messages() {
    for cursors in MODES {
        loses_the_first_messages(cursors, Start::Oldest).await;
    }
}

#[tokio::test]
async fn start_oldest_only_counts_deletions_after_it_subscribed() {
    let Some(mut log) = Log::start(Cursors::Counter).await else { return };
    log.publish_and_delete(NEWS, 2).await;
    let mut feed = log.subscribe(&[NEWS], Start::Oldest).await;
    log.publish_and_delete(NEWS, 1).await;
    log.publish(NEWS, "kept").await;
    assert_eq!(retention_gap(&mut feed).await.missing, Some(1));
    assert_eq!(text(&feed.frame().await), "kept");
}

/// One topic's message is older than the other topic's floor, and must still be delivered.
#[tokio::test]
async fn start_oldest_on_several_topics_ignores_earlier_deletions() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        log.publish(SPORTS, "older").await;
        log.publish_and_delete(NEWS, 2).await;
        let mut feed = log.subscribe(&[NEWS, SPORTS], Start::Oldest).await;
        assert_eq!(text(&feed.frame().await), "older");
        log.publish(NEWS, "newer").await;
        assert_eq!(text(&feed.frame().await), "newer");
    }
}

#[tokio::test]
async fn start_oldest_does_not_replay_deleted_messages_from_the_read_cache() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        log.publish(NEWS, "cached").await;
        let mut early = log.subscribe(&[NEWS], Start::Oldest).await;
        assert_eq!(text(&early.frame().await), "cached");
        log.delete("cached").await;
        log.publish_and_delete(NEWS, 1).await;
        log.publish(NEWS, "kept").await;
        let mut late = log.subscribe(&[NEWS], Start::Oldest).await;
        assert_eq!(text(&late.frame().await), "kept");
    }
}

#[tokio::test]
async fn consecutive_gaps_count_each_message_once() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        log.publish_and_delete(NEWS, 1).await;
        let mut feed = log.subscribe(&[NEWS], Start::Now).await;
        for _ in 0..2 {
            log.publish_and_delete(NEWS, 2).await;
            let gap = retention_gap(&mut feed).await;
            assert_eq!(gap.missing, (cursors == Cursors::Counter).then_some(2));
        }
        log.publish(NEWS, "kept").await;
        assert_eq!(text(&feed.frame().await), "kept");
    }
}

/// Nothing numbers a message from SQL until its topic is read.
#[tokio::test]
async fn an_unnumbered_message_expires_with_a_gap() {
    for (cleanup, start) in [
        (Cursors::Counter, Start::Oldest),
        (Cursors::Counter, Start::Now),
        (Cursors::Watermark, Start::Now),
    ] {
        let Some(mut log) = Log::start(Cursors::Counter).await else { return };
        log.cleanup = cleanup;
        let mut feed = log.subscribe(&[NEWS], start).await;
        log.execute("select {schema}.publish('default', 'news', 'unread')").await;
        log.delete_without_numbering("unread").await;
        assert_eq!(retention_gap(&mut feed).await.missing, Some(1));

        for payload in ["unread", "kept"] {
            log.execute(&format!("select {{schema}}.publish('default', 'news', '{payload}')"))
                .await;
        }
        log.delete_without_numbering("unread").await;
        assert_eq!(retention_gap(&mut feed).await.missing, Some(1));
        assert_eq!(text(&feed.frame().await), "kept");
    }
}

/// U25: a higher number can belong to an older transaction.
#[tokio::test]
async fn a_later_loss_from_an_older_transaction_is_reported() {
    let Some(mut log) = Log::start(Cursors::Counter).await else { return };
    log.publish_and_delete(NEWS, 1).await;
    let mut feed = log.subscribe(&[NEWS], Start::Now).await;
    let older = log.kit.client().await;
    older
        .batch_execute("begin isolation level repeatable read; select pg_current_xact_id()")
        .await
        .unwrap();
    log.publish_and_delete(NEWS, 1).await;
    assert_eq!(retention_gap(&mut feed).await.missing, Some(1));

    let publish = log.kit.sql("select {schema}.publish('default', 'news', 'late'); commit");
    older.batch_execute(&publish).await.unwrap();
    log.delete("late").await;
    log.publish(NEWS, "kept").await;
    assert_eq!(retention_gap(&mut feed).await.missing, Some(1));
    assert_eq!(text(&feed.frame().await), "kept");
}

/// The floor ends up at a message from before the subscription.
#[tokio::test]
async fn start_now_reports_a_loss_from_a_transaction_that_was_already_open() {
    let Some(mut log) = Log::start(Cursors::Watermark).await else { return };
    log.execute("begin; select {schema}.publish('default', 'news', 'after')").await;
    log.publish(NEWS, "before").await;
    let mut feed = log.subscribe(&[NEWS], Start::Now).await;
    log.execute("commit").await;
    log.delete("after").await;
    log.delete("before").await;
    log.publish(NEWS, "kept").await;
    retention_gap(&mut feed).await;
    assert_eq!(text(&feed.frame().await), "kept");
}

#[tokio::test]
async fn one_topics_floor_does_not_hide_another_topics_loss() {
    let Some(mut log) = Log::start(Cursors::Counter).await else { return };
    let mut feed = log.subscribe(&[NEWS, SPORTS], Start::Now).await;
    log.publish_and_delete(NEWS, 3).await;
    let news = retention_gap(&mut feed).await;
    log.publish_and_delete(SPORTS, 1).await;
    log.publish(SPORTS, "kept").await;
    let sports = retention_gap(&mut feed).await;
    assert_eq!(text(&feed.frame().await), "kept");
    assert_eq!((news.topic, news.missing), (Some(Topic::named(NEWS)), Some(3)));
    assert_eq!((sports.topic, sports.missing), (Some(Topic::named(SPORTS)), Some(1)));
}

#[tokio::test]
async fn a_loss_below_another_topics_floor_is_reported() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        log.publish(SPORTS, "older").await;
        log.publish_and_delete(NEWS, 1).await;
        let mut feed = log.subscribe(&[NEWS, SPORTS], Start::Oldest).await;
        log.delete("older").await;
        assert_eq!(retention_gap(&mut feed).await.topic, Some(Topic::named(SPORTS)));
        log.publish(NEWS, "kept").await;
        assert_eq!(text(&feed.frame().await), "kept");
    }
}

#[tokio::test]
async fn a_topic_whose_deleted_messages_were_read_gets_no_gap() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        let mut feed = log.subscribe(&[NEWS, SPORTS], Start::Now).await;
        log.publish(SPORTS, "read").await;
        assert_eq!(text(&feed.frame().await), "read");
        log.delete("read").await;
        log.publish_and_delete(NEWS, 1).await;
        log.publish(NEWS, "kept").await;
        assert_eq!(retention_gap(&mut feed).await.topic, Some(Topic::named(NEWS)));
        assert_eq!(text(&feed.frame().await), "kept");
    }
}

/// After a fleet changes its `cursors` setting, messages can remain below the floor.
#[tokio::test]
async fn a_message_below_the_floor_is_still_delivered() {
    for (cursors, cleanup, deleted, kept) in [
        (Cursors::Watermark, Cursors::Counter, "first", "second"),
        (Cursors::Counter, Cursors::Watermark, "second", "first"),
    ] {
        let Some(mut log) = Log::start(cursors).await else { return };
        log.cleanup = cleanup;
        log.publish_against_transaction_order().await;
        log.delete(deleted).await;
        let mut feed = log.subscribe(&[NEWS], Start::Oldest).await;
        assert_eq!(text(&feed.frame().await), kept);
    }
}

/// U15: the reset already covers whatever was deleted from the new log.
#[tokio::test]
async fn a_rewind_ignores_earlier_deletions() {
    for cursors in MODES {
        let Some(mut log) = Log::start(cursors).await else { return };
        let mut feed = log.subscribe(&[NEWS], Start::Now).await;
        log.publish_and_delete(NEWS, 1).await;
        log.publish(NEWS, "kept").await;
        log.execute(REPLACE_LOG).await;
        assert_eq!(feed.event().await, FeedEvent::Gap(Gap::new(GapCause::LogReset)));
        assert_eq!(text(&feed.frame().await), "kept");
    }
}

/// U15: a server that received a copy of the cursor's row has since written below it.
#[tokio::test]
async fn a_cursor_whose_row_was_copied_from_another_server_is_rewound() {
    let Some(mut log) = Log::start(Cursors::Watermark).await else { return };
    log.publish(NEWS, "copied").await;
    log.execute("update {schema}.log set xid = (xid::text::bigint + 50)::text::xid8").await;
    log.publish(NEWS, "below").await;
    log.execute(&"begin; select pg_current_xact_id(); commit;".repeat(50)).await;
    let row = "select floor(extract(epoch from at) * 1000) || '.' || xid || '.' || id \
        from {schema}.log where payload = 'copied'";
    let position: String = log.client.query_one(&log.kit.sql(row), &[]).await.unwrap().get(0);

    let cursor = Cursor::new(format!("w1.0000000000000000.{position}"));
    let mut feed = log.subscribe(&[NEWS], Start::After(cursor)).await;
    assert_eq!(feed.event().await, FeedEvent::Gap(Gap::new(GapCause::LogReset)));
    assert_eq!(text(&feed.frame().await), "below");
}

/// U17: a crash that loses asynchronous commits reuses their transaction IDs, in the same log.
#[tokio::test]
async fn a_numbered_message_with_a_reused_transaction_id_is_delivered() {
    let Some(mut log) = Log::start(Cursors::Counter).await else { return };
    log.publish(NEWS, "before").await;
    let mut feed = log.subscribe(&[NEWS], Start::Now).await;
    log.publish(NEWS, "reused").await;
    log.execute(NUMBER).await;
    log.execute("update {schema}.log set xid = '3' where payload = 'reused'").await;
    log.publish(NEWS, "later").await;
    assert_eq!(text(&feed.frame().await), "reused");
}
