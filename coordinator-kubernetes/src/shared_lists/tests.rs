use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::{join_all, try_join_all};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::*;

const HUNG: u64 = 60_000;
/// The kit's timeout for a listing, in milliseconds.
const TIMEOUT: u64 = 5_000;

fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Makes a call for each start time and timeout. `latency` receives the time at which a request is
/// sent. Returns the number of requests, and the time at which each call succeeded.
async fn run(calls: &[(u64, u64)], latency: fn(u128) -> u64) -> (u32, Vec<Option<u128>>) {
    let (lists, start) = (Arc::new(SharedLists::default()), Instant::now());
    let requests = Arc::new(AtomicU32::new(0));
    let tasks = calls.iter().map(|&(delay, limit)| {
        let (lists, requests) = (lists.clone(), requests.clone());
        tokio::spawn(async move {
            sleep(millis(delay)).await;
            let listing = lists.list("a.", Handle::current, async move {
                requests.fetch_add(1, Ordering::Relaxed);
                sleep(millis(latency(start.elapsed().as_millis()))).await;
                Ok(Listing::new())
            });
            timeout(millis(limit), listing).await.ok()?.unwrap();
            Some(start.elapsed().as_millis())
        })
    });
    let ends = try_join_all(tasks).await.unwrap();
    (requests.load(Ordering::Relaxed), ends)
}

/// Makes ten concurrent calls. Returns the number of requests and the elapsed milliseconds.
async fn list_together(latency: fn(u128) -> u64) -> (u32, u128) {
    let (requests, ends) = run(&[(0, TIMEOUT); 10], latency).await;
    (requests, ends.into_iter().map(Option::unwrap).max().unwrap())
}

#[tokio::test(start_paused = true)]
async fn callers_share_the_next_request_but_not_the_one_in_flight() {
    let outcome = run(&[0, 1, 2].map(|at| (at, TIMEOUT)), |_| 10).await;
    assert_eq!(outcome, (2, vec![Some(10), Some(20), Some(20)]));
}

#[tokio::test(start_paused = true)]
async fn slow_requests_are_still_shared() {
    assert_eq!(list_together(|_| 1_500).await, (2, 3_000));
    assert_eq!(list_together(|_| 2_500).await, (3, 4_500));
}

#[tokio::test(start_paused = true)]
async fn early_callers_do_not_cancel_the_request_that_a_later_one_needs() {
    let (_, ends) = run(&[0, 0, 0, 2_100].map(|at| (at, TIMEOUT)), |_| 2_800).await;
    assert_eq!(ends[3], Some(6_800));
}

#[tokio::test(start_paused = true)]
async fn a_request_continues_after_its_sender_times_out() {
    let (_, ends) = run(&[(0, TIMEOUT), (100, 3_000), (200, TIMEOUT)], |_| 2_500).await;
    assert_eq!(ends, [Some(2_500), None, Some(4_500)]);
}

/// Callers that are about to time out must not keep taking the turn from those that could succeed.
#[tokio::test(start_paused = true)]
async fn a_steady_stream_of_calls_recovers_from_an_outage() {
    for impatient_at in (2_005..6_500).step_by(100) {
        let mut calls: Vec<_> = (0..60).map(|it| (it * 250 + it * 37 % 125, TIMEOUT)).collect();
        calls.push((impatient_at, 3_000));
        calls.sort_unstable();
        let (_, ends) = run(&calls, |at| if at < 6_500 { HUNG } else { 1_000 }).await;
        for ((at, _), end) in calls.into_iter().zip(ends) {
            assert!(at < 6_500 || end.is_some(), "the call at {at} ms timed out");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_is_canceled_once_all_of_its_callers_have_left() {
    let (lists, (guard, dropped)) = (SharedLists::default(), oneshot::channel::<()>());
    let listing = lists.list("a.", Handle::current, async move {
        let _guard = guard;
        pending().await
    });
    assert!(timeout(millis(10), listing).await.is_err());
    assert!(timeout(millis(1), dropped).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn many_callers_get_their_errors_promptly() {
    let (lists, start) = (SharedLists::default(), Instant::now());
    let request = || async {
        sleep(millis(100)).await;
        Err("forbidden".into())
    };
    for response in join_all((0..100).map(|_| lists.list("a.", Handle::current, request()))).await {
        assert_eq!(response.unwrap_err().to_string(), "forbidden");
    }
    assert_eq!(start.elapsed().as_millis(), 2_100);
}

#[tokio::test(start_paused = true)]
async fn requests_are_still_shared_after_a_few_quick_failures() {
    let (lists, requests) = (SharedLists::default(), Arc::new(AtomicU32::new(0)));
    let request = |requests: Arc<AtomicU32>| async move {
        let fails = requests.fetch_add(1, Ordering::Relaxed) < 3;
        sleep(millis(10)).await;
        if fails { Err("failed".into()) } else { Ok(Listing::new()) }
    };
    join_all((0..100).map(|_| lists.list("a.", Handle::current, request(requests.clone())))).await;
    assert_eq!(requests.load(Ordering::Relaxed), 4);
}

/// T6
#[tokio::test(start_paused = true)]
async fn one_request_replaces_a_hung_one() {
    let latency = |at| if at == 0 { HUNG } else { 10 };
    assert_eq!(list_together(latency).await, (2, 2_010));
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_not_shared_and_does_not_delay_the_next_request() {
    let (lists, start) = (SharedLists::default(), Instant::now());
    let failing = lists.list("a.", Handle::current, async {
        sleep(millis(10)).await;
        Err("failed".into())
    });
    let next = lists.list("a.", Handle::current, async { Ok(Listing::new()) });
    let (failing, next) = tokio::join!(failing, next);
    assert!(failing.is_err() && next.is_ok());
    assert_eq!(start.elapsed().as_millis(), 10);
}

#[tokio::test(start_paused = true)]
async fn a_request_abandoned_on_an_idle_runtime_does_not_delay_the_next() {
    let (lists, start) = (SharedLists::default(), Instant::now());
    let idle = Builder::new_current_thread().build().unwrap();
    let abandoned = lists.list("a.", || idle.handle().clone(), pending());
    let next = lists.list("a.", Handle::current, async { Ok(Listing::new()) });
    let (abandoned, next) = tokio::join!(timeout(millis(10), abandoned), next);
    idle.shutdown_background();
    assert!(abandoned.is_err() && next.is_ok());
    assert_eq!(start.elapsed(), millis(10));
}
