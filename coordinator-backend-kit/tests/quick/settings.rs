//! The store's status, and the changes that an operator can make.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{RecordBackend, StoreError};
use coordinator_conformance::Faults as _;
use coordinator_core::{
    ErrorKind, LockBackend, QuarantineCause, QuarantineStatus, Renewal, StoreChange, with_causes,
};
use tokio::time::sleep;

use crate::{Map, SECOND, claim, granted};

type Locks = Arc<dyn LockBackend>;

async fn connect(map: &Map, max_ttl: u32) -> Result<Locks, StoreError> {
    let store = Map { namespace: "n".into(), ..map.clone() };
    let settings = RecordBackend::new("n").max_ttl(SECOND * max_ttl);
    Ok(settings.connect(store).await?.locks.unwrap())
}

/// Returns the store's `max_ttl`, and the cause and seconds left of its quarantine.
async fn status(locks: &Locks) -> (u64, Option<(QuarantineCause, u64)>) {
    let status = locks.store_status().await.unwrap();
    let round = |it: QuarantineStatus| (it.cause, (it.ends_within + SECOND / 2).as_secs());
    (status.max_ttl.as_secs(), status.quarantine.map(round))
}

fn raise(seconds: u32) -> StoreChange {
    StoreChange::RaiseMaxTtl(SECOND * seconds)
}

/// I4.
#[tokio::test(start_paused = true)]
async fn max_ttl_is_raised_in_the_processes_and_then_in_the_store() {
    let map = Map::default();
    let first = connect(&map, 30).await.unwrap();
    let operator = connect(&map, 100).await.unwrap();
    let other = connect(&map, 100).await.unwrap();
    let long = claim("k", 1, SECOND * 100);
    let error = other.acquire(&long).await.unwrap_err();
    assert!(with_causes(&error).contains("store max-ttl"), "{error:?}");
    for (locks, change, advice) in [
        (&first, raise(100), "every process's URL"),
        (&operator, raise(10), "can't be lowered"),
        (&operator, StoreChange::Lossless(true), "doesn't quarantine"),
    ] {
        let error = locks.change_store(change).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        assert!(with_causes(&error).contains(advice), "{error:?}");
    }

    operator.change_store(raise(100)).await.unwrap();
    assert_eq!(status(&other).await, (100, Some((QuarantineCause::Empty, 100))));
    sleep(SECOND * 100).await;
    other.acquire(&long).await.unwrap();
    let error = connect(&map, 30).await.err().unwrap();
    assert!(error.to_string().contains("use 100s"), "{error}");
}

/// I4.
#[tokio::test(start_paused = true)]
async fn a_quarantine_covers_a_raise_that_its_creator_missed() {
    let map = Map::default();
    connect(&map, 30).await.unwrap();
    let unaware = connect(&map, 100).await.unwrap();
    let aware = connect(&map, 100).await.unwrap();
    aware.change_store(raise(100)).await.unwrap();
    map.forget("n").await;
    let quarantine = |seconds| Some((QuarantineCause::Empty, seconds));
    assert_eq!(status(&unaware).await, (30, quarantine(100)));
    sleep(SECOND * 10).await;
    assert_eq!(status(&aware).await, (100, quarantine(90)));
}

/// I4.
#[tokio::test(start_paused = true)]
async fn a_running_process_restores_max_ttl_and_the_full_quarantine() {
    let map = Map::default();
    let running = connect(&map, 100).await.unwrap();
    map.forget("n").await;
    connect(&map, 30).await.unwrap();
    let quarantine = Some((QuarantineCause::WritesLost, 100));
    assert_eq!(status(&running).await, (100, quarantine));
}

/// I1, I2, I6.
#[tokio::test(start_paused = true)]
async fn reporting_a_restore_starts_a_quarantine_under_a_new_identity() {
    let backend = Map::default().connect("n", Duration::ZERO).await;
    let held = claim("k", 1, SECOND * 10);
    let token = granted(&backend, &held).await;
    let locks = backend.locks.unwrap();
    assert_eq!(status(&locks).await, (30, None));
    let mut identities = Vec::new();
    for _ in 0..2 {
        locks.change_store(StoreChange::Restored).await.unwrap();
        assert_eq!(status(&locks).await, (30, Some((QuarantineCause::Restored, 30))));
        let (renewal, identity) = locks.renew_with_identity(&held, token).await.unwrap();
        assert_eq!(renewal, Renewal::Renewed);
        identities.push(identity.unwrap());
    }
    assert_ne!(identities[0], identities[1]);
}

/// I4: a process with a lower value has initialized the emptied store.
#[tokio::test(start_paused = true)]
async fn a_higher_max_ttl_extends_a_quarantine_that_has_ended() {
    let map = Map::default();
    let low = connect(&map, 30).await.unwrap();
    sleep(SECOND * 40).await;
    assert_eq!(status(&low).await, (30, None));
    connect(&map, 100).await.unwrap();
    assert_eq!(status(&low).await, (30, Some((QuarantineCause::Empty, 60))));
    sleep(SECOND * 200).await;
    assert_eq!(status(&connect(&map, 200).await.unwrap()).await, (30, None));
}

/// I4, I10.
#[tokio::test(start_paused = true)]
async fn a_new_quarantine_does_not_shorten_an_extended_one() {
    let map = Map::default();
    let low = connect(&map, 30).await.unwrap();
    connect(&map, 100).await.unwrap();
    sleep(SECOND * 10).await;
    low.change_store(StoreChange::Restored).await.unwrap();
    let expected = Some((QuarantineCause::Restored, 90));
    assert_eq!(status(&low).await, (30, expected));
}
