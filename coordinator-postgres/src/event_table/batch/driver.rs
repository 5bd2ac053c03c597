//! Claims and saves a batch through a client library that `PgTx` doesn't support.

use super::{Batch, ClaimedBatch, Step};
use crate::event_table::{BatchError, BatchStatement};

/// Runs the SQL of [`Batch::claim_using`] and [`ClaimedBatch::save_using`]. Implement it for a
/// wrapper around your driver's transaction.
///
/// `docs/fencing-with-other-drivers.md` in the repository has complete programs for `SeaORM` and
/// diesel-async.
///
/// # Examples
/// ```
/// use coordinator_node::postgres::{BatchDriver, BatchError, BatchStatement, EventTable};
/// use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};
/// use tokio_postgres::{Client, Transaction};
/// # async fn connect() -> anyhow::Result<Client> { unimplemented!() }
///
/// struct Driver<'a>(&'a Transaction<'a>);
///
/// impl BatchDriver for Driver<'_> {
///     async fn run(&mut self, statement: &BatchStatement) -> Result<Option<String>, BatchError> {
///         let parameters: Vec<_> = statement.parameters().iter().map(|it| it as _).collect();
///         let row = self.0.query_opt(statement.sql(), &parameters).await.map_err(|error| {
///             let server = error.as_db_error().cloned();
///             let code = server.as_ref().map(|it| it.code().code());
///             statement.error(code, server.as_ref().and_then(|it| it.detail()), error.into())
///         })?;
///         Ok(row.map(|row| row.get(0)))
///     }
/// }
///
/// async fn print_ids(shard: OwnedShard, events: EventTable) -> WorkResult {
///     let mut batches = shard.batches(&events, "account")?;
///     while let Some(batch) = batches.next().await? {
///         let mut db = connect().await?;
///         let tx = db.transaction().await?;
///         let claimed = batch.claim_using(Driver(&tx)).await?;
///         println!("{:?}", claimed.ids());
///         claimed.save_using(Driver(&tx)).await?;
///         tx.commit().await?;
///     }
///     Ok(())
/// }
///
/// async fn serve(node: &Node, events: EventTable) -> anyhow::Result<()> {
///     let sharding = node.sharding(ShardConfig::new("ids", 8));
///     Ok(sharding.run(move |shard| print_ids(shard, events)).await?)
/// }
/// ```
pub trait BatchDriver: Send {
    /// Runs one statement in the batch's transaction, and returns its value if it has a
    /// [column](BatchStatement::column). Convert your driver's error with
    /// [`BatchStatement::error`].
    fn run(
        &mut self,
        statement: &BatchStatement,
    ) -> impl Future<Output = Result<Option<String>, BatchError>> + Send;
}

impl Batch {
    /// Like [`Self::claim_in`], for a driver that [`PgTx`](crate::PgTx) doesn't support. See
    /// [`BatchDriver`] for an example.
    ///
    /// # Errors
    /// Roll back the transaction after any [`BatchError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction.
    pub async fn claim_using(
        &self,
        mut driver: impl BatchDriver,
    ) -> Result<ClaimedBatch, BatchError> {
        let _watch = self.consumer.guard.__watch_fence();
        let mut step = self.first_step()?;
        loop {
            match step {
                Step::Run(stage, statement) => {
                    step = self.step_after(stage, driver.run(&statement).await?.as_deref())?;
                }
                Step::Claimed(claimed) => return Ok(claimed),
            }
        }
    }
}

impl ClaimedBatch {
    /// Like [`Self::save_in`], for a batch from [`Batch::claim_using`].
    ///
    /// # Errors
    /// Fails if `driver` doesn't use the transaction that claimed the batch, or the shard has a new
    /// owner. Roll back after any error.
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction.
    pub async fn save_using(self, mut driver: impl BatchDriver) -> Result<(), BatchError> {
        driver.run(&self.save()?).await?;
        self.record_save();
        Ok(())
    }
}
