//! Proves that the comparisons can fail, by planting bugs in the SQL of a temporary schema.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;

use crate::rules::store::Store;
use crate::rules::{requests, waiters};

async fn assert_caught(comparison: impl Future<Output = ()>, evidence: &str) {
    let panic = AssertUnwindSafe(comparison).catch_unwind().await.unwrap_err();
    let message = panic.downcast::<String>().unwrap();
    assert!(message.contains("broke the rules") && message.contains(evidence), "{message}");
}

#[tokio::test]
async fn a_grant_during_quarantine_is_caught() {
    if let Some(store) = Store::postgres().await {
        store.edit_function("answer_claim", "elsif quarantine > 0 then", "elsif false then").await;
        assert_caught(requests::compare(&store), "right: Err(Quarantined").await;
    }
}

#[tokio::test]
async fn serving_the_newest_waiter_first_is_caught() {
    if let Some(store) = Store::postgres().await {
        store.edit_function("call_waiter", "order by w.since,", "order by w.since desc,").await;
        assert_caught(waiters::compare(&store), "right: Err((").await;
    }
}

/// P25.
#[tokio::test]
async fn a_single_claim_that_ignores_the_quarantine_is_caught() {
    if let Some(store) = Store::postgres().await {
        store.edit_function("acquire_lease", "store.quarantine > 0", "false").await;
        assert_caught(requests::compare(&store), "right: Err(Quarantined").await;
    }
}

/// P25.
#[tokio::test]
async fn a_single_claim_that_ignores_a_reservation_is_caught() {
    if let Some(store) = Store::postgres().await {
        store.edit_function("acquire_lease", "r.next = claimer", "true").await;
        assert_caught(waiters::compare(&store), "right: Err((").await;
    }
}
