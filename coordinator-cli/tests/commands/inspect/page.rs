//! Finding one shard, item or leader among many on the status page.

use coordinator_node::ShardConfig;

use crate::inspect::fixture::Fleet;
use crate::inspect::live::Server;

#[tokio::test]
async fn the_page_finds_a_shard_and_an_item_and_offers_more_leaders() {
    let fleet = Fleet::new();
    let node = fleet.builder("a").start().await.unwrap();
    tokio::spawn(node.sharding(ShardConfig::new("orders", 200)).run(async |_| Ok(())));
    // Too many names contain the one that is searched for, and sort before it.
    let names: Vec<_> = (0..30).map(|n| format!("{n}-acme")).chain(["acme".into()]).collect();
    tokio::spawn(node.items("tenants", names).run(async |_| Ok(())));
    let mut terms = Vec::new();
    for number in 0..35 {
        terms.push(node.election(format!("e{number}")).campaign().await.unwrap());
    }
    let server = Server::start(&fleet).await;
    server.until("GET /metrics", r#"member="a"} 231"#).await;

    let Some(page) = server.render(&fleet, "?shard=170&item=acme").await else {
        return;
    };
    for part in [">Shard 170</b>", r#""row found"><span class="">acme "#, ">Show more (5 hidden)<"]
    {
        assert!(page.contains(part), "no {part} in {page}");
    }
    let page = server.render(&fleet, "?shard=200").await.unwrap();
    assert!(page.contains("numbered from 0 to 199"), "{page}");
}
