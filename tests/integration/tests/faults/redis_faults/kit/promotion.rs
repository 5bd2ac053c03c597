//! Detects when Sentinel or a cluster has promoted a replica.

use std::time::Duration;

use anyhow::ensure;
use coordinator_harness::Redis;
use coordinator_harness::process::now;
use tokio::time::sleep;

use super::{LONG, Tested, ms};

/// Waits for the promotion and returns the last time the server was known to be a replica. The
/// server must still have been a replica at `since`.
///
/// Measure the quarantine from that time, because members may see the promotion long before the
/// test does.
pub(crate) async fn until_promoted(replica: &Redis, since: Duration) -> Tested<Duration> {
    let mut was_replica = since;
    loop {
        let asked = now();
        // Ignore errors because Sentinel disconnects all clients of the server it promotes.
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
