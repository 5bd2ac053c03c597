//! The clock that schedules use, and the time of the last data loss.

use std::time::UNIX_EPOCH;

use coordinator_core::{Backend, StoreTime};

use crate::{execute, new_folder, open, query, shell, take, until};

async fn time(backend: &Backend) -> StoreTime {
    let checkpoints = backend.checkpoints.as_ref().unwrap();
    checkpoints.store_time(&"g".into()).await.unwrap().unwrap()
}

fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

#[tokio::test]
async fn polling_reads_the_machines_clock_and_writes_nothing() {
    let folder = new_folder();
    let backend = open(folder.path()).await;
    let revision = || query::<i64>(folder.path(), "SELECT revision FROM state");
    let before = revision();
    assert!([now(), time(&backend).await.unix_millis, now()].is_sorted());
    let checkpoints = backend.checkpoints.unwrap();
    checkpoints.list(&"g".into(), &"k".into()).await.unwrap();
    assert_eq!(revision(), before);
}

/// I1.
#[tokio::test]
async fn intact_since_survives_reopening_but_not_a_restore() {
    let folder = new_folder();
    let first = time(&open(folder.path()).await).await;
    shell(folder.path(), "cp db backup");
    until(|| now() > first.unix_millis).await;
    take(&open(folder.path()).await).await;
    let reopened = time(&open(folder.path()).await).await;
    assert_eq!(reopened.intact_since, first.intact_since);

    shell(folder.path(), "mv backup db");
    let restored = time(&open(folder.path()).await).await;
    assert!(restored.intact_since >= Some(reopened.unix_millis));
}

/// R3: an older release created the identity while its clock was 30 days ahead.
#[tokio::test]
async fn an_identity_from_the_future_is_corrected_once() {
    let folder = new_folder();
    let backend = open(folder.path()).await;
    let began = (now() + 30 * 86_400_000) * 1000;
    let sql = format!(
        "UPDATE record SET value = CAST(json_patch(CAST(value AS TEXT), \
         json_object('began', {began}, 'intact_since', NULL)) AS BLOB) WHERE name = 'identity'"
    );
    execute(folder.path(), &sql);
    let (before, first) = (now(), time(&backend).await);
    assert!([before, first.intact_since.unwrap(), now()].is_sorted());
    until(|| now() > first.unix_millis).await;
    assert_eq!(time(&backend).await.intact_since, first.intact_since);
}
