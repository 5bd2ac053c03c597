//! Consumes a table in SeaORM 2 transactions.
//!
//! The manual quotes everything before `main`. Pass a Postgres URL as the only argument.

use anyhow::Context;
use coordinator_node::postgres::{BatchDriver, BatchError, BatchStatement, EventTable};
use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};
use sea_orm::{
    ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr, RuntimeErr,
    SqlxPostgresError, Statement, TransactionTrait, Value,
};

const READ: &str = "select account, cents from events where id = any($1) order by id";
const APPLY: &str = "update balances set cents = cents + $1 where account = $2";

fn sql(text: &str, values: impl IntoIterator<Item = Value>) -> Statement {
    Statement::from_sql_and_values(DbBackend::Postgres, text, values)
}

struct Driver<'a>(&'a DatabaseTransaction);

impl BatchDriver for Driver<'_> {
    async fn run(&mut self, statement: &BatchStatement) -> Result<Option<String>, BatchError> {
        let query = sql(statement.sql(), statement.parameters().iter().cloned().map(Value::from));
        let row = self.0.query_one_raw(query).await;
        let value = row.and_then(|row| row.map(|it| it.try_get_by_index(0)).transpose());
        value.map_err(|error| {
            let server = match &error {
                DbErr::Query(RuntimeErr::SqlxError(error)) => error.as_database_error(),
                _ => None,
            };
            let server = server.and_then(|it| it.try_downcast_ref::<SqlxPostgresError>());
            let code = server.map(|it| it.code().to_owned());
            let detail = server.and_then(|it| it.detail()).map(str::to_owned);
            statement.error(code.as_deref(), detail.as_deref(), error.into())
        })
    }
}

async fn consume(shard: OwnedShard, events: EventTable, db: DatabaseConnection) -> WorkResult {
    let mut batches = shard.batches(&events, "account")?;
    while let Some(batch) = batches.next().await? {
        let tx = db.begin().await?;
        let claimed = batch.claim_using(Driver(&tx)).await?;
        let rows = tx.query_all_raw(sql(READ, [claimed.ids().to_vec().into()])).await?;
        if rows.len() != claimed.ids().len() {
            return Err("an event is missing".into());
        }
        for row in rows {
            let account: i32 = row.try_get("", "account")?;
            let cents: i64 = row.try_get("", "cents")?;
            tx.execute_raw(sql(APPLY, [cents.into(), account.into()])).await?;
        }
        claimed.save_using(Driver(&tx)).await?;
        tx.commit().await?;
    }
    Ok(())
}

async fn serve(node: Node, url: String) -> anyhow::Result<()> {
    let db = sea_orm::Database::connect(url).await?;
    let events = node.postgres().context("expected a Postgres URL")?.event_table("events", "id");
    let sharding = node.sharding(ShardConfig::new("balances", 8));
    Ok(sharding.run(move |shard| consume(shard, events, db)).await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let url = std::env::args().nth(1).expect("pass a Postgres URL");
    let db = sea_orm::Database::connect(&url).await?;
    db.execute_unprepared(include_str!("../../../bank.sql")).await?;
    let node = Node::builder("sea-orm-2").url(&url).start().await?;
    let serving = tokio::spawn(serve(node.clone(), url));
    let wrong = sql("select from balances where cents <> 500", []);
    while db.query_one_raw(wrong.clone()).await?.is_some() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    node.shutdown().await?;
    assert!(db.query_one_raw(wrong).await?.is_none(), "an event was applied twice");
    serving.await?
}
