//! Fenced transactions, which can commit only while their lease has the key's highest token (F1).
//!
//! A locking read sees the latest committed row at every isolation level. A lease's takeover only
//! starts after the old guard has expired, so new transactions can't starve it. A shard can be
//! claimed while its owner is running, so a blocked claim announces its token (F2).

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::{StoreError, check_position};
use coordinator_core::rules::{CheckpointRecord, Codec as _};
use coordinator_core::{
    BoxError, ErrorKind, FencingToken, Key, Lease, LeaseGuard, Load, Lost, Position, ShardGuard,
    StoreId,
};
use sqlx::{Executor as _, MySqlConnection, MySqlTransaction};

use crate::address::{Address, parse_store_id};
use crate::error::{Class, classify};
use crate::records::{decode, insert_empty};
use crate::statement::{Row, Statement};

/// The error returned when a transaction can't be fenced. You should roll back the transaction.
///
/// MySQL doesn't abort a transaction after an error, so a failed fence discards the transaction's
/// writes and savepoints itself, and makes any further writes fail.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FenceError {
    /// The lease is no longer held. Stop the work it protects.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// The lease was granted by a different store.
    #[error(
        "the lease belongs to store `{lease}`; run the transaction on the server that granted it"
    )]
    OtherStore {
        /// The store that granted the lease.
        lease: StoreId,
    },
    /// Another holder has taken over. Stop the work that the lease protects.
    #[error("token {token} for `{key}` was superseded by {higher}; roll back and stop the work")]
    Refused {
        /// The lease key.
        key: Key,
        /// The lease's token.
        token: FencingToken,
        /// The new holder's token.
        higher: FencingToken,
    },
    /// The lease ended minutes ago and was cleaned up, or the store lost data.
    #[error(
        "the store has no record of `{key}` because the lease ended long ago or data was \
         lost; roll back and stop the work"
    )]
    NoRow {
        /// The lease key.
        key: Key,
    },
    /// The transaction hit a deadlock, a lock timeout or a stale snapshot, and should be retried.
    #[error("fence for `{key}` conflicted with another transaction (roll back and retry)")]
    Conflict {
        /// The lease key.
        key: Key,
        /// The server's error.
        source: BoxError,
    },
    /// The connection failed, the statement was interrupted, or the server is read-only.
    #[error("cannot check the fence for `{key}` (roll back and retry)")]
    Unavailable {
        /// The lease key.
        key: Key,
        /// The reason.
        source: BoxError,
    },
    /// Retrying won't help, for example because of a missing privilege or an oversized position.
    #[error("fence for `{key}` was rejected")]
    Rejected {
        /// The lease key.
        key: Key,
        /// The reason.
        source: BoxError,
    },
    /// The stored position cannot be parsed as the requested type. The transaction is still fenced.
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
/// This works at every isolation level, with any guard whose lease was granted by the same server.
/// Your tables must use InnoDB. Transactions fenced by one lock or election can run concurrently,
/// but those fenced by one shard wait for each other.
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
    /// # Cancel safety
    /// If you drop the future, roll back the transaction, which may not have been fenced.
    fn fence(
        &self,
        tx: &mut MySqlTransaction<'_>,
    ) -> impl Future<Output = Result<(), FenceError>> + Send {
        let connection: &mut MySqlConnection = tx;
        async move { fence(connection, self.lease(), None).await.map(drop) }
    }
}

impl<H: LeaseGuard + ?Sized> Fence for H {}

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
            let saved = fence(connection, lease.clone(), None).await?;
            let key = &lease?.key;
            let parsed = saved.map(|text| {
                text.as_str()
                    .parse::<P>()
                    .map_err(|error| FenceError::Malformed {
                        key: key.clone(),
                        found: text.as_str().chars().take(120).collect(),
                        source: error.into(),
                    })
            });
            parsed.transpose()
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
            fence(connection, self.lease(), Some(position))
                .await
                .map(drop)
        }
    }
}

impl<H: ShardGuard + ?Sized> SaveIn for H {}

/// Fences the transaction, or aborts it (F4). Returns a shard's previous position.
fn fence<'f>(
    connection: &'f mut MySqlConnection,
    lease: Result<&'f Lease, Lost>,
    save: Option<Position>,
) -> Precompiled<'f, Result<Option<Position>, FenceError>> {
    Precompiled::new(async move {
        let fenced = async {
            let lease = lease?;
            let (store, prefix) = parse_store_id(&lease.store).ok_or_else(|| other_store(lease))?;
            let mut fencing = Fencing {
                connection,
                lease,
                prefix,
            };
            fencing.require_transaction().await?;
            fencing.require_primary(store).await?;
            match Address::of_shard_key(&lease.key) {
                Some((assignment, address)) => {
                    fencing.claim_shard(&assignment, &address, save).await
                }
                None if save.is_some() => Err(fencing.no_row()),
                None => fencing.lock_fence().await.map(|()| None),
            }
        };
        let fenced = fenced.await;
        if fenced.is_err() {
            // If this fails, the connection is broken and can't commit either.
            drop(
                connection
                    .execute("ROLLBACK; START TRANSACTION READ ONLY")
                    .await,
            );
        }
        fenced
    })
}

struct Fencing<'a> {
    connection: &'a mut MySqlConnection,
    lease: &'a Lease,
    prefix: String,
}

impl Fencing<'_> {
    /// A deadlock or DDL returns the session to autocommit mode, where savepoints and locks vanish.
    async fn require_transaction(&mut self) -> Result<(), FenceError> {
        let sql = "SAVEPOINT coordinator_fence; RELEASE SAVEPOINT coordinator_fence";
        let done = self.connection.execute(sql).await;
        done.map(drop)
            .map_err(|error| self.failed(classify(&error, ErrorKind::Unavailable)))
    }

    /// Checks that this server is the store's primary. Any other server's fences may be stale.
    async fn require_primary(&mut self, store: u64) -> Result<(), FenceError> {
        // A plain read would fix the snapshot before the previous owner's last commit.
        let sql = "SELECT {writable} FROM {p}_alias WHERE store = ? LOCK IN SHARE MODE";
        let row = self.run(Statement::new(sql).number(store)).await?;
        let row = row.ok_or_else(|| other_store(self.lease))?;
        if row.number(0).map_err(|error| self.failed(error))? == 0 {
            let reason = "the server is read-only; connect to the primary";
            return Err(self.failed(StoreError::unavailable(reason)));
        }
        Ok(())
    }

    async fn lock_fence(&mut self) -> Result<(), FenceError> {
        let select =
            Statement::new("SELECT number FROM {p}_counter WHERE id = ? LOCK IN SHARE MODE");
        let row = self
            .run(select.bytes(Address::lease(&self.lease.key).id))
            .await?
            .ok_or_else(|| self.no_row())?;
        let found = FencingToken::new(row.number(0).map_err(|error| self.failed(error))?);
        match found.cmp(&self.lease.token) {
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(self.refused(found)),
            Ordering::Less => Err(self.no_row()),
        }
    }

    /// Locks the checkpoint and raises its fence (C1). The lock is exclusive, because upgrading a
    /// shared lock for a later save could deadlock.
    async fn claim_shard(
        &mut self,
        assignment: &Address,
        address: &Address,
        save: Option<Position>,
    ) -> Result<Option<Position>, FenceError> {
        self.run(insert_empty(address, 1)).await?;
        let select =
            Statement::new("SELECT body, announced FROM {p}_record WHERE id = ? FOR UPDATE");
        let row = self
            .run(select.bytes(address.id))
            .await?
            .ok_or_else(|| self.no_row())?;
        let announced = FencingToken::new(row.number(1).map_err(|error| self.failed(error))?);
        if announced > self.lease.token {
            return Err(self.refused(announced));
        }
        let old = row
            .bytes(0)
            .and_then(|bytes| decode(bytes, self.lease.key.as_str()));
        let old: CheckpointRecord = old.map_err(|error| self.failed(error))?;
        if old.stored().is_none() {
            // Without an assignment, the store was wiped and the caller may be a former owner.
            let select =
                Statement::new("SELECT 1 FROM {p}_counter WHERE id = ? LOCK IN SHARE MODE");
            self.run(select.bytes(assignment.id))
                .await?
                .ok_or_else(|| self.no_row())?;
        }
        let mut new = old.clone();
        let previous = match new.load(self.lease.token) {
            Load::Loaded(position) => position,
            Load::Fenced { by } => return Err(self.refused(by)),
        };
        if let Some(position) = save {
            check_position(position.as_str())
                .map_err(|error| self.failed(StoreError::rejected(error)))?;
            new.set_position(position);
        }
        if new != old {
            let update = Statement::new(
                "UPDATE {p}_record SET revision = revision + 1, body = ? WHERE id = ?",
            );
            self.run(update.bytes(new.to_bytes()).bytes(address.id))
                .await?;
        }
        Ok(previous)
    }

    async fn run(&mut self, statement: Statement) -> Result<Option<Row>, FenceError> {
        match self
            .connection
            .fetch_all(statement.query(&self.prefix))
            .await
        {
            Ok(mut rows) => Ok(rows.pop().map(Row)),
            Err(error) => Err(self.failed(classify(&error, ErrorKind::Unavailable))),
        }
    }

    fn failed(&self, error: StoreError) -> FenceError {
        let (key, class, kind) = (self.lease.key.clone(), Class::of(&error), error.kind());
        let source = error.into_cause();
        match class {
            Some(Class::Conflict) => FenceError::Conflict { key, source },
            Some(Class::MissingTable | Class::MissingDatabase) => other_store(self.lease),
            Some(_) | None if kind == ErrorKind::Rejected => FenceError::Rejected { key, source },
            Some(_) | None => FenceError::Unavailable { key, source },
        }
    }

    fn refused(&self, higher: FencingToken) -> FenceError {
        FenceError::Refused {
            key: self.lease.key.clone(),
            token: self.lease.token,
            higher,
        }
    }

    fn no_row(&self) -> FenceError {
        FenceError::NoRow {
            key: self.lease.key.clone(),
        }
    }
}

fn other_store(lease: &Lease) -> FenceError {
    FenceError::OtherStore {
        lease: lease.store.clone(),
    }
}
