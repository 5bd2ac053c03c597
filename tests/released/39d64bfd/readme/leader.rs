use std::time::Duration;
use coordinator_node::{Node, signal};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt::init();
    let url = std::env::var("DATABASE_URL").unwrap_or("sqlite:fleet.db".into());
    let node = Node::builder("billing").url(url).shutdown_on(signal::terminate()).start().await?;
    node.election("scheduler")
        .run(async |term| {
            // Only the leader runs this code.
            while term.tick(Duration::from_secs(5)).await {
                println!("running due jobs with token {}", term.token()?);
            }
            Ok(())
        })
        .await?;
    Ok(node.shutdown().await?)
}
