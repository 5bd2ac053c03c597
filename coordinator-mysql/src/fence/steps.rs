//! The statements that fence a transaction (F1).
//!
//! A locking read sees the latest committed row at every isolation level. A lease's takeover only
//! starts after the old guard has expired, so new transactions can't starve it. A shard can be
//! claimed while its owner is running, so a blocked claim announces its token (F2).

use std::cmp::Ordering;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::{StoreError, check_position};
use coordinator_core::rules::{CheckpointRecord, Codec as _};
use coordinator_core::{ErrorKind, FencingToken, Lease, Load, Lost, Position};

use super::driver::Connection;
use super::error::FenceError;
use crate::address::{Address, parse_store_id};
use crate::error::{Class, StoreResult};
use crate::records::{decode, insert_empty};
use crate::statement::Statement;

/// Fences the transaction, or aborts it (F4). Returns a shard's previous position.
pub(super) fn fence<'f>(
    mut connection: Connection<'f>,
    lease: Result<&'f Lease, Lost>,
    save: Option<Position>,
) -> Precompiled<'f, Result<Option<Position>, FenceError>> {
    Precompiled::new(async move {
        let fenced = async {
            let lease = lease?;
            let (store, prefix) = parse_store_id(&lease.store).ok_or_else(|| other_store(lease))?;
            let mut fencing = Fencing { connection: &mut connection, lease, prefix };
            fencing.require_transaction().await?;
            fencing.require_primary(store).await?;
            match Address::of_shard_key(&lease.key) {
                Some(shard) => {
                    fencing.claim_shard(&shard.assignment, &shard.checkpoint, save).await
                }
                None if save.is_some() => Err(fencing.no_row()),
                None => fencing.lock_fence().await.map(|()| None),
            }
        }
        .await;
        if fenced.is_err() {
            // If this fails, the connection is broken and can't commit either.
            drop(connection.control("ROLLBACK; START TRANSACTION READ ONLY").await);
        }
        fenced
    })
}

struct Fencing<'a, 'c> {
    connection: &'a mut Connection<'c>,
    lease: &'a Lease,
    prefix: String,
}

impl Fencing<'_, '_> {
    /// A deadlock or DDL returns the session to autocommit mode, where savepoints and locks vanish.
    async fn require_transaction(&mut self) -> Result<(), FenceError> {
        let sql = "SAVEPOINT coordinator_fence; RELEASE SAVEPOINT coordinator_fence";
        self.connection.control(sql).await.map_err(|error| self.failed(error))
    }

    /// Checks that this server is the store's primary. Any other server's fences may be stale.
    async fn require_primary(&mut self, store: u64) -> Result<(), FenceError> {
        // A plain read would fix the snapshot before the previous owner's last commit.
        let select = select("{writable}", "{p}_alias WHERE store = ? LOCK IN SHARE MODE");
        let writable =
            self.read(select.number(store)).await?.ok_or_else(|| other_store(self.lease))?;
        if writable != "1" {
            let reason = "the server is read-only; connect to the primary";
            return Err(self.failed(StoreError::unavailable(reason)));
        }
        Ok(())
    }

    async fn lock_fence(&mut self) -> Result<(), FenceError> {
        let select = select("number", "{p}_counter WHERE id = ? LOCK IN SHARE MODE")
            .bytes(Address::lease(&self.lease.key).id);
        let text = self.read(select).await?.ok_or_else(|| self.no_row())?;
        let stored_token = parse_token(&text).map_err(|error| self.failed(error))?;
        match stored_token.cmp(&self.lease.token) {
            Ordering::Equal => Ok(()),
            Ordering::Greater => Err(self.refused(stored_token)),
            Ordering::Less => Err(self.no_row()),
        }
    }

    /// Locks the checkpoint and raises its fence (C1). The lock is exclusive, because upgrading a
    /// shared lock for a later save could deadlock.
    async fn claim_shard(
        &mut self,
        assignment: &Address,
        checkpoint: &Address,
        save: Option<Position>,
    ) -> Result<Option<Position>, FenceError> {
        self.write(insert_empty(checkpoint, 1)).await?;
        let columns = "CONCAT(announced, ':', COALESCE(HEX(body), ''))";
        let statement = select(columns, "{p}_record WHERE id = ? FOR UPDATE").bytes(checkpoint.id);
        let record = self.read(statement).await?.ok_or_else(|| self.no_row())?;
        let (announced, old) = parse_checkpoint(&record, self.lease.key.as_str())
            .map_err(|error| self.failed(error))?;
        if announced > self.lease.token {
            return Err(self.refused(announced));
        }
        if old.stored().is_none() {
            // Without an assignment, the store was wiped and the caller may be a former owner.
            let select = select("1", "{p}_counter WHERE id = ? LOCK IN SHARE MODE");
            self.read(select.bytes(assignment.id)).await?.ok_or_else(|| self.no_row())?;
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
            let sql = "UPDATE {p}_record SET revision = revision + 1, body = ? WHERE id = ?";
            self.write(Statement::new(sql).bytes(new.to_bytes()).bytes(checkpoint.id)).await?;
        }
        Ok(previous)
    }

    async fn read(&mut self, statement: Statement) -> Result<Option<String>, FenceError> {
        self.connection.read(&statement, &self.prefix).await.map_err(|error| self.failed(error))
    }

    async fn write(&mut self, statement: Statement) -> Result<(), FenceError> {
        self.connection.write(&statement, &self.prefix).await.map_err(|error| self.failed(error))
    }

    fn failed(&self, error: StoreError) -> FenceError {
        let key = self.lease.key.clone();
        let class = Class::of(&error);
        let kind = error.kind();
        let source = error.into_cause();
        match class {
            Some(Class::Conflict) => FenceError::Conflict { key, source },
            Some(Class::MissingTable | Class::MissingDatabase) => other_store(self.lease),
            Some(_) | None if kind == ErrorKind::Rejected => FenceError::Rejected { key, source },
            Some(_) | None => FenceError::Unavailable { key, source },
        }
    }

    fn refused(&self, higher: FencingToken) -> FenceError {
        FenceError::Refused { key: self.lease.key.clone(), token: self.lease.token, higher }
    }

    fn no_row(&self) -> FenceError {
        FenceError::NoRow { key: self.lease.key.clone() }
    }
}

fn other_store(lease: &Lease) -> FenceError {
    FenceError::OtherStore { lease: lease.store.clone() }
}

/// Builds a query that returns `value` as a string, which every driver can decode.
fn select(value: &str, from: &str) -> Statement {
    Statement::new(format!("SELECT CAST({value} AS CHAR) AS value FROM {from}"))
}

fn parse_token(text: &str) -> StoreResult<FencingToken> {
    let number = text.parse().map_err(|_| unexpected(text))?;
    Ok(FencingToken::new(number))
}

/// Parses a checkpoint's announced token and hexadecimal body.
fn parse_checkpoint(text: &str, name: &str) -> StoreResult<(FencingToken, CheckpointRecord)> {
    let (announced, hex) = text.split_once(':').ok_or_else(|| unexpected(text))?;
    let body = (0..hex.len())
        .step_by(2)
        .map(|index| u8::from_str_radix(hex.get(index..index + 2)?, 16).ok())
        .collect::<Option<Vec<u8>>>()
        .ok_or_else(|| unexpected(text))?;
    Ok((parse_token(announced)?, decode(&body, name)?))
}

fn unexpected(text: &str) -> StoreError {
    StoreError::rejected(StoreError::unreadable(text))
}
