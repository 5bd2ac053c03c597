//! Which shared locks are handed off during a quarantine.

use coordinator_node::{Node, Permit};

use super::{granted, two_nodes, waiting};
use crate::support::{node, pass};

/// Long enough for every holder to renew its lease.
const RENEWAL: f64 = 4.0;

/// Returns the highest of five permits, and leaves the others free.
async fn last_permit(node: &Node) -> Permit {
    let mut permits = Vec::new();
    for _ in 0..5 {
        permits.push(node.semaphore("s", 5).acquire().await.unwrap());
    }
    let last = permits.into_iter().max_by_key(Permit::slot).unwrap();
    pass(0.1).await;
    last
}

/// I9, Q3.
#[tokio::test(start_paused = true)]
async fn a_permit_passes_from_waiter_to_waiter() {
    for waits_before_the_loss in [false, true] {
        let (store, a, b) = two_nodes().await;
        let permit = a.semaphore("s", 1).acquire().await.unwrap();
        if !waits_before_the_loss {
            store.forget_everything();
        }
        let second = waiting(b.semaphore("s", 1).acquire()).await;
        if waits_before_the_loss {
            store.forget_everything();
        }
        pass(RENEWAL).await;
        assert!(!second.is_finished());
        drop(permit);
        let permit = granted(1.0, second).await;
        let third = waiting(a.semaphore("s", 1).acquire()).await;
        drop(permit);
        drop(granted(1.0, third).await);
    }
}

/// I2, I9.
#[tokio::test(start_paused = true)]
async fn only_the_slot_that_was_handed_off_is_granted() {
    let (store, a, b) = two_nodes().await;
    let permit = last_permit(&a).await;
    store.forget_everything();
    let waiter = waiting(b.semaphore("s", 5).acquire()).await;
    pass(RENEWAL).await;
    drop(permit);
    let permit = granted(1.5, waiter).await;
    assert_eq!(permit.slot(), 4);
    assert!(a.semaphore("s", 5).try_acquire().await.is_err());
    permit.release().await.unwrap();
    let permit = a.semaphore("s", 5).try_acquire().await.unwrap();
    assert_eq!(permit.unwrap().slot(), 4);
}

/// Q5: the store has lost the gate of a writer that is cut off, and still trusts it.
#[tokio::test(start_paused = true)]
async fn a_reader_never_bypasses_a_quarantined_gate() {
    let (store, a, b) = two_nodes().await;
    let c = node(&store, "c").await;
    let first = a.rw_lock("rw").read().acquire().await.unwrap();
    let writer = waiting(c.rw_lock("rw").write().acquire()).await;
    store.link("c").cut();
    store.forget_everything();
    pass(RENEWAL).await;
    first.release().await.unwrap();
    let second = waiting(b.rw_lock("rw").read().acquire()).await;
    store.link("c").heal();
    let writer = granted(40.0, writer).await;
    assert!(!second.is_finished());
    drop(writer);
    drop(granted(1.0, second).await);
}
