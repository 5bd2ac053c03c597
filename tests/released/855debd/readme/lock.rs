use coordinator_node::Node;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("billing").url("memory:").start().await?;
    let due = node
        .lock("account/42")
        .run(async |held| {
            // Send the token with the write; let the store refuse a lower one:
            // update accounts set due = 0, fence = $1 where id = 42 and fence <= $1
            let token = held.token()?; // an error from the instant the lock is lost
            Ok(format!("written under token {token}"))
        })
        .await?;
    println!("{due}");
    Ok(node.shutdown().await?)
}
