//! The warning that a node logs when work blocks its runtime.

use std::time::Duration;

use coordinator_harness::Warnings;
use coordinator_node::Node;
use tokio::time::{advance, sleep};

const TTL: Duration = Duration::from_millis(500);

/// Without this warning, a shard whose work computes for longer than a ttl is lost and restarted for ever, and the log
/// only says "expired".
#[tokio::test(start_paused = true)]
async fn work_that_blocks_the_runtime_gets_advice() {
    let mut warnings = Warnings::listen();
    let node = Node::builder("g").url("memory:").ttl(TTL).start();
    let node = node.await.expect("it starts");
    sleep(TTL).await;
    // To a task, a blocked runtime looks like a jump of the clock.
    advance(TTL * 2).await;
    let said = ["stood_still", "spawn_blocking"];
    warnings.until(&said, Duration::from_secs(10)).await;
    node.shutdown().await.expect("it ends");
}
