//! Checks with many waiters or many leases.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key, LockBackend, Renewal};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::client::{Client, Locks};
use super::hints::{SOON, take_turn};
use crate::join::join_all;
use crate::lab::Observation;
use crate::process::Process;
use crate::report::{Stop, Verdict, broken, require, require_eq};
use crate::skip::Skip;

/// Enough waiters to expose a queue that is read in parts, or kept per process.
const WAITERS: usize = 50;
const PROCESSES: usize = 5;
/// The duration of a turn that its waiter does not take (clause 9).
const TURN: Duration = Duration::from_secs(1);
/// Enough leases to expose a backend that renews them sequentially.
const LEASES: usize = 3_000;
/// The limit on concurrent acquires. The check is about keeping leases, and a store may refuse a
/// larger burst.
const ACQUIRED_AT_ONCE: usize = 250;
/// The TTL of these leases, and a fallback for a machine that is too slow for the first.
const TTLS: [Duration; 2] = [Duration::from_millis(1_200), Duration::from_secs(10)];

/// Returns when the store has registered a wait that began earlier on the same connection. There is
/// no signal for that, so this waits for a few round trips.
pub(super) async fn becomes_known(waiter: &Client<'_>, key: &Key) -> Verdict {
    sleep(Duration::from_millis(10)).await;
    for _ in 0..3 {
        waiter.holder(key).await?;
    }
    Ok(())
}

pub(super) async fn waiters_are_served_in_order(lab: &Locks) -> Verdict {
    served_in_order(lab, 3, 3, SOON + lab.patience()).await
}

pub(super) async fn many_waiters_are_served_in_order(lab: &Locks) -> Verdict {
    served_in_order(lab, WAITERS, PROCESSES, lab.long()).await
}

async fn served_in_order(lab: &Locks, count: usize, clients: usize, limit: Duration) -> Verdict {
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
    lab.timed(|_, key| Box::pin(serve(lab, ann, waiters, Key::new(key), limit)))
        .await
}

/// Each waiter starts once the store has registered the previous one, and waits at most `limit`.
async fn serve(
    lab: &Locks,
    ann: &Client<'_>,
    waiters: &[&Client<'_>],
    key: Key,
    limit: Duration,
) -> Result<Observation, Stop> {
    let (key, count) = (&key, waiters.len());
    let (claim, token) = ann.take(key, lab.long()).await?;
    let (begun, served) = (&watch::Sender::new(0), &RefCell::new(Vec::new()));
    let releases = &RefCell::new(Vec::new());
    let waiting = waiters
        .iter()
        .enumerate()
        .map(|(number, waiter)| async move {
            reaches(begun, number).await;
            let claim = waiter.claim(key, lab.long());
            let known = async {
                let known = becomes_known(waiter, key).await;
                begun.send_replace(number + 1);
                known
            };
            let (taken, known) = tokio::join!(take_turn(waiter, &claim, limit), known);
            known?;
            served.borrow_mut().push(number);
            releases.borrow_mut().push(Instant::now());
            waiter.let_go(&claim, taken?.0).await
        });
    let release = async {
        reaches(begun, count).await;
        releases.borrow_mut().push(Instant::now());
        ann.let_go(&claim, token).await
    };
    let (released, waited) = tokio::join!(release, join_all(waiting));
    released?;
    waited.into_iter().collect::<Verdict>()?;
    let (served, in_order) = (served.take(), (0..count).collect::<Vec<_>>());
    // The store is right to skip a waiter that stalled for a whole turn.
    let lapsed = |pair: &[Instant]| pair[1] - pair[0] >= TURN * 9 / 10;
    if served != in_order && releases.take().windows(2).any(lapsed) {
        return Ok(Observation::TooLate);
    }
    require_eq("the order of service", &served, &in_order).map(|()| Observation::InTime)
}

async fn reaches(count: &watch::Sender<usize>, wanted: usize) {
    let mut count = count.subscribe();
    // The sender outlives all receivers.
    drop(count.wait_for(|count| *count >= wanted).await);
}

/// These waiters are ahead of the one under test: one whose process has ended (in real time only),
/// two that are woken but never acquire, and one that has given up.
pub(super) async fn a_turn_that_is_not_taken_passes_on(lab: &Locks) -> Verdict {
    let (ann, key) = (lab.client("ann").await?, Key::new("k"));
    if !ann.backend.capabilities().wakes {
        return Err(Stop::Skip(Skip::NoWakes));
    }
    let (claim, token) = ann.take(&key, lab.long()).await?;
    let mut lapses = 2;
    if !lab.settings().virtual_time {
        lapses += 1;
        waits_and_dies(lab, &key).await?;
    }
    let (bob, amy, eve, dan) = (
        lab.client("bob").await?,
        lab.client("amy").await?,
        lab.client("eve").await?,
        lab.client("dan").await?,
    );
    let (silent, mute) = (bob.claim(&key, lab.long()), amy.claim(&key, lab.long()));
    let next = dan.claim(&key, lab.long());
    let never_asks = timeout(lab.long(), bob.backend.wait_turn(&silent));
    let nor_does = async {
        becomes_known(&bob, &key).await?;
        drop(timeout(lab.long(), amy.backend.wait_turn(&mute)).await);
        Ok::<_, Stop>(())
    };
    let others = async {
        becomes_known(&amy, &key).await?;
        let given_up = eve.claim(&key, lab.long());
        let wait = eve.backend.wait_turn(&given_up);
        tokio::select! {
            biased;
            _ = wait => {}
            known = becomes_known(&eve, &key) => known?,
        }
        let released = async {
            becomes_known(&dan, &key).await?;
            let released = Instant::now();
            ann.let_go(&claim, token).await?;
            Ok::<_, Stop>(released)
        };
        let (released, taken) = tokio::join!(released, take_turn(&dan, &next, lab.long()));
        Ok::<_, Stop>(taken?.1.saturating_duration_since(released?))
    };
    let (_called, silence, took) = tokio::join!(never_asks, nor_does, others);
    silence?;
    let (took, limit) = (took?, TURN * lapses + SOON);
    require(
        took < limit,
        format!("the next waiter to get the lease within {limit:?} of the release"),
        took,
    )
}

/// Waits in a process that ends without leaving the queue.
async fn waits_and_dies(lab: &Locks, key: &Key) -> Verdict {
    let process = Process::start()?;
    let waiter = process.run(lab.client("joe")).await?;
    let (backend, claim) = (waiter.backend.clone(), waiter.claim(key, lab.long()));
    process.spawn(async move { backend.wait_turn(&claim).await });
    process.run(becomes_known(&waiter, key)).await?;
    process.end().await
}

pub(super) async fn thousands_of_leases_are_kept(lab: &Locks) -> Verdict {
    let ann = lab.client("ann").await?;
    let mut kept = Ok(());
    for (round, ttl) in TTLS.into_iter().enumerate() {
        let ttl = ttl.min(lab.settings().max_ttl);
        let (mut leases, burst) = (JoinSet::new(), Arc::new(Semaphore::new(ACQUIRED_AT_ONCE)));
        for number in 0..LEASES {
            let key = Key::new(format!("{round}-{number}"));
            leases.spawn(keep(
                ann.backend.clone(),
                ann.claim(&key, ttl),
                burst.clone(),
            ));
        }
        kept = Ok(());
        while let Some(lease) = leases.join_next().await {
            let lease = lease.unwrap_or_else(|panic| Err(panic.to_string()));
            kept = kept.and(lease);
        }
        if kept.is_ok() {
            break;
        }
    }
    if kept.is_err() && lab.fixture.expected_skips.contains(&Skip::TooSlow) {
        return Err(Stop::Skip(Skip::TooSlow));
    }
    let what = format!(
        "{LEASES} leases to be kept through three TTLs, by one client (or list `Skip::TooSlow`)"
    );
    kept.map_err(|seen| broken(what, seen))
}

/// Acquires a free lease and renews it as a node does: every third of the TTL, with a deadline on
/// each request, and with retries until the TTL is over.
async fn keep(
    backend: Arc<dyn LockBackend>,
    claim: Claim,
    burst: Arc<Semaphore>,
) -> Result<(), String> {
    let (ttl, key) = (claim.ttl, &claim.key);
    let permit = burst.acquire().await;
    let mut renewed = Instant::now();
    let token = match backend.acquire(&claim).await {
        Ok(Acquisition::Granted(token)) => token,
        other => return Err(format!("{other:?} for {key}, which was free")),
    };
    drop(permit);
    let began = Instant::now();
    while began.elapsed() < ttl * 3 {
        sleep_until(renewed + ttl / 3).await;
        renewed = renew(&*backend, &claim, token, renewed).await?;
    }
    Ok(())
}

/// Renews a lease that was last renewed at `renewed`. Returns the time of the request.
async fn renew(
    backend: &dyn LockBackend,
    claim: &Claim,
    token: FencingToken,
    renewed: Instant,
) -> Result<Instant, String> {
    let (ttl, key) = (claim.ttl, &claim.key);
    loop {
        let asked = Instant::now();
        let answer = timeout(ttl / 3, backend.renew(claim, token)).await;
        match answer {
            Ok(Ok(Renewal::Renewed)) => return Ok(asked),
            Ok(Ok(Renewal::Lost)) => {
                let after = asked.duration_since(renewed);
                return Err(format!("{key} was lost; asked to renew after {after:?}"));
            }
            Ok(Err(_)) | Err(_) if renewed.elapsed() < ttl => {
                sleep(Duration::from_millis(10)).await;
            }
            Ok(Err(_)) | Err(_) => {
                return Err(format!("{key} was not renewed in time: {answer:?}"));
            }
        }
    }
}
