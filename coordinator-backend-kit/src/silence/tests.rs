//! T8

use std::future::pending;
use std::rc::Rc;

use super::*;

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[tokio::test(start_paused = true)]
async fn patience_follows_the_slowest_recent_response_within_its_bounds() {
    let mut patience = Patience::default();
    assert_eq!(patience.limit(), ms(1_000));
    for (pause, latency, limit) in [
        (0, 5, 1_000),
        (0, 1_500, 3_000),
        (10_000, 5, 3_000),
        (0, 60_000, 4_000),
        (20_000, 800, 1_600),
        (20_000, 5, 1_000),
    ] {
        sleep(ms(pause)).await;
        patience.record(ms(latency));
        assert_eq!(patience.limit(), ms(limit), "after {latency} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn doubled_patience_outlasts_a_retry_of_any_length_and_then_ends() {
    let mut patience = Patience::default();
    for limit in [2, 4, 8, 16, 32].map(Duration::from_secs) {
        patience = patience.doubled();
        sleep(limit).await;
        patience.record(ms(5));
        assert_eq!(patience.limit(), limit);
    }
    sleep(ms(60_000)).await;
    patience.record(ms(5));
    assert_eq!(patience.limit(), PATIENCE);
}

/// Returns when each attempt starts, if those that start during the outage hang forever.
async fn starts(redial: &Redial, outage: u128) -> Vec<u128> {
    let (began, mut starts) = (Instant::now(), Vec::new());
    let attempt = || {
        let at = began.elapsed().as_millis();
        starts.push(at);
        async move {
            if at < outage {
                pending::<()>().await;
            }
        }
    };
    redial.run(attempt, || true, |()| true).await;
    starts
}

#[tokio::test(start_paused = true)]
async fn only_costly_attempts_slow_down_and_only_until_the_outage_ends() {
    let (cheap, costly) = (Redial::default(), Redial::default().costly());
    assert!(starts(&cheap, 20_000).await.ends_with(&[19_750, 20_000]));
    assert!(starts(&costly, 20_000).await.ends_with(&[19_500, 21_000]));
    for redial in [cheap, costly] {
        assert_eq!(starts(&redial, 900).await, [0, 500, 750, 1_000]);
        assert_eq!(starts(&redial.at_least(ms(800)), 900).await, [0, 800, 1_600]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_server_completes_the_first_attempt_and_sees_few_others_at_a_time() {
    for (may_repeat, expected) in [(true, 6), (false, 1)] {
        let (began, open, mut most) = (Instant::now(), Rc::new(()), 0);
        let attempt = || {
            most = most.max(Rc::strong_count(&open));
            let connection = open.clone();
            async move {
                sleep(ms(9_000)).await;
                drop(connection);
            }
        };
        Redial::default().run(attempt, || may_repeat, |()| true).await;
        assert_eq!((began.elapsed(), most), (ms(9_000), expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_only_ends_the_first_attempt_if_it_is_conclusive() {
    for (repeat, expected) in [("reset", "timed out"), ("refused", "refused")] {
        let mut first = Some((5_000, "timed out"));
        let attempt = || {
            let (delay, outcome) = first.take().unwrap_or((0, repeat));
            async move {
                sleep(ms(delay)).await;
                outcome
            }
        };
        let redial = Redial::default();
        let outcome = redial.run(attempt, || true, |it| *it == "refused").await;
        assert_eq!(outcome, expected);
    }
}
