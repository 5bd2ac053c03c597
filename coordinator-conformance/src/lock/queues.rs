//! Checks queuing with multiple waiters.

use std::cell::RefCell;
use std::future::pending;
use std::time::Duration;

use coordinator_core::Key;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::client::{Client, Locks};
use super::waiting::{SOON, round_trips, served_before, take_turn, wait_until_queued};
use crate::join::join_all;
use crate::lab::Observation;
use crate::process::Process;
use crate::report::{Stop, Verdict, require_eq};
use crate::skip::Skip;

/// Enough waiters to expose a queue that is paginated or kept per process.
const WAITERS: usize = 50;
const PROCESSES: usize = 5;
/// How long a lease stays reserved for a waiter that never acquires it (clause 9).
const TURN: Duration = Duration::from_secs(1);

pub(super) async fn waiters_are_served_in_order(lab: &Locks) -> Verdict {
    served_in_order(lab, 3, 3).await
}

pub(super) async fn many_waiters_are_served_in_order(lab: &Locks) -> Verdict {
    served_in_order(lab, WAITERS, PROCESSES).await
}

async fn served_in_order(lab: &Locks, count: usize, clients: usize) -> Verdict {
    let ann = &lab.client("ann").await?;
    let capabilities = ann.backend.capabilities();
    if !(capabilities.fair && capabilities.wakes) {
        return Err(Stop::Skip(Skip::NotFair));
    }
    let mut processes = Vec::new();
    for number in 0..clients {
        processes.push(lab.client(&format!("w-{number}")).await?);
    }
    let waiters = &processes.iter().cycle().take(count).collect::<Vec<_>>();
    lab.timed(|_, key| Box::pin(serve(lab, ann, waiters, Key::new(key)))).await
}

/// Queues the waiters one at a time, then checks that they acquire the lease in the same order.
async fn serve(
    lab: &Locks,
    ann: &Client<'_>,
    waiters: &[&Client<'_>],
    key: Key,
) -> Result<Observation, Stop> {
    let key = &key;
    let count = waiters.len();
    let (claim, token) = ann.take(key, lab.long()).await?;
    let queue_length = &watch::Sender::new(0);
    let served = &RefCell::new(Vec::new());
    let releases = &RefCell::new(Vec::new());

    let waiting = waiters.iter().enumerate().map(|(number, waiter)| async move {
        wait_for_count(queue_length, number).await;
        let claim = waiter.claim(key, lab.long());
        let enqueue = async {
            let queued = wait_until_queued(waiter, key).await;
            queue_length.send_replace(number + 1);
            queued
        };
        let (taken, queued) = tokio::join!(take_turn(waiter, &claim), enqueue);
        queued?;
        served.borrow_mut().push(number);
        releases.borrow_mut().push(Instant::now());
        waiter.release_held(&claim, taken?).await
    });
    let release = async {
        wait_for_count(queue_length, count).await;
        releases.borrow_mut().push(Instant::now());
        ann.release_held(&claim, token).await
    };
    let all_served = async { join_all(waiting).await.into_iter().collect::<Verdict>() };
    let no_progress = async {
        loop {
            let before = served.borrow().len();
            sleep(SOON + lab.patience()).await;
            if served.borrow().len() == before {
                return Ok(());
            }
        }
    };
    let expected = "`wait_turn` to return after a release";
    served_before(expected, all_served, release, no_progress).await?;

    let served = served.take();
    let in_order = (0..count).collect::<Vec<_>>();
    // The store may skip a waiter that stalls until its reservation expires, but all grants before
    // the stall must still be in order.
    let lapsed = |pair: &[Instant]| pair[1] - pair[0] >= TURN * 9 / 10;
    if let Some(overtaken) = (0..count).find(|place| served[*place] != *place)
        && releases.take().windows(2).take(overtaken + 1).any(lapsed)
    {
        return Ok(Observation::TooLate);
    }
    require_eq("the grant order", &served, &in_order)?;
    Ok(Observation::InTime)
}

async fn wait_for_count(count: &watch::Sender<usize>, wanted: usize) {
    let mut count = count.subscribe();
    // The sender outlives all receivers.
    drop(count.wait_for(|count| *count >= wanted).await);
}

/// The waiter under test is queued behind several others: one that crashed (in real time only), two
/// that are woken but never acquire the lease, and one that stopped waiting.
pub(super) async fn a_turn_that_is_not_taken_passes_on(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let key = Key::new("k");
    if !ann.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    let (claim, token) = ann.take(&key, lab.long()).await?;
    let mut lapses = 2;
    if !lab.settings().virtual_time {
        lapses += 1;
        waits_and_dies(lab, &key).await?;
    }

    let bob = lab.client("bob").await?;
    let amy = lab.client("amy").await?;
    let eve = lab.client("eve").await?;
    let dan = lab.client("dan").await?;
    let bob_claim = bob.claim(&key, lab.long());
    let amy_claim = amy.claim(&key, lab.long());
    let next = dan.claim(&key, lab.long());

    let first_idle = bob.backend.wait_turn(&bob_claim);
    let second_idle = async {
        wait_until_queued(&bob, &key).await?;
        drop(amy.backend.wait_turn(&amy_claim).await);
        Ok::<_, Stop>(())
    };
    let ahead = async {
        let (_, second_outcome) = tokio::join!(first_idle, second_idle);
        second_outcome?;
        pending::<Verdict>().await
    };
    let others = async {
        wait_until_queued(&amy, &key).await?;
        let given_up = eve.claim(&key, lab.long());
        let wait = eve.backend.wait_turn(&given_up);
        tokio::select! {
            biased;
            _ = wait => {}
            queued = wait_until_queued(&eve, &key) => queued?,
        }
        let release = async {
            wait_until_queued(&dan, &key).await?;
            ann.release_held(&claim, token).await
        };
        let limit = TURN * lapses + SOON;
        let expected =
            format!("the next waiter to acquire the lease within {limit:?} of the release");
        let deadline = round_trips(&dan, limit);
        served_before(&expected, take_turn(&dan, &next), release, deadline).await
    };
    tokio::select! {
        biased;
        failed = ahead => failed,
        taken = others => taken.map(drop),
    }
}

/// Simulates a waiter that crashes without leaving the queue.
async fn waits_and_dies(lab: &Locks, key: &Key) -> Verdict {
    let process = Process::start()?;
    let waiter = process.run(lab.client("joe")).await?;
    let backend = waiter.backend.clone();
    let claim = waiter.claim(key, lab.long());
    process.spawn(async move { backend.wait_turn(&claim).await });
    process.run(wait_until_queued(&waiter, key)).await?;
    process.end().await
}
