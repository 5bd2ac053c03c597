//! Fenced transactions, which can commit only while their lease has the key's highest token (F1).

mod driver;
mod error;
mod statement;
mod steps;

use std::fmt;
use std::str::FromStr;

use coordinator_backend_kit::__private::skips_fence;
use coordinator_core::{BoxError, LeaseGuard, Position, ShardGuard};
use sqlx::{MySqlConnection, MySqlTransaction};

use self::driver::Connection;
pub use self::driver::FenceDriver;
pub use self::error::FenceError;
pub use self::statement::FenceStatement;
use self::steps::fence;

/// How much of a malformed position an error quotes.
const MAX_QUOTED_CHARS: usize = 120;

/// Prevents a transaction from committing after its lease has been taken over.
///
/// This works at every isolation level, with any guard whose lease was granted by the same server.
/// Your tables must use InnoDB. Transactions fenced by one lock or election can run concurrently,
/// but those fenced by one shard wait for each other.
///
/// These methods take sqlx 0.9 transactions. With any other driver or version, use
/// [`FenceStatement`].
///
/// A deadlock or a DDL statement ends a MySQL transaction, and later statements then commit without
/// a fence. Roll back after any error, and don't run DDL. The same applies to [`SaveIn`].
///
/// # Examples
/// ```
/// use coordinator_mysql::Fence;
///
/// async fn pay(held: &impl Fence, pool: &sqlx::MySqlPool) -> anyhow::Result<()> {
///     let mut tx = pool.begin().await?;
///     sqlx::query("UPDATE accounts SET due = 0 WHERE id = 42").execute(&mut *tx).await?;
///     held.fence(&mut tx).await?; // fails if another holder has taken over
///     Ok(tx.commit().await?)
/// }
/// ```
pub trait Fence: LeaseGuard {
    /// Checks that no newer lease has been granted, and blocks takeovers until the transaction
    /// ends. Call this after any slow work, and commit promptly.
    ///
    /// A shard is taken over when its new owner first loads, saves or fences it.
    ///
    /// If you drop the transaction, for example with `?`, sqlx doesn't roll it back until its
    /// connection is used again or returns to its pool. On a connection that you keep, use
    /// [`Self::fenced_transaction`] instead.
    ///
    /// In a test, this accepts a lease from the in-memory store. It then only checks the lease, so it
    /// doesn't test a takeover between this call and the commit. A test is a test binary that Cargo
    /// started, or any code under tokio's paused clock. Elsewhere, such a lease is an error.
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    fn fence(
        &self,
        tx: &mut MySqlTransaction<'_>,
    ) -> impl Future<Output = Result<(), FenceError>> + Send {
        let connection: &mut MySqlConnection = tx;
        async move {
            if self.lease().is_ok_and(skips_fence) {
                return Ok(());
            }
            let _watch = self.__watch_fence();
            fence(Connection::Sqlx(connection), self.lease(), None).await.map(drop)
        }
    }

    /// Begins a transaction, fences it, and runs `work`. Commits if `work` succeeds.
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
    /// use coordinator_core::LeaseGuard;
    /// use coordinator_mysql::Fence as _;
    ///
    /// async fn pay(held: &impl LeaseGuard, db: &mut sqlx::MySqlConnection) -> anyhow::Result<()> {
    ///     held.fenced_transaction(db, async |tx| {
    ///         sqlx::query("UPDATE accounts SET due = 0 WHERE id = 42").execute(&mut **tx).await?;
    ///         Ok(())
    ///     })
    ///     .await
    /// }
    /// # fn spawn(held: impl LeaseGuard + Send + Sync + 'static, mut db: sqlx::MySqlConnection) {
    /// #     tokio::spawn(async move { pay(&held, &mut db).await });
    /// # }
    /// ```
    #[expect(async_fn_in_trait, reason = "the future is `Send` whenever `work` is")]
    async fn fenced_transaction<T, E>(
        &self,
        connection: &mut MySqlConnection,
        work: impl AsyncFnOnce(&mut MySqlTransaction<'_>) -> Result<T, E>,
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
        tx.commit().await?;
        Ok(value)
    }
}

impl<H: LeaseGuard + ?Sized> Fence for H {}

/// Sends the `ROLLBACK` that a dropped sqlx transaction leaves in its connection's buffer (F3). The
/// connection's next request reads the response.
struct FlushOnDrop<'a>(&'a mut MySqlConnection);

impl Drop for FlushOnDrop<'_> {
    fn drop(&mut self) {
        coordinator_backend_kit::__private::poll_once(sqlx::Connection::flush(self.0));
    }
}

/// Loads and saves a shard's position inside your transaction, so that your writes, the checkpoint
/// and the ownership check are atomic.
///
/// Don't mix these methods with `load` and `save` on the same shard, because a canceled `save` can
/// still take effect later. If you drop either future, roll back the transaction.
///
/// # Examples
/// ```
/// use coordinator_mysql::SaveIn;
///
/// /// Bills each period once, even if the shard changes owner.
/// async fn bill_next(shard: &impl SaveIn, pool: &sqlx::MySqlPool) -> anyhow::Result<()> {
///     let mut tx = pool.begin().await?;
///     let period: i64 = shard.load_in(&mut tx).await?.unwrap_or(0);
///     sqlx::query("INSERT INTO bills VALUES (?)").bind(period).execute(&mut *tx).await?;
///     shard.save_in(&mut tx, period + 1).await?;
///     Ok(tx.commit().await?)
/// }
/// ```
pub trait SaveIn: ShardGuard {
    /// Claims the shard, fences the transaction, and returns the saved position, if any.
    ///
    /// Call this first. Under `REPEATABLE READ`, an earlier query would fix a snapshot that may be
    /// older than the position.
    fn load_in<P>(
        &self,
        tx: &mut MySqlTransaction<'_>,
    ) -> impl Future<Output = Result<Option<P>, FenceError>> + Send
    where
        P: FromStr,
        P::Err: Into<BoxError>,
    {
        let connection: &mut MySqlConnection = tx;
        async move {
            let lease = self.lease();
            let _watch = self.__watch_fence();
            let saved = fence(Connection::Sqlx(connection), lease.clone(), None).await?;
            let key = &lease?.key;
            let Some(text) = saved else {
                return Ok(None);
            };
            text.as_str().parse::<P>().map(Some).map_err(|error| FenceError::Malformed {
                key: key.clone(),
                found: text.as_str().chars().take(MAX_QUOTED_CHARS).collect(),
                source: error.into(),
            })
        }
    }

    /// Claims the shard, fences the transaction, and saves the position, which is limited to 64 KiB
    /// of text.
    fn save_in(
        &self,
        tx: &mut MySqlTransaction<'_>,
        position: impl fmt::Display,
    ) -> impl Future<Output = Result<(), FenceError>> + Send {
        let connection: &mut MySqlConnection = tx;
        let position = Position::new(position.to_string());
        async move {
            let _watch = self.__watch_fence();
            fence(Connection::Sqlx(connection), self.lease(), Some(position)).await.map(drop)
        }
    }
}

impl<H: ShardGuard + ?Sized> SaveIn for H {}
