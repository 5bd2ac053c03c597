use std::time::Duration;
use coordinator_node::{Node, ShardConfig};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("billing").url("memory:").start().await?;
    node.sharding(ShardConfig::new("orders", 256))
        // A task for each owned shard, with a clone of what the closure captures, such as a pool.
        .run(async move |shard| {
            let mut position: u64 = shard.load().await?.unwrap_or(0);
            while shard.tick(Duration::from_secs(1)).await {
                position += 1; // work through what has come since; it is finished before the shard moves
                shard.save(position).await?; // refused if someone else owns the shard by now
            }
            Ok(())
        })
        .await?; // until the node shuts down
    Ok(node.shutdown().await?)
}
