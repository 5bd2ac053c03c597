//! Checkpoint resets that race against fenced transactions.

use coordinator_harness::fresh_schema;
use coordinator_integration::postgres::{client, connect};
use coordinator_node::{Node, ShardConfig};
use coordinator_postgres::{PostgresConfig, SaveIn as _};
use sqlx::{Connection as _, PgConnection};
use tokio::time::timeout;

use crate::postgres::waits::LONG;

/// O3.
#[tokio::test]
async fn a_reset_waits_for_an_open_transaction_and_fences_later_ones() -> anyhow::Result<()> {
    let Some(schema) = fresh_schema() else {
        return Ok(());
    };
    let backend = connect(&schema, PostgresConfig::new(schema.url())).await;
    let node = Node::builder("resets").backend(backend).start().await?;
    let mut shards = node.shards(ShardConfig::new("orders", 1)).await?;
    let shard = timeout(LONG, shards.next()).await?.expect("a grant");
    shard.save(1).await?;
    let mut connection = PgConnection::connect(schema.url()).await?;
    let mut transaction = connection.begin().await?;
    shard.save_in(&mut transaction, 2).await?;

    let placement = node.placement();
    let reset =
        tokio::spawn(async move { placement.reset_checkpoints("orders", None, None).await });
    let client = client(schema.url()).await;
    let blocked = format!("select from {}.claiming", schema.name());
    while client.query(&blocked, &[]).await?.is_empty() {
        assert!(!reset.is_finished());
    }
    transaction.commit().await?;
    assert_eq!(reset.await??[&0.into()], Some("2".parse()?));

    let mut transaction = connection.begin().await?;
    assert!(shard.save_in(&mut transaction, 3).await.is_err());
    transaction.rollback().await?;
    drop(shard);
    let shard = timeout(LONG, shards.next()).await?.expect("a grant");
    assert_eq!(shard.load::<u64>().await?, None);
    drop((shard, shards));
    Ok(node.shutdown().await?)
}
