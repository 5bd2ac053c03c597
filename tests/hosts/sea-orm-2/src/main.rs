//! Fences a write in a SeaORM 2 transaction.
//!
//! The manual quotes everything before `main`. Pass a Postgres URL as the only argument.

use coordinator_node::Lease;
use coordinator_node::postgres::{FenceError, FenceStatement};
use sea_orm::{
    ConnectionTrait, DatabaseConnection, DatabaseTransaction, DbBackend, DbErr, RuntimeErr,
    SqlxPostgresError, Statement, TransactionTrait, Value,
};

async fn fence(tx: &DatabaseTransaction, lease: &Lease) -> Result<(), FenceError> {
    let statement = FenceStatement::fence(lease)?;
    let values = statement.parameters().iter().cloned().map(Value::from);
    let query = Statement::from_sql_and_values(DbBackend::Postgres, statement.sql(), values);
    let Err(error) = tx.execute_raw(query).await else {
        return Ok(());
    };
    let server = match &error {
        DbErr::Exec(RuntimeErr::SqlxError(error)) => error.as_database_error(),
        _ => None,
    };
    let server = server.and_then(|it| it.try_downcast_ref::<SqlxPostgresError>());
    let code = server.map(|it| it.code().to_owned());
    let detail = server.and_then(|it| it.detail()).map(str::to_owned);
    Err(statement.error(code.as_deref(), detail.as_deref(), error.into()))
}

async fn pay(db: &DatabaseConnection, lease: &Lease) -> anyhow::Result<()> {
    let tx = db.begin().await?;
    fence(&tx, lease).await?;
    let update = "update accounts set due = 0 where id = 42";
    tx.execute_unprepared(update).await?;
    Ok(tx.commit().await?)
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    use coordinator_node::{LeaseGuard as _, Node};

    let url = std::env::args().nth(1).expect("pass a Postgres URL");
    let db = sea_orm::Database::connect(&url).await?;
    let create = "create table if not exists accounts (id int primary key, due int)";
    db.execute_unprepared(create).await?;
    let node = Node::builder("sea-orm-2").url(url).start().await?;
    let election = node.election("payer");

    let term = election.campaign().await?;
    let stale = term.lease()?.clone();
    pay(&db, term.lease()?).await?;
    term.resign().await?;

    let term = election.campaign().await?;
    let error = pay(&db, &stale).await.expect_err("the token is stale");
    let token = term.token()?;
    assert!(
        matches!(error.downcast_ref(), Some(FenceError::Refused { higher, .. }) if *higher == token),
        "{error:?}"
    );
    pay(&db, term.lease()?).await?;
    term.resign().await?;
    Ok(node.shutdown().await?)
}
