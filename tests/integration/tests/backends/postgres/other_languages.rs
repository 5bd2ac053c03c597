//! Runs the SQL in `docs/other-languages.md` verbatim.

use anyhow::{Context as _, Result, ensure};
use coordinator_harness::{Schema, fresh_schema};
use coordinator_node::{Incoming, Json, Node, OwnedShard, ShardConfig, Topic};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::postgres::waits::LONG;
use coordinator_integration::postgres::client;

const PAGE: &str = include_str!("../../../../../docs/other-languages.md");

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct PriceChanged {
    sku: String,
    cents: u64,
}

const PRICES: Topic<Json<PriceChanged>> = Topic::new("prices");
const CHANGED: Topic<String> = Topic::new("changed");

/// Returns the `language` code blocks under `heading`, adapted to the test's schema.
fn blocks(schema: &Schema, heading: &str, language: &str) -> Vec<String> {
    let section = PAGE.split("\n## ").find(|part| part.starts_with(heading));
    let section = section.expect("the heading is missing");
    let blocks = section.split("```").skip(1).step_by(2);
    let blocks = blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    let ours = format!("{}.", schema.name());
    blocks.map(|block| block.replace("coordinator.", &ours)).collect()
}

/// Extracts the SQL embedded in the example programs. Each statement has three placeholders.
fn statements(schema: &Schema, language: &str) -> Vec<String> {
    let programs = blocks(schema, "Publishing from SQL", language).concat();
    let quoted = programs.split(['"', '\'']).map(|text| {
        (1..=3).fold(text.to_owned(), |text, place| text.replacen("%s", &format!("${place}"), 1))
    });
    quoted.filter(|text| text.starts_with("select")).collect()
}

/// Covers both the best-effort and the durable bus.
#[tokio::test]
async fn subscribers_get_what_the_page_publishes() -> Result<()> {
    for spill in ["overflow", "always"] {
        let Some(schema) = fresh_schema() else {
            return Ok(());
        };
        let url = format!("{}?schema={}&spill={spill}", schema.url(), schema.name());
        let node = Node::builder("shop").url(url).start().await?;
        let mut prices = node.bus().subscribe(&PRICES).await?;
        let mut changed = node.bus().subscribe(&CHANGED).await?;
        let server = client(schema.url()).await;
        let products = "create temporary table products as select '4711' as sku, 500 as cents";
        server.batch_execute(products).await?;

        let blocks = blocks(&schema, "Publishing from SQL", "sql");
        ensure!(blocks.len() == 2, "the number of examples on the page changed");
        for block in blocks {
            server.batch_execute(&block).await.context(block)?;
        }
        let Some(Incoming::Message(message)) = timeout(LONG, changed.next()).await? else {
            anyhow::bail!("the changed product did not arrive");
        };
        assert_eq!(message.payload, "4711");

        let mut expected = vec![999];
        for language in ["python", "js"] {
            let message = r#"{"sku": "4711", "cents": 999}"#;
            for statement in statements(&schema, language) {
                server.execute(&statement, &[&"shop", &"prices", &message]).await?;
                expected.push(999);
            }
        }
        ensure!(expected.len() == 3, "the number of examples on the page changed");
        for cents in expected {
            let Some(Incoming::Message(message)) = timeout(LONG, prices.next()).await? else {
                anyhow::bail!("{cents} did not arrive");
            };
            let sku = "4711".to_owned();
            assert_eq!(message.payload.0, PriceChanged { sku, cents });
        }
        node.shutdown().await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_page_shows_leaders_members_and_shards() -> Result<()> {
    let Some(schema) = fresh_schema() else {
        return Ok(());
    };
    let url = format!("{}?schema={}", schema.url(), schema.name());
    let node = Node::builder("shop").url(url).member("ann");
    let node = node.metadata("http", "10.0.0.7:8080").start().await?;
    let term = node.election("a/b").campaign().await?;
    let owner = node.clone();
    let (saved, mut is_saved) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        let work = move |shard: OwnedShard| {
            let saved = saved.clone();
            async move {
                shard.load::<u64>().await?;
                shard.save(7).await?;
                saved.send(())?;
                shard.draining().await;
                Ok(())
            }
        };
        owner.sharding(ShardConfig::new("orders", 1)).run(work).await
    });
    timeout(LONG, is_saved.recv()).await?;

    let server = client(schema.url()).await;
    let queries = blocks(&schema, "Inspecting a fleet", "sql").concat();
    let mut seen = Vec::new();
    for query in queries.split_inclusive(';').filter(|query| query.contains("select")) {
        let query = query.trim_end_matches(';');
        let rows = format!("select string_agg(to_jsonb(one)::text, ' ') from ({query}) as one");
        let row = server.query_one(&rows, &[]).await.context(rows)?;
        seen.push(row.get::<_, Option<String>>(0).unwrap_or_default());
    }
    let expected = [
        r#""kind": "election", "name": "a/b", "owner": "ann""#,
        r#""metadata": {"http": "10.0.0.7:8080"}"#,
        r#""position": "7""#,
        r#""members": ["ann"]"#,
        r#""owner": "ann", "shard": 0"#,
    ];
    ensure!(seen.len() == expected.len(), "the number of examples on the page changed");
    for (seen, expected) in seen.iter().zip(expected) {
        ensure!(seen.contains(expected), "{expected} is not in {seen}");
    }
    drop(term);
    node.shutdown().await?;
    Ok(())
}
