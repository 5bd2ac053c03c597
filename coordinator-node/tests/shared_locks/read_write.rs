//! Read-write locks.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use coordinator_intercept::{Action, Call, intercept};
use coordinator_node::{LeaseGuard, Node, RwLock};
use futures_util::future::{join_all, try_join_all};

use super::{granted, two_nodes, waiting};
use crate::support::{pass, within};

/// Q5.
#[tokio::test(start_paused = true)]
async fn a_writer_waits_for_earlier_readers_and_blocks_later_ones() {
    let (_store, a, b) = two_nodes().await;
    let (a, b) = (a.rw_lock("index"), b.rw_lock("index"));
    let (one, two) = tokio::try_join!(a.read().acquire(), b.read().acquire()).unwrap();
    assert!(b.write().try_acquire().await.unwrap().is_none());
    let writer = waiting(b.write().acquire()).await;
    assert!(within(0.1, a.read().try_acquire()).await.unwrap().is_none());
    let late = waiting(a.read().acquire()).await;
    drop(one);
    pass(30.0).await;
    assert!(!writer.is_finished());
    drop(two);
    let writer = granted(0.1, writer).await;
    pass(30.0).await;
    assert!(!late.is_finished());
    assert!(a.write().try_acquire().await.unwrap().is_none());
    let token = writer.token().unwrap();
    writer.release().await.unwrap();
    drop(granted(0.1, late).await);
    let next = a.write().try_acquire().await.unwrap().unwrap();
    assert!(next.token().unwrap() > token);
}

#[tokio::test(start_paused = true)]
async fn concurrent_try_reads_succeed_up_to_the_reader_limit() {
    let (store, a, _) = two_nodes().await;
    store.link("a").delay(Duration::from_millis(1));
    let read = a.rw_lock("index").read();
    let held = try_join_all((0..RwLock::MAX_READERS).map(|_| read.try_acquire()));
    let mut held = held.await.unwrap();
    assert!(held.iter().all(Option::is_some));
    assert!(read.try_acquire().await.unwrap().is_none());
    let extra = waiting(read.acquire()).await;
    held.pop();
    drop(granted(0.1, extra).await);
}

/// Q5.
#[tokio::test(start_paused = true)]
async fn data_loss_does_not_hide_a_reader_from_a_waiting_writer() {
    let (store, a, b) = two_nodes().await;
    let reader = a.rw_lock("index").read().acquire().await.unwrap();
    let writer = waiting(b.rw_lock("index").write().acquire()).await;
    store.forget_everything();
    pass(60.0).await;
    assert!(!writer.is_finished());
    reader.release().await.unwrap();
    drop(granted(1.0, writer).await);
}

/// Q8. The writer vacates the slots after the data is lost, and before the reader restores its lease.
#[tokio::test(start_paused = true)]
async fn a_writer_does_not_trust_an_emptied_store() {
    let (store, a, b) = two_nodes().await;
    let reader = a.rw_lock("index").read().acquire().await.unwrap();
    store.link("b").delay(Duration::from_millis(100));
    let writer = tokio::spawn(b.rw_lock("index").write().acquire());
    pass(0.15).await;
    store.forget_everything();
    pass(60.0).await;
    assert!(reader.token().is_ok() && !writer.is_finished());
    drop(reader);
    drop(granted(2.0, writer).await);
}

/// Q5.
#[tokio::test(start_paused = true)]
async fn a_writer_that_lost_the_gate_checks_for_readers_again() {
    let (store, a, b) = two_nodes().await;
    let first = a.rw_lock("index").read().acquire().await.unwrap();
    let writer = waiting(b.rw_lock("index").write().acquire()).await;
    store.link("b").cut();
    let second = within(15.0, a.rw_lock("index").read().acquire()).await.unwrap();
    drop(first);
    store.link("b").heal();
    pass(30.0).await;
    assert!(!writer.is_finished());
    drop(second);
    assert!(granted(1.0, writer).await.token().is_ok());
}

/// Q5, Q9. The second reader's request for its slot is slow, and the first reader leaves meanwhile.
#[tokio::test(start_paused = true)]
async fn a_shared_turn_keeps_the_gate_until_every_slot_is_granted() {
    let (store, a, _) = two_nodes().await;
    let slots = AtomicUsize::new(0);
    let slow_slot = intercept(store.connect("c"), move |call| match call {
        Call::Acquire(claim)
            if claim.key.as_str().contains("index/") && slots.fetch_add(1, Relaxed) == 1 =>
        {
            Action::Delay(Duration::from_secs(2))
        }
        _ => Action::Forward,
    });
    let c = Node::builder("test").member("c").backend(slow_slot).start().await.unwrap();
    let [first, second] = [(); 2].map(|()| tokio::spawn(c.rw_lock("index").read().acquire()));
    drop(granted(0.1, first).await);
    let writer = waiting(a.rw_lock("index").write().acquire()).await;
    let second = granted(2.0, second).await;
    pass(5.0).await;
    assert!(!writer.is_finished());
    drop(second);
    drop(granted(0.1, writer).await);
}

/// Q9.
#[tokio::test(start_paused = true)]
async fn readers_that_keep_overlapping_do_not_starve_a_writer() {
    let (store, a, b) = two_nodes().await;
    store.link("a").delay(Duration::from_millis(5));
    let read = a.rw_lock("index").read();
    let keep_reading = async |_| {
        loop {
            let _held = read.acquire().await.unwrap();
            pass(0.02).await;
        }
    };
    let write = async {
        pass(1.0).await;
        within(0.5, b.rw_lock("index").write().acquire()).await.unwrap()
    };
    tokio::select! {
        _ = join_all((0..100).map(keep_reading)) => {}
        writer = write => drop(writer),
    }
}

/// Q9. Otherwise, a slot that an open transaction blocks (F3) would delay every turn.
#[tokio::test(start_paused = true)]
async fn shared_turns_do_not_all_use_the_same_slots() {
    let (_store, a, _) = two_nodes().await;
    let mut slots = BTreeSet::new();
    for _ in 0..10 {
        let readers = [(); 2].map(|()| a.rw_lock("index").read().acquire());
        for held in try_join_all(readers).await.unwrap() {
            slots.insert(held.lease().unwrap().key.clone());
            held.release().await.unwrap();
        }
    }
    assert!(slots.len() > 4, "{slots:?}");
}
