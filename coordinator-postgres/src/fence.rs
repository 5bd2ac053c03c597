//! Fenced transactions, which can commit only while their lease has the key's highest token (F1).

use std::fmt;
use std::future::Future;
use std::str::FromStr;

use coordinator_backend_kit::check_position;
use coordinator_core::{BoxError, FencingToken, Key, Lease, LeaseGuard, Lost, ShardGuard, StoreId};

use crate::names::Schema;
use crate::query::{PortableParam, QueryError};
use crate::transaction::{PgTx, query_one};

/// The error returned when a transaction can't be fenced. You should roll back the transaction.
///
/// The underlying cause is available from `Error::source`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held. Stop the work it protects.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by a different store. The transaction must run in the database that
    /// holds the node's leases.
    #[error("cannot fence this transaction with a lease from store `{lease}`: {found}")]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
        /// A description of the mismatch.
        found: String,
    },
    /// Another holder has taken over, and the transaction is aborted. Stop the work that the lease
    /// protects.
    #[error("token {token} for `{key}` was superseded by {higher}; roll back and stop the work")]
    Refused {
        /// The lease key.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The token of the new or incoming holder.
        higher: FencingToken,
    },
    /// The store has no record of the lease, either because the lease ended minutes ago and was
    /// cleaned up, or because the store lost data. The transaction is aborted.
    #[error(
        "the store has no record of `{key}` because the lease ended long ago or data was \
         lost; roll back and stop the work"
    )]
    NoRow {
        /// The lease key.
        key: Key,
    },
    /// The transaction hit a serialization failure or deadlock, and should be retried. If another
    /// holder has taken over, the retry fails with `Refused`.
    #[error("fence for `{key}` conflicted with another transaction (roll back and retry)")]
    Conflict {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The connection failed or the statement was interrupted.
    #[error("cannot check the fence for `{key}` (roll back and retry)")]
    Unavailable {
        /// The lease key.
        key: Key,
        /// The client library's error.
        source: BoxError,
    },
    /// The statement was rejected, for example because of a missing table or privilege. Retrying
    /// won't help.
    #[error("fence for `{key}` was rejected")]
    Rejected {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The stored position cannot be parsed as the requested type.
    #[error("cannot parse position `{found}` stored for `{key}`")]
    Malformed {
        /// The shard's lease key.
        key: Key,
        /// The beginning of the stored text.
        found: String,
        /// The parse error.
        source: BoxError,
    },
}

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
    /// # Errors
    /// Roll back the transaction after any [`FenceError`].
    ///
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    fn fence(&self, tx: &mut impl PgTx) -> impl Future<Output = Result<(), FenceError>> + Send {
        let lease = self.lease().cloned();
        async move { call(tx, &lease?, "fence($3, $4)", None).await.map(drop) }
    }
}

impl<H: LeaseGuard + ?Sized> Fence for H {}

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
        async move {
            let lease = lease?;
            let saved = call(tx, &lease, "load_in($3, $4)", None).await?;
            let parsed = saved.map(|text| {
                text.parse::<P>().map_err(|error| FenceError::Malformed {
                    key: lease.key.clone(),
                    found: text.chars().take(120).collect(),
                    source: error.into(),
                })
            });
            parsed.transpose()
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
        let position = position.to_string();
        async move {
            let saved = call(tx, &lease?, "save_in($3, $4, $5)", Some(&position)).await;
            saved.map(drop)
        }
    }
}

impl<H: ShardGuard + ?Sized> SaveIn for H {}

/// Parses a store ID of the form `postgres:cluster/database/schema`.
fn location(store: &StoreId) -> Option<(&str, &str, Schema)> {
    let (cluster, rest) = store.as_str().strip_prefix("postgres:")?.split_once('/')?;
    let (database, schema) = rest.rsplit_once('/')?;
    Some((cluster, database, Schema::new(schema).ok()?))
}

/// Checks that the transaction is connected to the lease's store, then calls `function` in that
/// store's schema.
async fn call(
    tx: &mut impl PgTx,
    lease: &Lease,
    function: &str,
    position: Option<&str>,
) -> Result<Option<String>, FenceError> {
    let (cluster, database, schema) =
        location(&lease.store).ok_or_else(|| FenceError::OtherStore {
            lease: lease.store.clone(),
            found: "the lease was not granted by Postgres".to_owned(),
        })?;
    let statement = schema.sql(&format!(
        "select {{schema}}.check_store($1, $2)::text, {{schema}}.{function}::text"
    ));
    let (key, token) = (lease.key.as_str(), i64::from(lease.token));
    let mut params: Vec<&dyn PortableParam> = vec![&cluster, &database, &key, &token];
    if let Some(position) = &position {
        check_position(position).map_err(|error| FenceError::Rejected {
            key: lease.key.clone(),
            source: error.into(),
        })?;
        params.push(position);
    }
    let row = query_one(tx, &statement, &params).await;
    let response = row.and_then(|row| row.try_get(1));
    response.map_err(|error| fence_error(lease, error))
}

fn fence_error(lease: &Lease, error: QueryError) -> FenceError {
    let key = lease.key.clone();
    let (code, detail) = error.server_error().unzip();
    let detail = detail.flatten().unwrap_or_default();
    match code {
        Some("CO002") => FenceError::Refused {
            key,
            token: lease.token,
            higher: detail.parse().unwrap_or_default(),
        },
        Some("CO003") => FenceError::NoRow { key },
        Some("CO004") => FenceError::OtherStore {
            lease: lease.store.clone(),
            found: format!("the transaction is connected to `{detail}`"),
        },
        // The schema or its functions do not exist.
        Some("3F000" | "42883") => FenceError::OtherStore {
            lease: lease.store.clone(),
            found: "the transaction's database has no such schema".to_owned(),
        },
        Some("40001" | "40P01") => FenceError::Conflict {
            key,
            source: error.into_source(),
        },
        Some(code) if !code.starts_with("08") && !code.starts_with("57") => FenceError::Rejected {
            key,
            source: error.into_source(),
        },
        Some(_) | None => FenceError::Unavailable {
            key,
            source: error.into_source(),
        },
    }
}
