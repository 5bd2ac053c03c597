//! The table that the fleet copies events into.

use anyhow::Context;
use coordinator_node::Backend;
use coordinator_node::core::StoreId;
use coordinator_node::mysql::{FenceError, MySqlBackend, SaveIn};
use sqlx::mysql::MySqlPoolOptions;
use sqlx::{AssertSqlSafe, MySqlPool, MySqlTransaction, QueryBuilder};

use crate::input::Event;
use crate::ledger::Ledger;
use crate::observer::{LateWrite, WriteOutcome};
use crate::on_store::FakeGuard;
use crate::watch::Store;

const CONNECTIONS: u32 = 2;
const COLUMNS: &str = "shard, seq, author, files, insertions, deletions";

/// A table with one row per processed event. Its name is generated, so it is safe to interpolate.
#[derive(Clone)]
pub(super) struct Commits {
    pub(super) pool: MySqlPool,
    table: String,
}

impl Commits {
    pub(super) fn new(url: &str, prefix: &str) -> anyhow::Result<Self> {
        let pool = MySqlPoolOptions::new()
            .max_connections(CONNECTIONS)
            .connect_lazy(url)
            .context("invalid MySQL URL")?;
        Ok(Self { pool, table: format!("{prefix}_commits") })
    }

    /// There is deliberately no unique constraint on events, so that duplicates would be visible.
    pub(super) async fn create(&self) -> sqlx::Result<()> {
        let create = format!(
            "create table {} (id serial primary key, shard smallint unsigned, seq bigint unsigned, \
             author text, files bigint unsigned, insertions bigint unsigned, \
             deletions bigint unsigned) engine = InnoDB, charset = utf8mb4",
            self.table
        );
        sqlx::query(AssertSqlSafe(create)).execute(&self.pool).await?;
        Ok(())
    }

    pub(super) async fn insert(
        &self,
        tx: &mut MySqlTransaction<'_>,
        shard: usize,
        events: Vec<&Event>,
    ) -> anyhow::Result<()> {
        let shard = u16::try_from(shard)?;
        let mut insert = QueryBuilder::new(format!("insert into {} ({COLUMNS}) ", self.table));
        insert.push_values(events, |mut row, event| {
            row.push_bind(shard)
                .push_bind(event.seq)
                .push_bind(&event.author)
                .push_bind(event.files)
                .push_bind(event.insertions)
                .push_bind(event.deletions);
        });
        insert.build().execute(&mut **tx).await?;
        Ok(())
    }
}

/// The observer's handle to the table.
pub(crate) struct StoredData {
    backend: Backend,
    store: StoreId,
    commits: Commits,
}

impl StoredData {
    pub(super) fn new(mysql: &MySqlBackend, commits: Commits) -> Self {
        Self { backend: mysql.clone().into(), store: mysql.store(), commits }
    }

    /// Reads the position from the checkpoint and everything else from the rows. The two sources
    /// must agree.
    async fn ledger(&self, shard: usize) -> anyhow::Result<Ledger> {
        let Commits { pool, table } = &self.commits;
        let mut tx = pool.begin().await?;
        let position = FakeGuard::highest(shard, &self.store)?.load_in(&mut tx).await?;
        tx.commit().await?;
        let select = format!("select {COLUMNS} from {table} where shard = {shard} order by id");
        let rows: Vec<(u16, _, _, _, _, _)> =
            sqlx::query_as(AssertSqlSafe(select)).fetch_all(pool).await?;
        let mut ledger = Ledger::new();
        for (_, seq, author, files, insertions, deletions) in rows {
            ledger.fold(&Event { seq, author, files, insertions, deletions });
        }
        ledger.folded = position.unwrap_or(0);
        Ok(ledger)
    }
}

impl Store for StoredData {
    fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Writes in a transaction, just as the shard's owner does, so a rejected save must also roll
    /// back the row.
    async fn write_late(&self, late_write: &LateWrite) -> anyhow::Result<WriteOutcome> {
        let guard = FakeGuard::late(late_write, &self.store)?;
        let event = Event {
            seq: 0,
            author: late_write.member.clone(),
            files: 0,
            insertions: 0,
            deletions: 0,
        };
        let mut tx = self.commits.pool.begin().await?;
        self.commits.insert(&mut tx, late_write.shard, vec![&event]).await?;
        match guard.save_in(&mut tx, 0).await {
            Ok(()) => {
                tx.commit().await?;
                Ok(WriteOutcome::Accepted)
            }
            Err(FenceError::Refused { higher, .. }) if higher > late_write.token => {
                Ok(WriteOutcome::Rejected)
            }
            Err(error) => Err(error.into()),
        }
    }

    async fn ledgers(&self, shards: usize) -> anyhow::Result<Vec<Ledger>> {
        let mut ledgers = Vec::with_capacity(shards);
        for shard in 0..shards {
            ledgers.push(self.ledger(shard).await?);
        }
        Ok(ledgers)
    }
}
