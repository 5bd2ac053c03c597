//! The warning that a node logs when work blocks its runtime. This runs in real time, because such work also stops
//! virtual time.

use std::thread;
use std::time::Duration;

use coordinator_node::Node;

use coordinator_harness::Warnings;

const TTL: Duration = Duration::from_millis(500);

/// Without this warning, a shard whose work computes for longer than a ttl is lost and restarted for ever, and the log
/// only says "expired".
#[tokio::test]
async fn work_that_blocks_the_runtime_gets_advice_in_real_time() {
    let mut warnings = Warnings::listen();
    let node = Node::builder("g").url("memory:").ttl(TTL).start();
    let node = node.await.expect("it starts");
    thread::sleep(TTL * 2);
    let said = ["stood_still", "spawn_blocking"];
    warnings.until(&said, Duration::from_secs(10)).await;
    node.shutdown().await.expect("it ends");
}
