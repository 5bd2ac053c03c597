//! Differential tests of the SQL and Lua against `coordinator_core::rules`. Given the same random
//! requests, they must return the same responses, apart from durations and versions.
//!
//! A seed always produces the same requests, regardless of the machine's speed. `COORDINATOR_SEED`
//! sets the first of 24 seeds.

mod pacing;
mod planted;
mod requests;
mod store;
mod waiters;

use std::ops::Range;

use store::Store;

fn seeds() -> Range<u64> {
    let first = std::env::var("COORDINATOR_SEED").map_or(0, |seed| seed.parse().unwrap());
    first..first + 24
}

/// I2, I6: Postgres matches the rules before, during and after a quarantine.
#[tokio::test]
async fn the_sql_follows_the_rules() {
    if let Some(store) = Store::postgres().await {
        requests::compare(&store).await;
    }
}

/// P25: the comparisons send one request at a time, so this test redirects every request to the
/// batch functions.
#[tokio::test]
async fn the_batch_sql_follows_the_rules() {
    if let Some(store) = Store::postgres_in_batches().await {
        requests::compare(&store).await;
    }
}

/// P2, P10, P25.
#[tokio::test]
async fn the_batch_sql_reserves_a_released_lease_for_the_right_waiter() {
    if let Some(store) = Store::postgres_in_batches().await {
        waiters::compare(&store).await;
    }
}

/// I2, I6: Redis matches the rules before, during and after a quarantine.
#[tokio::test]
async fn the_lua_follows_the_rules() {
    if let Some(store) = Store::redis().await {
        requests::compare(&store).await;
    }
}

/// P2, P10: Postgres reserves a released lease for the named successor or the oldest waiter.
#[tokio::test]
async fn the_sql_reserves_a_released_lease_for_the_right_waiter() {
    if let Some(store) = Store::postgres().await {
        waiters::compare(&store).await;
    }
}

/// P2, P10, D2: Redis reserves a released lease for the named successor or the oldest waiter.
#[tokio::test]
async fn the_lua_reserves_a_released_lease_for_the_right_waiter() {
    if let Some(store) = Store::redis().await {
        waiters::compare(&store).await;
    }
}
