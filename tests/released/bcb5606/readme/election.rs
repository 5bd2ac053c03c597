use std::time::Duration;
use coordinator_node::Node;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("billing").url("memory:").start().await?;
    node.election("scheduler")
        .run(async |term| {
            // Here is one member of the fleet at a time. Whoever leads next has a higher token.
            while term.tick(Duration::from_secs(60)).await {
                println!("run the jobs that are due, as term {}", term.token()?);
            }
            Ok(())
        })
        .await?;
    Ok(node.shutdown().await?)
}
