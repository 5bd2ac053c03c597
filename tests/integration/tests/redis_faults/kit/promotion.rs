//! Finds out when a replica was promoted, if the test did not promote it itself.

use std::time::Duration;

use anyhow::ensure;
use coordinator_harness::Redis;
use coordinator_harness::process::now;
use tokio::time::sleep;

use super::{LONG, Tested, ms};

/// Waits until a replica is a primary, and gives the last moment at which it is known to have been a replica; it was one at `since`.
///
/// A lower bound on the quarantine counts from that moment: members may learn of the promotion long before the test does.
pub(crate) async fn until_promoted(replica: &Redis, since: Duration) -> Tested<Duration> {
    let mut was_replica = since;
    loop {
        let asked = now();
        // Sentinels close all connections of a server that they promote, ours too.
        let role = replica.info("replication", "role").await;
        match role.as_deref() {
            Ok("master") => return Ok(was_replica),
            Ok(_) => was_replica = asked,
            Err(_) => {}
        }
        ensure!(asked < since + LONG * 2, "not promoted: {}", replica.log());
        sleep(ms(5)).await;
    }
}
