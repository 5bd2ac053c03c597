//! Consumes a table and a topic, for `tests/backends/postgres/consumer_versions.rs`.
//!
//! `cargo xtask beside` also runs the last release's copy of this program, so keep its behavior
//! compatible. Its arguments are the store's URL, the database's URL, a schema and a member name.
//! It logs each event in the schema's table `applied`, and shuts down on SIGTERM.

use std::env;

use coordinator_node::postgres::EventTable;
use coordinator_node::{
    BoxError, Incoming, Node, OwnedShard, ShardConfig, Topic, WorkResult, signal,
};
use tokio_postgres::{Client, NoTls};

const ORDERS: Topic<String> = Topic::new("orders");

#[derive(Clone)]
struct Log {
    url: String,
    insert: String,
    member: String,
}

impl Log {
    async fn connect(&self) -> Result<Client, BoxError> {
        let (client, connection) = tokio_postgres::connect(&self.url, NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<(), BoxError> {
    let [_, store, url, schema, member] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("usage: consumer-client STORE_URL DATABASE_URL SCHEMA MEMBER".into());
    };
    let builder = Node::builder("bank").url(store).member(member.clone());
    let node = builder.shutdown_on(signal::terminate()).start().await?;
    let postgres = node.postgres().ok_or("expected a Postgres URL")?;
    let events = postgres.event_table(format!("{schema}.events"), "id");
    let insert = format!("insert into {schema}.applied values ($1, $2, $3)");
    let table_log = Log { url: url.clone(), insert, member: member.clone() };
    let topic_log = table_log.clone();
    let balances = node.sharding(ShardConfig::new("balances", 6));
    let shipping = node.sharding(ShardConfig::new("shipping", 1));
    tokio::try_join!(
        balances.run(move |shard| consume_table(shard, events, table_log)),
        shipping.run(move |shard| consume_topic(shard, topic_log)),
    )?;
    Ok(node.shutdown().await?)
}

async fn consume_table(shard: OwnedShard, events: EventTable, log: Log) -> WorkResult {
    let mut db = log.connect().await?;
    let mut batches = shard.batches(&events, "account")?;
    while let Some(batch) = batches.next().await? {
        let mut tx = db.transaction().await?;
        let claimed = batch.claim_in(&mut tx).await?;
        for id in claimed.ids() {
            tx.execute(&log.insert, &[&"table", id, &log.member]).await?;
        }
        claimed.save_in(&mut tx).await?;
        tx.commit().await?;
    }
    Ok(())
}

async fn consume_topic(shard: OwnedShard, log: Log) -> WorkResult {
    let db = log.connect().await?;
    let mut orders = shard.consume(&ORDERS).await?;
    while let Some(incoming) = orders.next().await? {
        let (source, number): (_, i64) = match incoming {
            Incoming::Message(order) => ("topic", order.payload.parse()?),
            Incoming::Gap(_) | Incoming::Malformed(_) => ("gap", 0),
        };
        db.execute(&log.insert, &[&source, &number, &log.member]).await?;
    }
    Ok(())
}
