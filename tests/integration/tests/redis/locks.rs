//! Leases: D1 to D3, and the conformance checks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, FencingToken, Instance, Key, LockBackend, MemberId,
    Release, Renewal,
};
use coordinator_harness::redis::{Space, fresh_space};
use coordinator_servers::{RedisConnection, Reply};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use coordinator_integration::redis::{CLIENTS, Change, by_fred, connect, store};

coordinator_conformance::lock_backend! { lock_backend_by_fred, store(by_fred).locks() }

/// Long enough that a waiter's poll, which comes after half the TTL, is not mistaken for a wake-up.
const TTL: Duration = Duration::from_secs(20);
/// Long enough for a call to have begun, short against any poll.
const BEGUN: Duration = Duration::from_millis(150);
/// Long enough for a wake-up on a busy machine, and over before any poll.
const SOON: Duration = Duration::from_secs(3);

fn claim(owner: &str, id: u64, ttl: Duration) -> Claim {
    let first = owner.bytes().next().unwrap_or_default();
    let instance = Instance::from_bytes([first; 16]);
    let key = Key::from("g/lock/x");
    Claim::new(key, MemberId::from(owner), instance, ClaimId::new(id), ttl)
}

async fn locks(client: Change, space: &Space) -> Arc<dyn LockBackend> {
    Backend::from(connect(client, space).await)
        .locks
        .expect("locks")
}

async fn granted(locks: &Arc<dyn LockBackend>, claim: &Claim) -> FencingToken {
    match locks.acquire(claim).await.expect("an answer") {
        Acquisition::Granted(token) => token,
        Acquisition::HeldBy(by) => panic!("held by {by:?}"),
    }
}

/// Starts waiting for its turn, and acquires the lease. The task reports when it did.
fn take_in_turn(
    locks: &Arc<dyn LockBackend>,
    claim: &Claim,
) -> JoinHandle<(FencingToken, Instant)> {
    let (locks, claim) = (locks.clone(), claim.clone());
    tokio::spawn(async move {
        locks.wait_turn(&claim).await.expect("an answer");
        (granted(&locks, &claim).await, Instant::now())
    })
}

/// Like `take_in_turn`, but returns once the store has queued the waiter.
async fn enqueue(
    space: &Space,
    locks: &Arc<dyn LockBackend>,
    claim: &Claim,
) -> JoinHandle<(FencingToken, Instant)> {
    let waiter = take_in_turn(locks, claim);
    until_in_line(space, claim.owner.as_str(), true).await;
    assert!(!waiter.is_finished(), "it is held");
    waiter
}

/// Waits until a member is in the queue, or is not, as `wanted` says.
async fn until_in_line(space: &Space, owner: &str, wanted: bool) {
    let mut connection = RedisConnection::to(space.url()).expect("a connection");
    let key = format!("{{{}:g}}:waiters:g/lock/x", space.name());
    let began = Instant::now();
    loop {
        let places = connection.ask(&["HVALS", &key]).expect("an answer");
        // The owner is the last word of a queue entry.
        let is_its = |place: &Reply| place.text().rsplit(' ').next() == Some(owner);
        if places.list().iter().any(is_its) == wanted {
            return;
        }
        assert!(began.elapsed() < TTL / 2, "{owner} in line: {}", !wanted);
        sleep(Duration::from_millis(5)).await;
    }
}

/// D2: a release wakes only the first waiter, which is in another process. A dead waiter is skipped.
#[tokio::test]
async fn a_release_wakes_the_first_remaining_waiter() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (here, there) = (locks(client, &space).await, locks(client, &space).await);
        let held = claim("a", 1, TTL);
        let token = granted(&here, &held).await;
        // Its process ends abruptly: the runtime drops the wait, and the store is not told.
        let url = space.url().to_owned();
        let name = space.name().to_owned();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.expect("a runtime");
            runtime.block_on(async {
                let config = coordinator_redis::RedisConfig::new(url).namespace(name);
                let backend = coordinator_redis::RedisBackend::connect(client(config)).await;
                let dead = Backend::from(backend.expect("connected"))
                    .locks
                    .expect("locks");
                // With a short TTL, its queue entry expires soon.
                let gone = claim("d", 1, Duration::from_millis(200));
                drop(timeout(BEGUN, dead.wait_turn(&gone)).await);
            });
        })
        .join()
        .expect("a thread");
        let (first, second) = (claim("b", 1, TTL), claim("c", 1, TTL));
        let first_waits = enqueue(&space, &there, &first).await;
        let second_waits = enqueue(&space, &there, &second).await;
        sleep(Duration::from_secs(3)).await;
        let at = Instant::now();
        let released = here.release(&held, token, None).await.expect("an answer");
        assert_eq!(released, Release::Released);
        let (token, taken) = timeout(SOON, first_waits)
            .await
            .expect("woken")
            .expect("no panic");
        assert!(taken.duration_since(at) < SOON, "woken, not polled");
        assert!(!second_waits.is_finished(), "one wake-up a release");
        there.release(&first, token, None).await.expect("an answer");
        let taken = timeout(SOON, second_waits).await.expect("woken");
        taken.expect("no panic");
    }
}

/// D2: a waiter whose wake-up is lost has a timer of its own at the end of the lease.
#[tokio::test]
async fn a_waiter_takes_over_at_the_end_of_a_lease_that_nobody_releases() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (here, there) = (locks(client, &space).await, locks(client, &space).await);
        let ttl = Duration::from_millis(500);
        let held = claim("a", 1, ttl);
        let at = Instant::now();
        let token = granted(&here, &held).await;
        let waiter = take_in_turn(&there, &claim("b", 1, TTL));
        // Without the timer, its next poll would come after half of its own ttl.
        let (next, taken) = timeout(TTL / 4, waiter)
            .await
            .expect("taken over")
            .expect("no panic");
        assert!(taken.duration_since(at) >= ttl);
        assert!(next > token);
        let renewal = here.renew(&held, token).await.expect("an answer");
        assert_eq!(renewal, Renewal::Lost);
    }
}

/// D2: a waiter that is dropped gives its turn back.
#[tokio::test]
async fn a_dropped_wait_is_in_nobody_s_way() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (here, there) = (locks(client, &space).await, locks(client, &space).await);
        let held = claim("a", 1, TTL);
        let token = granted(&here, &held).await;
        let dropped = enqueue(&space, &there, &claim("b", 1, TTL)).await;
        let waiter = enqueue(&space, &there, &claim("c", 1, TTL)).await;
        dropped.abort();
        until_in_line(&space, "b", false).await;
        here.release(&held, token, None).await.expect("an answer");
        timeout(SOON, waiter)
            .await
            .expect("woken")
            .expect("no panic");
    }
}

/// P10: a hand-over bypasses the other waiters.
#[tokio::test]
async fn a_hand_over_goes_to_the_named_member() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let (here, there) = (locks(client, &space).await, locks(client, &space).await);
        let held = claim("a", 1, TTL);
        let token = granted(&here, &held).await;
        let first = enqueue(&space, &there, &claim("b", 1, TTL)).await;
        let named = claim("c", 1, TTL);
        let second = enqueue(&space, &there, &named).await;
        let next = MemberId::from("c");
        here.release(&held, token, Some(&next))
            .await
            .expect("an answer");
        let (token, _) = timeout(SOON, second)
            .await
            .expect("woken")
            .expect("no panic");
        assert!(!first.is_finished());
        // After a hand-over to an absent member, the first waiter gets the lease one second later.
        let nobody = MemberId::from("z");
        there
            .release(&named, token, Some(&nobody))
            .await
            .expect("an answer");
        timeout(SOON * 2, first)
            .await
            .expect("woken")
            .expect("no panic");
    }
}

/// The holder is told at once when another has its lease, as after a fail-over that has lost it.
#[tokio::test]
async fn a_holder_is_alarmed_by_another_grant_and_not_by_its_own() {
    for client in CLIENTS {
        let Some(space) = fresh_space() else { return };
        let locks = locks(client, &space).await;
        let held = claim("a", 1, TTL);
        let token = granted(&locks, &held).await;
        let alarm = tokio::spawn({
            let (locks, held) = (locks.clone(), held.clone());
            async move { locks.alarm(&held, token).await }
        });
        sleep(BEGUN).await;
        locks.renew(&held, token).await.expect("an answer");
        sleep(BEGUN).await;
        assert!(!alarm.is_finished(), "nothing has happened");
        // Emulates a fail-over that has lost the grant.
        let mut connection = RedisConnection::to(space.url()).expect("a connection");
        for key in space.keys().expect("keys") {
            if key.contains(":lock:") {
                connection
                    .ask(&["HSET", &key, "released", "1"])
                    .expect("an answer");
            }
        }
        let next = granted(&locks, &claim("b", 1, TTL)).await;
        assert!(next > token);
        let alarmed = timeout(SOON, alarm).await.expect("alarmed");
        alarmed.expect("no panic").expect("an answer");
        let renewal = locks.renew(&held, token).await.expect("an answer");
        assert_eq!(renewal, Renewal::Lost);
    }
}
