//! A backend with only the required methods, so it has no wait queue or notifications.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use coordinator_backend_kit::__private::BlockedRows;
use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockBackend, LockCapabilities, LockError,
    MemberId, Release, Renewal, StoreId, async_trait,
};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, WorkResult};
use futures_util::future::try_join_all;

use super::{granted, leases, waiting};
use crate::support::{pass, within};

/// Omits the optional methods on purpose, to test their fallbacks.
struct Minimal(Arc<dyn LockBackend>, Arc<Probe>);

/// Counts and breaks a node's requests.
#[derive(Default)]
struct Probe {
    acquires: AtomicUsize,
    reads: AtomicUsize,
    fails_reads: AtomicBool,
    fails_first_slot: AtomicBool,
    /// Makes a transaction block every slot but this one.
    only_unblocked_slot: Option<u16>,
}

#[async_trait]
impl LockBackend for Minimal {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.1.acquires.fetch_add(1, Relaxed);
        let (_, slot) = claim.key.as_str().rsplit_once('/').unwrap();
        let slot = slot.parse::<u16>().ok();
        if self.1.fails_first_slot.load(Relaxed) && slot == Some(0) {
            return Err(LockError::unavailable("acquire", &claim.key, "timed out"));
        }
        if slot.zip(self.1.only_unblocked_slot).is_some_and(|(slot, free)| slot != free) {
            let sessions = async { Vec::new() };
            let (blocked, _) = BlockedRows::new("").wait((), Duration::from_secs(60), sessions);
            return Err(LockError::unavailable("acquire", &claim.key, blocked));
        }
        self.0.acquire(claim).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        self.0.renew(claim, token).await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        _: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.0.release(claim, token, None).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.1.reads.fetch_add(1, Relaxed);
        if self.1.fails_reads.load(Relaxed) {
            return Err(LockError::unavailable("read", key, "reconnecting"));
        }
        self.0.holder(key).await
    }

    async fn alarm(&self, _: &Claim, _: FencingToken) -> Result<(), LockError> {
        std::future::pending().await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }
}

async fn node(store: &MemoryStore, name: &str) -> Node {
    probed(store, name, &Arc::default()).await
}

async fn probed(store: &MemoryStore, name: &str, probe: &Arc<Probe>) -> Node {
    let mut backend = store.connect(name);
    backend.locks = Some(Arc::new(Minimal(backend.locks.unwrap(), probe.clone())));
    Node::builder("test").member(name).backend(backend).start().await.unwrap()
}

async fn job() -> WorkResult {
    pass(0.1).await;
    Ok(())
}

/// Q4.
#[tokio::test(start_paused = true)]
async fn looping_holders_do_not_starve_a_slower_process() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    store.link("b").delay(Duration::from_millis(7));
    for _ in 0..3 {
        let (semaphore, write) = (a.semaphore("s", 1), a.rw_lock("rw").write());
        waiting(async move { while semaphore.run(|_| job()).await.is_ok() {} }).await;
        waiting(async move { while write.run(|_| job()).await.is_ok() {} }).await;
    }
    within(4.0, b.semaphore("s", 1).run(|_| job())).await.unwrap();
    within(4.0, b.rw_lock("rw").write().run(|_| job())).await.unwrap();
    within(4.0, b.rw_lock("rw").read().run(|_| job())).await.unwrap();
}

/// Q4.
#[tokio::test(start_paused = true)]
async fn more_waiters_than_tickets_are_all_served() {
    let store = MemoryStore::new();
    let jobs = (0..50).map(async |number| {
        let node = node(&store, &format!("m{number}")).await;
        node.semaphore("s", 2).run(|_| job()).await
    });
    within(20.0, try_join_all(jobs)).await.unwrap();
}

/// P31.
#[tokio::test(start_paused = true)]
async fn polling_prolongs_a_wait_for_a_read_write_lock_by_at_most_an_eighth() {
    let store = MemoryStore::new();
    let a = node(&store, "a").await.rw_lock("rw");
    let b = node(&store, "b").await.rw_lock("rw");
    for (holder, waiter) in [(a.read(), b.write()), (a.write(), b.read())] {
        for seconds in [0.3, 0.6, 1.2, 2.5, 5.0] {
            let held = holder.acquire().await.unwrap();
            let task = tokio::spawn(waiter.acquire());
            pass(seconds).await;
            held.release().await.unwrap();
            let held = granted(seconds / 8.0 + 0.005, task).await;
            held.release().await.unwrap();
        }
    }
}

/// P31.
#[tokio::test(start_paused = true)]
async fn an_old_wait_for_a_read_write_lock_sends_about_one_request_a_second() {
    let store = MemoryStore::new();
    let probe = Arc::default();
    let a = node(&store, "a").await.rw_lock("rw");
    let b = probed(&store, "b", &probe).await.rw_lock("rw");
    let _held = a.read().acquire().await.unwrap();
    waiting(b.write().acquire()).await;
    pass(10.0).await;
    let requests = || probe.acquires.load(Relaxed) + probe.reads.load(Relaxed);
    let before = requests();
    pass(60.0).await;
    let sent = requests() - before;
    assert!(sent <= 75, "{sent} requests");
}

/// Q3.
#[tokio::test(start_paused = true)]
async fn a_burst_of_local_waiters_does_not_race_for_every_slot() {
    let (store, probe) = (MemoryStore::new(), Arc::default());
    let semaphore = probed(&store, "a", &probe).await.semaphore("s", 50);
    store.link("a").delay(Duration::from_millis(1));
    let _permits = try_join_all((0..50).map(|_| semaphore.acquire())).await.unwrap();
    assert_eq!(probe.acquires.load(Relaxed), 50);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_single_attempts_has_few_reads_in_flight() {
    let (store, probe) = (MemoryStore::new(), Arc::default());
    let semaphore = probed(&store, "a", &probe).await.semaphore("s", 50);
    store.link("a").delay(Duration::from_secs(1));
    waiting(try_join_all((0..50).map(|_| semaphore.try_acquire()))).await;
    assert!(probe.reads.load(Relaxed) <= 256);
}

#[tokio::test(start_paused = true)]
async fn a_failing_slot_does_not_hide_the_free_ones() {
    let (store, probe) = (MemoryStore::new(), Arc::default());
    let semaphore = probed(&store, "a", &probe).await.semaphore("s", 2);
    probe.fails_first_slot.store(true, Relaxed);
    let permit = semaphore.try_acquire().await.unwrap().unwrap();
    assert_eq!(permit.slot(), 1);
    assert!(semaphore.try_acquire().await.is_err());
}

/// F3.
#[tokio::test(start_paused = true)]
async fn blocked_slots_do_not_hide_the_last_free_one() {
    let probe = Arc::new(Probe { only_unblocked_slot: Some(4), ..Probe::default() });
    let node = probed(&MemoryStore::new(), "a", &probe).await;
    let permit = node.semaphore("s", 5).try_acquire().await.unwrap();
    assert_eq!(permit.unwrap().slot(), 4);
    let reader = node.rw_lock("rw").read().try_acquire().await.unwrap();
    assert!(reader.is_some());
}

/// Q3, Q4. The flaky waiter holds the gate, the first ticket or a later ticket.
#[tokio::test(start_paused = true)]
async fn failed_reads_do_not_cost_a_waiter_its_place() {
    for flaky in 0..3 {
        let (store, probes) = (MemoryStore::new(), <[Arc<Probe>; 4]>::default());
        let held = node(&store, "a").await.semaphore("s", 1).acquire().await;
        let mut waiters = Vec::new();
        for (name, probe) in ["b", "c", "d", "e"].into_iter().zip(&probes) {
            let node = probed(&store, name, probe).await;
            waiters.push(waiting(node.semaphore("s", 1).acquire()).await);
        }
        for fails in [true, false] {
            probes[flaky].fails_reads.store(fails, Relaxed);
            pass(3.0).await;
        }
        drop(held);
        for waiter in waiters {
            drop(granted(5.0, waiter).await);
        }
    }
}

/// Q4.
#[tokio::test(start_paused = true)]
async fn a_waiter_that_loses_its_ticket_takes_another() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    let _held = a.semaphore("s", 1).acquire().await.unwrap();
    waiting(a.semaphore("s", 1).acquire()).await;
    waiting(b.semaphore("s", 1).acquire()).await;
    let ticket = async || leases(&store).await.into_iter().find(|(_, it)| it.member == *b.id());
    assert!(store.expire_lease(ticket().await.unwrap().0));
    pass(10.0).await;
    assert!(ticket().await.is_some());
}
