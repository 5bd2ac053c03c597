//! Transactions of the application that commit only while a lease is the newest of its key (F1).

use std::fmt;
use std::future::Future;
use std::str::FromStr;

use coordinator_backend_kit::check_position;
use coordinator_core::{BoxError, FencingToken, Key, Lease, LeaseGuard, Lost, ShardGuard, StoreId};

use crate::names::Schema;
use crate::query::{PortableParam, QueryError};
use crate::transaction::{PgTx, query_one};

/// Why a transaction was not fenced. Do not commit it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held: stop the work.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease is of another store than the transaction: fence with a transaction of the database
    /// that holds the node's leases.
    #[error("the lease is of store `{lease}`, which this transaction's database is not: {found}")]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
        /// The transaction's database, as far as known.
        found: String,
    },
    /// Another holder has taken over: stop the work. The transaction has failed.
    #[error("token {token} of `{key}` is no longer the highest: {higher} is; stop, and roll back")]
    Refused {
        /// The key of the lease.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The token of the new holder, or of the one that is about to take over.
        higher: FencingToken,
    },
    /// The store has no record of the lease: the lease ended minutes ago and was cleaned up, or the
    /// store lost its data. The transaction has failed.
    #[error(
        "the store knows nothing of `{key}`: the lease ended long ago, or the store lost its data; stop, and roll back"
    )]
    NoRow {
        /// The key of the lease.
        key: Key,
    },
    /// A row has changed since the transaction's snapshot, or two transactions deadlocked: begin
    /// again. If another holder has taken over, the next attempt is refused.
    #[error(
        "the transaction's snapshot is older than a change of `{key}`: roll back, and begin again"
    )]
    Conflict {
        /// The key of the lease.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The store did not answer.
    #[error("the fence of `{key}` was not answered: roll back, and begin again")]
    Unavailable {
        /// The key of the lease.
        key: Key,
        /// The client library's error.
        source: BoxError,
    },
    /// The store refuses the statement, because a table or a privilege is missing. A retry does not
    /// help.
    #[error("the fence of `{key}` was rejected")]
    Rejected {
        /// The key of the lease.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The stored position cannot be parsed as the requested type.
    #[error("the position of `{key}` is not what was asked for: `{found}`")]
    Malformed {
        /// The key of the shard's lease.
        key: Key,
        /// The beginning of the stored text.
        found: String,
        /// The error of the parser.
        source: BoxError,
    },
}

/// Fences transactions. Implemented for every guard of a lease that a Postgres store has granted.
///
/// # Examples
/// With sqlx, which needs the feature `sqlx`. [`PgTx`] lists the other kinds of transaction.
/// ```
/// use coordinator_node::LockGuard;
/// use coordinator_node::postgres::Fence as _;
///
/// # #[cfg(feature = "sqlx")]
/// async fn pay(held: &LockGuard, pool: &sqlx::PgPool) -> anyhow::Result<()> {
///     let mut tx = pool.begin().await?;
///     sqlx::query("update accounts set due = 0 where id = 42").execute(&mut *tx).await?;
///     held.fence(&mut tx).await?; // refused if another holder has taken over
///     Ok(tx.commit().await?)
/// }
/// ```
pub trait Fence: LeaseGuard {
    /// `async fn fence(&self, tx: &mut impl PgTx) -> Result<(), FenceError>`
    ///
    /// From here on the transaction commits only if nobody else was granted the lease before. A
    /// take-over waits until the transaction ends, so call this late, after everything that takes
    /// long.
    ///
    /// # Errors
    /// See [`FenceError`]: roll the transaction back after each of them.
    ///
    /// # Cancel safety
    /// If dropped, the transaction may or may not be fenced: roll it back.
    fn fence(&self, tx: &mut impl PgTx) -> impl Future<Output = Result<(), FenceError>> + Send {
        let lease = self.lease().cloned();
        async move { call(tx, &lease?, "fence($3, $4)", None).await.map(drop) }
    }
}

impl<H: LeaseGuard + ?Sized> Fence for H {}

/// Saves a shard's position within a transaction: the work's writes, its position, and the proof
/// that the shard is still owned commit together or not at all.
///
/// Use either these or `load` and `save` for one shard: a `save` that was given up may still arrive
/// later.
///
/// # Examples
/// With tokio-postgres. [`PgTx`] lists the other kinds of transaction.
/// ```
/// use coordinator_node::OwnedShard;
/// use coordinator_node::postgres::SaveIn as _;
///
/// /// Bills each period once, even if the shard changes its owner.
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
    /// Claims the shard, fences the transaction, and reads the position. `None`: none was ever
    /// saved.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// If dropped, the transaction may or may not be fenced: roll it back.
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
    /// Claims the shard, fences the transaction, and stores the position: at most 64 KiB of text.
    ///
    /// # Errors
    /// See [`FenceError`].
    ///
    /// # Cancel safety
    /// If dropped, the position may or may not be stored in the transaction: roll it back.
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

/// The cluster, database and schema of a store with the id `postgres:cluster/database/schema`.
fn location(store: &StoreId) -> Option<(&str, &str, Schema)> {
    let (cluster, rest) = store.as_str().strip_prefix("postgres:")?.split_once('/')?;
    let (database, schema) = rest.rsplit_once('/')?;
    Some((cluster, database, Schema::new(schema).ok()?))
}

/// Checks that the transaction is of the lease's store, and then calls a function of its schema.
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
    let answer = row.and_then(|row| row.try_get(1));
    answer.map_err(|error| fence_error(lease, error))
}

/// Converts an error of the statement.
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
            found: format!("it is `{detail}`"),
        },
        // The schema or its functions do not exist.
        Some("3F000" | "42883") => FenceError::OtherStore {
            lease: lease.store.clone(),
            found: "it has no such schema".to_owned(),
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
