//! Many tasks that wait for one lease.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, LockBackend};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::{Map, SECOND, claim, granted};

const TTL: Duration = Duration::from_secs(30);

fn notifying_map() -> Map {
    let map = Map::default();
    map.data.lock().notifies = true;
    map
}

/// Acquires and releases the lease, and returns the number of attempts.
async fn take_turn(locks: Arc<dyn LockBackend>, claim: Claim) -> usize {
    let mut attempts = 1;
    loop {
        if let Acquisition::Granted(token) = locks.acquire(&claim).await.unwrap() {
            sleep(SECOND / 100).await;
            locks.release(&claim, token, None).await.unwrap();
            return attempts;
        }
        locks.wait_turn(&claim).await.unwrap();
        attempts += 1;
    }
}

#[tokio::test(start_paused = true)]
async fn the_requests_per_waiter_do_not_grow_with_their_number() {
    const WAITERS: usize = 1_000;
    let map = notifying_map();
    let locks = map.connect("n", Duration::ZERO).await.locks.unwrap();
    let claims = (1..).take(WAITERS).map(|owner| claim("k", owner, TTL));
    let tasks: JoinSet<_> = claims.map(|it| take_turn(locks.clone(), it)).collect();
    let attempts: usize = tasks.join_all().await.into_iter().sum();
    let data = map.data.lock();
    let (watches, reads) = (data.watches, data.records_read);
    println!("{attempts} attempts, {watches} watches, {reads} reads");
    assert!(attempts <= 3 * WAITERS, "{attempts}");
    assert!(watches <= 3 * WAITERS, "{watches}");
    assert!(reads <= 20 * WAITERS, "{reads}");
}

#[tokio::test(start_paused = true)]
async fn a_canceled_wait_or_an_unused_turn_delays_nobody() {
    let backend = notifying_map().connect("n", Duration::ZERO).await;
    let [holder, canceled, idle, last] = [1, 2, 3, 4].map(|owner| claim("k", owner, TTL));
    let token = granted(&backend, &holder).await;
    let locks = backend.locks.unwrap();
    let (canceled, _, woken, _) = tokio::join!(
        biased;
        timeout(SECOND, locks.wait_turn(&canceled)),
        locks.wait_turn(&idle),
        timeout(SECOND * 2 + SECOND / 10, locks.wait_turn(&last)),
        async {
            sleep(SECOND * 2).await;
            locks.release(&holder, token, None).await.unwrap()
        }
    );
    assert!(canceled.is_err());
    woken.unwrap().unwrap();
}

/// P10.
#[tokio::test(start_paused = true)]
async fn a_named_successor_does_not_wait_behind_other_members() {
    let backend = notifying_map().connect("n", Duration::ZERO).await;
    let [holder, other, mut successor] = [1, 2, 3].map(|owner| claim("k", owner, TTL));
    successor.owner = "successor".into();
    let token = granted(&backend, &holder).await;
    let locks = backend.locks.unwrap();
    let (_, woken, _) = tokio::join!(
        biased;
        locks.wait_turn(&other),
        timeout(SECOND + SECOND / 10, locks.wait_turn(&successor)),
        async {
            sleep(SECOND).await;
            let next = Some(&successor.owner);
            locks.release(&holder, token, next).await.unwrap()
        }
    );
    woken.unwrap().unwrap();
}
