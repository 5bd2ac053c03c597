//! A schema and a plain client, for tests that modify data while a backend is running.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, FencingToken, Instance, Key, LockBackend, LockError,
    MemberId,
};
use coordinator_harness::{Schema, fresh_schema};
use coordinator_integration::postgres::{client, with_tables_locked};
use coordinator_postgres::{PostgresBackend, PostgresConfig, migration_sql};
use tokio_postgres::Client;
use tokio_postgres::types::FromSql;
use xxhash_rust::xxh3::xxh3_128;

use crate::postgres::waits::LONG_TTL;

pub(crate) type Locks = Arc<dyn LockBackend>;

pub(crate) struct Store {
    pub(crate) client: Client,
    pub(crate) schema: Schema,
}

impl Store {
    /// Reserves a schema name on the shared server, without creating the schema.
    pub(crate) async fn shared() -> Option<Self> {
        Some(Self::of(fresh_schema()?).await)
    }

    pub(crate) async fn of(schema: Schema) -> Self {
        let client = client(schema.url()).await;
        Self { client, schema }
    }

    pub(crate) fn config(&self) -> PostgresConfig {
        PostgresConfig::new(self.schema.url()).schema(self.schema.name())
    }

    /// Connects a new lock backend, which simulates a separate process.
    pub(crate) async fn locks(&self) -> Locks {
        locks(self.config()).await
    }

    /// Creates or upgrades the schema without starting a backend.
    pub(crate) async fn install(&self) {
        self.run(&migration_sql(&self.config()).expect("a valid configuration")).await;
    }

    /// Replaces `{schema}` with the schema's name.
    pub(crate) fn sql(&self, statements: &str) -> String {
        statements.replace("{schema}", self.schema.name())
    }

    pub(crate) async fn run(&self, statements: &str) {
        let done = self.client.batch_execute(&self.sql(statements)).await;
        done.expect("valid statements");
    }

    /// Like `run`, for statements that could deadlock with a running backend.
    pub(crate) async fn run_exclusively(&self, statements: &str) {
        self.run(&with_tables_locked(self.schema.name(), statements)).await;
    }

    /// Runs a query that returns a single value.
    pub(crate) async fn scalar<T: for<'a> FromSql<'a>>(&self, query: &str) -> T {
        let row = self.client.query_one(&self.sql(query), &[]).await;
        row.expect("one row").get(0)
    }
}

pub(crate) async fn backend(config: PostgresConfig) -> Backend {
    let connected = PostgresBackend::connect(config).await;
    connected.expect("cannot connect").into()
}

pub(crate) async fn locks(config: PostgresConfig) -> Locks {
    backend(config).await.locks.expect("locks")
}

/// Returns a claim whose instance is derived from `owner`.
pub(crate) fn claim(key: &str, owner: &str) -> Claim {
    let instance = Instance::from_bytes(xxh3_128(owner.as_bytes()).to_be_bytes());
    let (key, owner) = (Key::from(key), MemberId::from(owner));
    Claim::new(key, owner, instance, ClaimId::new(1), LONG_TTL)
}

pub(crate) async fn granted(locks: &Locks, claim: &Claim) -> FencingToken {
    match locks.acquire(claim).await {
        Ok(Acquisition::Granted(token)) => token,
        other => panic!("expected a grant of `{}`, got {other:?}", claim.key),
    }
}

/// Asserts that the store is in quarantine, and returns the time remaining.
pub(crate) async fn quarantine(locks: &Locks) -> Duration {
    match locks.acquire(&claim("unused", "newcomer")).await {
        Err(LockError::Quarantined { ends_within, .. }) => ends_within,
        other => panic!("expected a quarantine, got {other:?}"),
    }
}
