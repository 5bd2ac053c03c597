//! Memory usage after acquiring and releasing many distinct locks.

use std::time::Duration;

use coordinator_harness::Redis;
use coordinator_harness::redis::Space;
use futures_util::{StreamExt as _, stream};

use crate::redis::fixture::{acquire_and_release, age_leases, exists, key, locks, trusting, until};

/// K3: cleanup reclaims the memory used by released locks.
#[tokio::test]
async fn two_hundred_thousand_released_names_leave_at_most_5_mb() -> anyhow::Result<()> {
    let Some(server) = Redis::start(&[("lua-time-limit", "0")]).await? else {
        return Ok(());
    };
    let used = async || {
        let bytes = server.info("memory", "used_memory").await.expect("INFO");
        bytes.parse::<u64>().expect("a number")
    };
    let space = Space::at(server.url());
    let locks = locks(trusting(&space).clean_every(Duration::from_secs(1))).await;
    let before = used().await;
    let cycle = async |number: u32| {
        acquire_and_release(&locks, &format!("order/{number:036}")).await;
    };
    stream::iter(0..200_000).for_each_concurrent(100, cycle).await;
    let peak = used().await;
    age_leases(&space, Duration::from_mins(3));
    until("all names are deleted", async || !exists(&space, &key(&space, "leases:"))).await;
    // The server shrinks its key table in the background.
    until("the memory is freed", async || used().await <= before + 5_000_000).await;
    println!("used_memory: {before} before, {peak} at the peak, {} after", used().await);
    Ok(())
}
