use coordinator_node::{Incoming, Json, Node, Topic};
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct PriceChanged {
    sku: String,
    cents: u64,
}

const PRICES: Topic<Json<PriceChanged>> = Topic::new("prices");

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Node::builder("shop").url("memory:").start().await?;
    let mut prices = node.bus().subscribe(&PRICES).await?; // live from here on
    let change = PriceChanged { sku: "4711".into(), cents: 999 };
    node.bus().publish(&PRICES, &Json(change)).await?;
    while let Some(incoming) = prices.next().await {
        match incoming {
            Incoming::Message(message) => {
                let price = message.payload.0;
                println!("{} costs {} cents", price.sku, price.cents);
            }
            Incoming::Gap(gap) => println!("lost something, so read all prices again: {gap:?}"),
            Incoming::Malformed(bad) => println!("nobody can read this: {}", bad.error),
        }
    }
    Ok(node.shutdown().await?)
}
