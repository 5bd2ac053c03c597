//! The number of requests that shared locks send to a store that can read many keys at once.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{Lock, Node};
use futures_util::future::try_join_all;
use tokio::time::Instant;

#[derive(Default)]
struct Counts {
    acquires: AtomicUsize,
    reads: AtomicUsize,
}

impl Counts {
    /// Returns the acquires and the other requests since the last call.
    fn take(&self) -> (usize, usize) {
        (self.acquires.swap(0, Relaxed), self.reads.swap(0, Relaxed))
    }
}

async fn counted(store: &MemoryStore, name: &str, counts: &Arc<Counts>) -> Node {
    let counts = counts.clone();
    let backend = intercept(store.connect(name), move |call| {
        let count = match call {
            Call::Acquire(_) => &counts.acquires,
            Call::Holder(_) | Call::HoldersOf(_) | Call::Holders(_) | Call::Vacate(_) => {
                &counts.reads
            }
            _ => return Action::Forward,
        };
        count.fetch_add(1, Relaxed);
        Action::Forward
    });
    let node = Node::builder("test").member(name).backend(backend);
    let node = node.start().await.unwrap();
    store.link(name).delay(Duration::from_millis(5));
    node
}

async fn cycle(lock: &Lock) {
    lock.acquire().await.unwrap().release().await.unwrap();
}

/// Q8. The writer always acquires the gate and its own lease.
#[tokio::test(start_paused = true)]
async fn a_writer_vacates_the_free_slots_in_one_request() {
    let (store, counts) = (MemoryStore::new(), Arc::default());
    let a = counted(&store, "a", &counts).await.rw_lock("index");
    let b = counted(&store, "b", &counts).await.rw_lock("index");
    cycle(&a.write()).await;
    assert_eq!(counts.take(), (2, 1));
    for _ in 0..100 {
        cycle(&b.read()).await;
    }
    assert_eq!(counts.take(), (200, 0));
    cycle(&a.write()).await;
    assert_eq!(counts.take(), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_permit_takes_two_requests_however_many_are_held() {
    let (store, counts) = (MemoryStore::new(), Arc::default());
    let semaphore = counted(&store, "a", &counts).await.semaphore("s", 256);
    let mut permits = Vec::new();
    for _ in 0..256 {
        permits.push(semaphore.acquire().await.unwrap());
        assert_eq!(counts.take(), (1, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_single_attempts_shares_its_reads_and_fills_every_slot() {
    // A node's callers never race each other, so each node tries a slot at most once per read. Its
    // first read sees them all free, and its second only those whose grants are in flight.
    for (nodes, max_acquires) in [(1, 100), (5, 2 * 5 * 100)] {
        let (store, counts) = (MemoryStore::new(), Arc::default());
        let mut attempts = Vec::new();
        for number in 0..nodes {
            let node = counted(&store, &format!("m{number}"), &counts).await;
            attempts.extend((0..500 / nodes).map(|_| node.semaphore("s", 100).try_acquire()));
        }
        let permits = try_join_all(attempts).await.unwrap();
        assert_eq!(permits.iter().flatten().count(), 100);
        let (acquires, reads) = counts.take();
        assert!(acquires <= max_acquires, "{acquires} acquires on {nodes} nodes");
        assert!(reads <= 5 * nodes, "{reads} reads on {nodes} nodes");
    }
}

/// Q9.
#[tokio::test(start_paused = true)]
async fn concurrent_readers_share_one_turn_at_the_gate() {
    let (store, counts) = (MemoryStore::new(), Arc::default());
    let read = counted(&store, "a", &counts).await.rw_lock("index").read();
    let _held = try_join_all((0..32).map(|_| read.acquire())).await.unwrap();
    assert_eq!(counts.take(), (1 + 32, 1));
}

/// Q9. The first waiter's read starts before the others arrive, so it can't serve them.
#[tokio::test(start_paused = true)]
async fn waiters_for_permits_share_a_read() {
    let (store, counts) = (MemoryStore::new(), Arc::default());
    let semaphore = counted(&store, "a", &counts).await.semaphore("s", 32);
    let _held = try_join_all((0..32).map(|_| semaphore.acquire())).await.unwrap();
    assert_eq!(counts.take(), (32, 2));
}

/// Q10.
#[tokio::test(start_paused = true)]
async fn a_free_multi_lock_takes_one_round_trip() {
    let (store, counts) = (MemoryStore::new(), Arc::default());
    let node = counted(&store, "a", &counts).await;
    let began = Instant::now();
    let _plain = node.lock("plain").acquire().await.unwrap();
    let round_trip = began.elapsed();
    let _held = node.locks((0..50).map(|name| name.to_string())).acquire().await.unwrap();
    assert_eq!((began.elapsed(), counts.take()), (round_trip * 2, (1 + 50, 0)));
}
