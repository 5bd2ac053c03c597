use std::time::Duration;
use coordinator_node::Node;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::var("DATABASE_URL").expect("DATABASE_URL=postgres://user@host/database");
    let node = Node::builder("billing").url(url).start().await?;
    node.election("scheduler")
        .run(async |term| {
            // One process at a time is here. Whoever leads next has a higher token.
            while term.tick(Duration::from_secs(60)).await {
                println!("run the jobs that are due, as term {}", term.token()?);
            }
            Ok(())
        })
        .await?;
    Ok(node.shutdown().await?)
}
