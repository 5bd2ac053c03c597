//! The store's status, and the changes that an operator can make.

use coordinator_core::{Backend, ErrorKind, QuarantineCause, StoreChange};
use coordinator_memory::MemoryStore;
use tokio::time::sleep;

use crate::common::{claim, granted, joined, locks, seconds};

/// Returns the quarantine's cause and seconds left.
async fn quarantine(backend: &Backend) -> Option<(QuarantineCause, u64)> {
    let status = locks(backend).store_status().await.unwrap();
    let quarantine = status.quarantine?;
    Some((quarantine.cause, quarantine.ends_within.as_secs()))
}

async fn lossless_store() -> (MemoryStore, Backend) {
    let store = MemoryStore::new();
    let operator = store.connect("operator");
    let promise = StoreChange::Lossless(true);
    locks(&operator).change_store(promise).await.unwrap();
    (store, operator)
}

/// I10.
#[tokio::test(start_paused = true)]
async fn only_a_failover_of_a_lossless_store_has_a_short_quarantine() {
    let (store, operator) = lossless_store().await;
    let holder = store.connect("a");
    granted(&holder, &claim("a", 1, 1)).await;
    for _ in 0..2 {
        store.fail_over(store.replica());
        assert_eq!(quarantine(&operator).await, Some((QuarantineCause::ServerChanged, 2)));
        sleep(seconds(2)).await;
    }
    locks(&operator).change_store(StoreChange::Restored).await.unwrap();
    assert_eq!(quarantine(&holder).await, Some((QuarantineCause::Restored, 30)));
    sleep(seconds(1)).await;
    store.fail_over(store.replica());
    assert_eq!(quarantine(&operator).await, Some((QuarantineCause::Restored, 29)));

    store.forget_everything();
    assert_eq!(quarantine(&operator).await, Some((QuarantineCause::Empty, 30)));
    assert!(!locks(&operator).store_status().await.unwrap().lossless);
}

/// I10.
#[tokio::test(start_paused = true)]
async fn a_process_that_misses_a_write_restores_the_full_quarantine() {
    let (store, operator) = lossless_store().await;
    let (holder, replica) = (store.connect("a"), store.replica());
    granted(&holder, &claim("a", 1, 1)).await;
    store.fail_over(replica);
    assert_eq!(quarantine(&operator).await, Some((QuarantineCause::WritesLost, 30)));
}

/// I10: by then, another write has advanced the position.
#[tokio::test(start_paused = true)]
async fn a_paused_process_checks_with_its_next_request() {
    let (store, operator) = lossless_store().await;
    let (holder, replica) = (store.connect("a"), store.replica());
    granted(&holder, &claim("a", 1, 1)).await;
    store.link("a").pause();
    store.fail_over(replica);
    joined(&operator, "operator", 2).await;
    sleep(seconds(1)).await;
    assert_eq!(quarantine(&operator).await, Some((QuarantineCause::ServerChanged, 1)));
    store.link("a").resume();
    assert_eq!(quarantine(&holder).await, Some((QuarantineCause::WritesLost, 29)));
}

/// I4.
#[tokio::test(start_paused = true)]
async fn a_raised_max_ttl_applies_to_running_processes_and_later_quarantines() {
    let store = MemoryStore::new();
    let (operator, running) = (locks(&store.connect("operator")), store.connect("a"));
    let raise = |to| operator.change_store(StoreChange::RaiseMaxTtl(seconds(to)));
    raise(100).await.unwrap();
    assert_eq!(raise(99).await.unwrap_err().kind(), ErrorKind::Rejected);
    let mut long = claim("a", 1, 1);
    long.ttl = seconds(100);
    granted(&running, &long).await;
    store.forget_everything();
    assert_eq!(store.quarantine(), Some(seconds(100)));
}
