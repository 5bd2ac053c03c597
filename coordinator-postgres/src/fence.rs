//! Fenced transactions, which can commit only while their lease has the key's highest token (F1).

mod error;
mod statement;

use std::fmt;
use std::future::Future;
use std::str::FromStr;

use coordinator_backend_kit::__private::skips_fence;
use coordinator_core::{BoxError, LeaseGuard, ShardGuard};

pub use self::error::FenceError;
pub use self::statement::FenceStatement;
use crate::query::PortableParam;
use crate::transaction::{PgTx, query_one};

/// Prevents a transaction from committing after its lease has been taken over.
///
/// A paused leader can wake up after its successor has started, and only the database can reject
/// its late writes. Fencing works at every isolation level, with any guard whose lease was granted
/// by Postgres. From other languages, call `select coordinator.fence(key, token)`.
///
/// # Examples
/// This example requires the `sqlx` feature. See [`PgTx`] for the other supported clients.
/// ```
/// use coordinator_node::LockGuard;
/// use coordinator_node::postgres::Fence as _;
///
/// # #[cfg(feature = "sqlx")]
/// async fn pay(held: &LockGuard, pool: &sqlx::PgPool) -> anyhow::Result<()> {
///     let mut tx = pool.begin().await?;
///     sqlx::query("update accounts set due = 0 where id = 42").execute(&mut *tx).await?;
///     held.fence(&mut tx).await?; // fails if another holder has taken over
///     Ok(tx.commit().await?)
/// }
/// ```
pub trait Fence: LeaseGuard {
    /// `async fn fence(&self, tx: &mut impl PgTx) -> Result<(), FenceError>`
    ///
    /// Checks that no newer lease has been granted, and blocks takeovers until the transaction
    /// ends. Call this after any slow work, and commit promptly.
    ///
    /// If you drop a sqlx transaction, for example with `?`, sqlx doesn't roll it back until its
    /// connection is used again or returns to its pool. On a connection that you keep, use
    /// `fenced_transaction` instead.
    ///
    /// In a test, this accepts a lease from the in-memory store. It then only checks the lease, so it
    /// doesn't test a takeover between this call and the commit. A test is a test binary that Cargo
    /// started, or any code under tokio's paused clock. Elsewhere, such a lease is an error.
    ///
    /// # Errors
    /// Roll back the transaction after any [`FenceError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    fn fence(&self, tx: &mut impl PgTx) -> impl Future<Output = Result<(), FenceError>> + Send {
        let lease = self.lease().cloned();
        let watch = self.__watch_fence();
        async move {
            let _watch = watch;
            let lease = lease?;
            if skips_fence(&lease) {
                return Ok(());
            }
            call(tx, FenceStatement::fence(&lease)?).await.map(drop)
        }
    }

    /// Begins a sqlx transaction, fences it, and runs `work`. Commits if `work` succeeds.
    ///
    /// The transaction is rolled back immediately if `work` fails or panics, or if you drop the
    /// future, so that it doesn't block the next holder. If `connection` is already in a
    /// transaction, this uses a savepoint, and you must still end the outer transaction.
    ///
    /// # Errors
    /// Returns the error from `work`, from the fence, or from beginning or committing the
    /// transaction.
    ///
    /// # Cancel safety
    /// If you drop the future during the commit, the transaction may or may not have committed. If you
    /// drop it during a statement, the rollback waits for that statement. One with a large parameter
    /// or result only finishes once the connection is used again or returns to its pool.
    ///
    /// # Examples
    /// ```
    /// use coordinator_node::LockGuard;
    /// use coordinator_node::postgres::Fence as _;
    ///
    /// async fn pay(held: &LockGuard, db: &mut sqlx::PgConnection) -> anyhow::Result<()> {
    ///     held.fenced_transaction(db, async |tx| {
    ///         sqlx::query("update accounts set due = 0 where id = 42").execute(&mut **tx).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// }
    /// ```
    #[cfg(feature = "sqlx")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
    #[expect(async_fn_in_trait, reason = "the future is `Send` whenever `work` is")]
    async fn fenced_transaction<T, E>(
        &self,
        connection: &mut sqlx::PgConnection,
        work: impl AsyncFnOnce(&mut sqlx::PgTransaction<'_>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        E: From<FenceError> + From<sqlx::Error>,
    {
        let connection = FlushOnDrop(connection);
        let mut tx = sqlx::Connection::begin(&mut *connection.0).await?;
        self.fence(&mut tx).await?;
        let value = match work(&mut tx).await {
            Ok(value) => value,
            Err(error) => {
                // Unlike a drop, this reads any rows that the server is still trying to send.
                drop(tx.rollback().await);
                return Err(error);
            }
        };
        // Postgres would report success for the commit of an aborted transaction, but roll it back.
        sqlx::Executor::execute(&mut *tx, "select").await?;
        tx.commit().await?;
        Ok(value)
    }
}

impl<H: LeaseGuard + ?Sized> Fence for H {}

/// Sends the `ROLLBACK` that a dropped sqlx transaction leaves in its connection's buffer (F3). The
/// connection's next request reads the response.
#[cfg(feature = "sqlx")]
struct FlushOnDrop<'a>(&'a mut sqlx::PgConnection);

#[cfg(feature = "sqlx")]
impl Drop for FlushOnDrop<'_> {
    fn drop(&mut self) {
        coordinator_backend_kit::__private::poll_once(sqlx::Connection::flush(self.0));
    }
}

/// Loads and saves a shard's position inside your transaction, so that your writes, the checkpoint
/// and the ownership check are atomic.
///
/// Don't mix these methods with `load` and `save` on the same shard, because a canceled `save` can
/// still take effect later.
///
/// # Examples
/// This example uses tokio-postgres. See [`PgTx`] for the other supported clients.
/// ```
/// use coordinator_node::OwnedShard;
/// use coordinator_node::postgres::SaveIn as _;
///
/// /// Bills each period once, even if the shard changes owner.
/// async fn bill_next(shard: &OwnedShard, client: &mut tokio_postgres::Client) -> anyhow::Result<()> {
///     let mut tx = client.transaction().await?;
///     let period: i64 = shard.load_in(&mut tx).await?.unwrap_or(0);
///     let bill = "insert into bills select id, $1, fee from accounts where shard = $2";
///     tx.execute(bill, &[&period, &i32::from(shard.id().get())]).await?;
///     shard.save_in(&mut tx, period + 1).await?;
///     Ok(tx.commit().await?)
/// }
/// ```
pub trait SaveIn: ShardGuard {
    /// `async fn load_in<P: FromStr>(&self, tx: &mut impl PgTx) -> Result<Option<P>, FenceError>`
    ///
    /// Claims the shard, fences the transaction, and returns the saved position, if any.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    fn load_in<P>(
        &self,
        tx: &mut impl PgTx,
    ) -> impl Future<Output = Result<Option<P>, FenceError>> + Send
    where
        P: FromStr,
        P::Err: Into<BoxError>,
    {
        let lease = self.lease().cloned();
        let watch = self.__watch_fence();
        async move {
            let lease = lease?;
            let _watch = watch;
            let saved = call(tx, FenceStatement::load(&lease)?).await?;
            saved
                .map(|text| {
                    text.parse::<P>().map_err(|error| FenceError::Malformed {
                        key: lease.key.clone(),
                        found: text.chars().take(120).collect(),
                        source: error.into(),
                    })
                })
                .transpose()
        }
    }

    /// `async fn save_in(&self, tx: &mut impl PgTx, position: impl Display) -> Result<(),
    /// FenceError>`
    ///
    /// Claims the shard, fences the transaction, and saves the position, which is limited to 64 KiB
    /// of text.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, because the position may not have been
    /// saved.
    fn save_in(
        &self,
        tx: &mut impl PgTx,
        position: impl fmt::Display,
    ) -> impl Future<Output = Result<(), FenceError>> + Send {
        let lease = self.lease().cloned();
        let watch = self.__watch_fence();
        let position = position.to_string();
        async move {
            let _watch = watch;
            call(tx, FenceStatement::save(&lease?, position)?).await.map(drop)
        }
    }
}

impl<H: ShardGuard + ?Sized> SaveIn for H {}

async fn call(tx: &mut impl PgTx, statement: FenceStatement) -> Result<Option<String>, FenceError> {
    let params: Vec<_> =
        statement.parameters().iter().map(|param| param as &dyn PortableParam).collect();
    let row = query_one(tx, statement.__query(), &params).await;
    row.and_then(|row| row.try_get(1)).map_err(|error| {
        let server_error = error.server_error();
        let code = server_error.map(|error| error.code.to_owned());
        let detail = server_error.and_then(|error| error.detail).map(str::to_owned);
        statement.error(code.as_deref(), detail.as_deref(), error.into_source())
    })
}
