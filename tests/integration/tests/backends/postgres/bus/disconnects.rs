//! Listener sessions that are terminated while in use.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_core::{FeedEvent, Start};
use coordinator_harness::{Direction, Mode};
use coordinator_postgres::Cursors;
use futures_util::FutureExt as _;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::kit::{Kit, MODES, Publisher, subscribe, text};
use crate::postgres::waits::{LONG, until};

const MESSAGES: u64 = 600;

/// B8: a durable subscriber gets every message exactly once, even if its listener is terminated
/// repeatedly.
#[tokio::test]
async fn a_durable_subscriber_misses_nothing_across_disconnects() {
    for cursors in MODES {
        let Some(kit) = Kit::durable(cursors) else {
            return;
        };
        let mut ann = Publisher::new(kit.bus().await);
        let mut feed = subscribe(&kit.bus().await, "news", Start::Now).await;
        let client = kit.client().await;
        let publish = async {
            for number in 1..=MESSAGES {
                ann.publish("news", number.to_string()).await;
                if number % 100 == 50 {
                    // Wait for the listener because reconnecting may take longer than publishing
                    // 100 messages.
                    let deadline = Instant::now() + LONG;
                    while kit.end_listeners(&client).await == 0 {
                        assert!(Instant::now() < deadline, "the listener did not reconnect");
                        tokio::time::sleep(Duration::from_millis(10)).await;
                    }
                }
            }
        };
        let read = async {
            for number in 1..=MESSAGES {
                assert_eq!(feed.with_cursor().await.0.sequence, number);
            }
        };
        tokio::join!(publish, read);
        // The feed also polls, so it may have read everything before it reports the last reconnect.
        let more = timeout(Duration::from_millis(1_200), feed.with_cursor()).await;
        assert!(more.is_err(), "unexpected event: {more:?}");
    }
}

/// B8: with best-effort delivery, the sequence numbers show exactly what is missing. Nothing is duplicated or
/// reordered, and each disconnect is reported.
#[tokio::test]
async fn a_best_effort_subscriber_sees_the_disconnect_and_counts_lost_messages() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let mut ann = Publisher::new(kit.bus().await);
    let mut feed = subscribe(&kit.bus().await, "news", Start::Now).await;
    let client = kit.client().await;
    let is_back = Notify::new();
    let publish = async {
        for number in 1..=MESSAGES {
            ann.publish("news", number.to_string()).await;
            if number == 100 {
                kit.end_listeners(&client).await;
            }
        }
        // The listener reconnects automatically, and later messages arrive.
        is_back.notified().await;
        ann.publish("news", "last").await.sequence
    };
    let read = async {
        let (mut seen, mut missing, mut last, mut disconnects) = (BTreeSet::new(), 0, 0, 0);
        loop {
            match feed.event().await {
                FeedEvent::Frame { frame, .. } => {
                    assert!(frame.sequence > last, "{} after {last}", frame.sequence);
                    missing += frame.sequence - last - 1;
                    last = frame.sequence;
                    seen.insert(last);
                    if text(&frame) == "last" {
                        return (seen.len() as u64, missing, disconnects);
                    }
                }
                FeedEvent::Disconnected => disconnects += 1,
                FeedEvent::Connected => is_back.notify_one(),
                other => panic!("unexpected event: {other:?}"),
            }
        }
    };
    let (sent, (seen, missing, disconnects)) = tokio::join!(publish, read);
    assert_eq!(seen + missing, sent);
    assert!(disconnects >= 1);
}

/// B13: 100 reconnects leak no sessions and duplicate no messages.
#[tokio::test]
async fn a_hundred_reconnects_leak_nothing() {
    // The janitor opens its session at an unpredictable time, and must not affect the count.
    let Some(kit) = Kit::new(|config| config.clean_every(Duration::from_hours(30 * 24))) else {
        return;
    };
    let (ann, bob) = (kit.bus().await, kit.bus().await);
    let mut ann = Publisher::new(ann);
    let mut feed = subscribe(&bob, "news", Start::Now).await;
    ann.publish("news", "warm").await;
    feed.frame().await;
    let client = kit.client().await;
    let count = "select count(*) from pg_stat_activity where application_name = $1";
    let sessions =
        async || client.query_one(count, &[&kit.schema.name()]).await.unwrap().get::<_, i64>(0);
    let before = sessions().await;
    for _ in 0..100 {
        assert_eq!(kit.end_listeners(&client).await, 2);
        while !matches!(feed.event().await, FeedEvent::Connected) {}
        // Wait for the publisher's listener, which may take a little longer to reconnect.
        drop(subscribe(&ann.bus, "news", Start::Now).await);
    }
    let sent = ann.publish("news", "after").await;
    assert_eq!(feed.frame().await, sent);
    feed.assert_silent(Duration::from_millis(300)).await;
    until("no session is left behind", async || sessions().await == before).await;
}

/// U5: the probe detects a half-open listener, which is then replaced.
#[tokio::test]
async fn a_half_open_listener_is_detected() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let mut ann = Publisher::new(kit.bus().await);
    let (proxy, bob) = kit.behind_proxy().await;
    let mut feed = subscribe(&bob, "news", Start::Now).await;
    proxy.set(Direction::Both, Mode::Lose);
    ann.publish("news", "lost").await;
    assert_eq!(feed.event().await, FeedEvent::Disconnected);
    proxy.set(Direction::Both, Mode::Pass);
    assert_eq!(feed.event().await, FeedEvent::Connected);
    let sent = ann.publish("news", "after").await;
    assert_eq!(feed.frame().await, sent);
}

/// E16: a publish that is canceled while queued is never sent.
#[tokio::test]
async fn a_canceled_publish_is_not_sent_later() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let (proxy, far) = kit.behind_proxy().await;
    let mut ann = Publisher::new(far);
    let mut feed = subscribe(&kit.bus().await, "news", Start::Now).await;
    let warm = ann.publish("news", "warm").await;
    assert_eq!(feed.frame().await, warm);
    proxy.set(Direction::ToClient, Mode::Lose);
    let (first, waits) = (ann.frame("news", "in flight"), ann.frame("news", "waits"));
    let bus = ann.bus.clone();
    let flying = tokio::spawn(async move { bus.publish(&[first]).await });
    // The first publish arrives but gets no response, so the second is queued behind it.
    assert_eq!(text(&feed.frame().await), "in flight");
    let batch = [waits];
    let given_up = timeout(Duration::from_millis(100), ann.bus.publish(&batch)).await;
    assert!(given_up.is_err());
    flying.abort();
    proxy.set(Direction::Both, Mode::Pass);
    let after = ann.publish("news", "after").await;
    assert_eq!(feed.frame().await, after);
}

/// On a slow network, a caller may time out just after sending. If that closed the session, the
/// callers waiting for a new session would time out too, and the cycle would repeat forever.
#[tokio::test]
async fn canceling_a_publish_in_flight_keeps_the_session() {
    let Some(kit) = Kit::new(|config| config) else {
        return;
    };
    let (proxy, far) = kit.behind_proxy().await;
    let mut ann = Publisher::new(far);
    let client = kit.client().await;
    let publishing = "select array_agg(pid) from pg_stat_activity \
        where application_name = $1 and query like '%pg_notify($1, $2)%'";
    let sessions = async || -> Vec<i32> {
        let row = client.query_one(publishing, &[&kit.schema.name()]).await;
        row.unwrap().get(0)
    };
    proxy.set(Direction::Both, Mode::Delay(Duration::from_millis(100)));
    ann.publish("news", "opens the session").await;
    let before = sessions().await;
    let batch = [ann.frame("news", "canceled")];
    assert!(ann.bus.publish(&batch).now_or_never().is_none());
    ann.publish("news", "after").await;
    assert_eq!(sessions().await, before);
}

/// A stale address can cause the pool to connect to a demoted server after all other sessions have
/// switched to the new primary.
#[tokio::test]
async fn a_read_only_pool_session_is_discarded() {
    let Some(kit) = Kit::durable(Cursors::Watermark) else {
        return;
    };
    let bus = kit.bus().await;
    drop(subscribe(&bus, "news", Start::Now).await);
    // Fail the subscribe query, but only on sessions that are already open.
    let demote = kit.sql("
        create table {schema}.demoted as select pid from pg_stat_activity;
        alter function {schema}.wall rename to true_wall;
        create function {schema}.wall() returns bigint language plpgsql as $$ begin
            if current_query() like '%log_here%' and pg_backend_pid() in (table {schema}.demoted) then
                raise read_only_sql_transaction;
            end if;
            return {schema}.true_wall();
        end $$");
    kit.client().await.batch_execute(&demote).await.unwrap();
    let mut refused = 0;
    while bus.subscribe(&[coordinator_core::Topic::new("news")], Start::Now).await.is_err() {
        refused += 1;
        assert!(refused <= 2, "the pool has two sessions");
    }
    assert_ne!(refused, 0);
}
