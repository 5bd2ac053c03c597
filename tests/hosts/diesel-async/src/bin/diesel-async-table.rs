//! Consumes a table in diesel-async transactions, on a pool.
//!
//! The manual quotes everything before `main`. Pass a Postgres URL as the only argument.

use anyhow::Context;
use coordinator_node::postgres::{BatchDriver, BatchError, BatchStatement, EventTable};
use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};
use diesel::result::Error::DatabaseError;
use diesel::{ExpressionMethods, QueryDsl, QueryableByName, pg::Pg, sql_query, sql_types::Text};
use diesel_async::pooled_connection::{AsyncDieselConnectionManager, bb8::Pool};
use diesel_async::{AsyncConnection, AsyncPgConnection, RunQueryDsl};

diesel::table! { events (id) { id -> BigInt, account -> Integer, cents -> BigInt } }
diesel::table! { balances (account) { account -> Integer, cents -> BigInt } }

#[derive(QueryableByName)]
struct Value(#[diesel(sql_type = Text, column_name = value)] String);

#[derive(QueryableByName)]
struct Isolation(#[diesel(sql_type = Text, column_name = transaction_isolation)] String);

struct Driver<'a>(&'a mut AsyncPgConnection);

impl BatchDriver for Driver<'_> {
    async fn run(&mut self, statement: &BatchStatement) -> Result<Option<String>, BatchError> {
        let mut query = sql_query(statement.sql()).into_boxed::<Pg>();
        for parameter in statement.parameters() {
            query = query.bind::<Text, _>(parameter.clone());
        }
        let value = match statement.column() {
            None => query.execute(self.0).await.map(|_| None),
            Some("value") => query.get_result(self.0).await.map(|Value(it)| Some(it)),
            Some(_) => query.get_result(self.0).await.map(|Isolation(it)| Some(it)),
        };
        value.map_err(|error| {
            let server = match &error {
                DatabaseError(_, server) => Some(server),
                _ => None,
            };
            let code = server.and_then(|it| it.sqlstate()).map(|it| it.to_string());
            let detail = server.and_then(|it| it.details()).map(str::to_owned);
            statement.error(code.as_deref(), detail.as_deref(), error.into())
        })
    }
}

async fn apply(tx: &mut AsyncPgConnection, ids: &[i64]) -> WorkResult {
    let read = events::table.filter(events::id.eq_any(ids)).order(events::id);
    let rows: Vec<(i32, i64)> = read.select((events::account, events::cents)).load(tx).await?;
    if rows.len() != ids.len() {
        return Err("an event is missing".into());
    }
    for (account, cents) in rows {
        let update = diesel::update(balances::table.find(account));
        update.set(balances::cents.eq(balances::cents + cents)).execute(tx).await?;
    }
    Ok(())
}

async fn consume(
    shard: OwnedShard,
    table: EventTable,
    pool: Pool<AsyncPgConnection>,
) -> WorkResult {
    let mut batches = shard.batches(&table, "account")?;
    while let Some(batch) = batches.next().await? {
        let mut db = pool.get().await?;
        db.transaction(async move |tx| -> WorkResult {
            let claimed = batch.claim_using(Driver(tx)).await?;
            apply(tx, claimed.ids()).await?;
            Ok(claimed.save_using(Driver(tx)).await?)
        })
        .await?;
    }
    Ok(())
}

async fn serve(node: Node, url: String) -> anyhow::Result<()> {
    let pool = Pool::builder().build(AsyncDieselConnectionManager::new(url)).await?;
    let table = node.postgres().context("expected a Postgres URL")?.event_table("events", "id");
    let sharding = node.sharding(ShardConfig::new("balances", 8));
    Ok(sharding.run(move |shard| consume(shard, table, pool)).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    use diesel_async::SimpleAsyncConnection as _;

    let url = std::env::args().nth(1).expect("pass a Postgres URL");
    let mut db = AsyncPgConnection::establish(&url).await?;
    db.batch_execute(include_str!("../../../bank.sql")).await?;
    let node = Node::builder("diesel-async").url(&url).start().await?;
    let serving = tokio::spawn(serve(node.clone(), url));
    let wrong = balances::table.filter(balances::cents.ne(500)).count();
    while wrong.get_result::<i64>(&mut db).await? > 0 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    node.shutdown().await?;
    assert_eq!(wrong.get_result::<i64>(&mut db).await?, 0, "an event was applied twice");
    serving.await?
}
