use coordinator_node::Node;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("billing")
        .url("memory:")
        .member("billing-0")
        .metadata("http", "10.0.0.7:8080")
        .start()
        .await?;
    for member in node.members().current() {
        println!("{} lives", member.id);
    }
    Ok(node.shutdown().await?)
}
