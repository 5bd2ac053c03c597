//! Calls to this release's new items that compiled only because of type inference or coercion. A new
//! impl, method or name can break them without changing any signature. This file is only compiled.

use std::time::Duration;

use coordinator_core::{LeaseGuard, LockBackend, QuarantineCause, StoreChange};
use coordinator_node::{Leadership, LockConfig, Node, Operator, RunError, Topic, mysql, postgres};

pub enum AppError {
    Run(RunError),
    Declined,
}

impl From<RunError> for AppError {
    fn from(error: RunError) -> Self {
        Self::Run(error)
    }
}

impl std::fmt::Display for AppError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("failed")
    }
}

/// The error type is inferred from the caller's result, and needn't implement `Error`.
pub async fn error_from_the_caller(node: &Node) -> Result<u8, AppError> {
    node.lock("report").run_typed(async |_| Ok(1)).await
}

/// The error type is inferred from the work.
pub async fn error_from_the_work(node: &Node) -> anyhow::Result<()> {
    let declined = node.semaphore("gpu", 2).allow_other_limits();
    let declined = declined.try_run_typed(async |_| Err::<(), _>(AppError::Declined));
    matches!(declined.await, Err(AppError::Declined));
    let lock = node.lock(LockConfig::new("report").survive_restarts());
    let token = lock.run_typed(async |guard| anyhow::Ok(guard.token()?));
    token.await?.get();
    node.items("tenants", ["acme"])
        .run_typed(async |item| Ok(item.save(item.name().len() as u64).await?))
        .await
}

/// The closure's parameter is inferred, and its future can borrow from the caller.
pub async fn postgres_transaction(term: &Leadership, pool: &sqlx::PgPool) -> anyhow::Result<u64> {
    use postgres::Fence;

    let (mut connection, name) = (pool.acquire().await?, String::new());
    term.fenced_transaction(&mut connection, async |tx| {
        let query = sqlx::query("delete from jobs where name = $1").bind(&name);
        Ok(query.execute(&mut **tx).await?.rows_affected())
    })
    .await
}

pub async fn mysql_transaction(term: &Leadership, pool: &sqlx::MySqlPool) -> anyhow::Result<()> {
    use mysql::Fence;

    mysql::FenceStatement::save(term.lease()?, "7".into());
    term.fenced_transaction(&mut *pool.acquire().await?, async |tx| {
        sqlx::query("delete from jobs").execute(&mut **tx).await?;
        Ok(())
    })
    .await
}

pub fn outbox_statement(outbox: &postgres::Outbox, topic: &Topic<String>) -> anyhow::Result<()> {
    let statement = outbox.statement(topic, &"hello".into())?;
    statement.error(None, "failed".into());
    Ok(statement.inserted(String::new().as_ref())?)
}

pub async fn arguments(node: &Node, operator: &Operator, locks: &dyn LockBackend, name: String) {
    node.schedule("report", "@daily").description(&name);
    node.schedule("report", "@daily").description(name.clone());
    operator
        .placement()
        .delete_checkpoint("tenants", &name)
        .await;
    locks.holders_of(&["a".into(), name.as_str().into()]).await;
    locks.vacate(&Vec::new()).await;
    locks
        .change_store(StoreChange::RaiseMaxTtl(Duration::from_secs(60)))
        .await;
    QuarantineCause::from_name(name.as_ref());
}

/// These handles clone themselves, and not a reference or a value that they dereference to.
pub fn clones(operator: &Operator, node: &Node) -> (Operator, coordinator_node::Schedule) {
    (operator.clone(), (&node.schedule("a", "@daily")).clone())
}

pub fn reports_serialize(node: &Node) -> impl serde::Serialize + use<> {
    node.health()
}
