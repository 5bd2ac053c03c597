use std::time::Duration;
use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};

async fn orders(shard: OwnedShard) -> WorkResult {
    let mut position: u64 = shard.load().await?.unwrap_or(0);
    while shard.tick(Duration::from_secs(1)).await {
        position += 1; // work through what has come since; it is finished before the shard moves
        shard.save(position).await?; // refused if someone else owns the shard by now
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("billing").url("memory:").start().await?;
    node.run_shards(ShardConfig::new("orders", 256), orders).await?; // until the node shuts down
    Ok(node.shutdown().await?)
}
