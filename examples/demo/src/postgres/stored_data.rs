//! The tables that the fleet projects events into.

use std::collections::BTreeMap;

use coordinator_node::Backend;
use coordinator_node::core::StoreId;
use coordinator_postgres::{FenceError, PostgresBackend, SaveIn};
use sqlx::{PgPool, PgTransaction};

use crate::ledger::{Ledger, Totals};
use crate::observer::{LateWrite, WriteOutcome};
use crate::on_store::FakeGuard;
use crate::source::TimedEvent;
use crate::watch::Store;

/// There is deliberately no unique constraint on events, so that duplicates would be visible. The
/// database assigns `place`, so that batches that commit out of order would be visible too.
const TABLES: [&str; 2] = [
    "create table folded (shard integer not null, place bigserial, seq bigint not null)",
    "create table totals (shard integer, author text, commits bigint not null, files bigint not null, \
     insertions bigint not null, deletions bigint not null, primary key (shard, author))",
];

const INSERT_FOLDED: &str = "\
    insert into folded (shard, seq) \
    select $1, seq from unnest($2::bigint[]) with ordinality as t (seq, nth) order by nth";

const UPSERT_TOTALS: &str = "\
    insert into totals as t \
    select $1, author, count(*), sum(files)::bigint, sum(insertions)::bigint, sum(deletions)::bigint \
    from unnest($2::text[], $3::bigint[], $4::bigint[], $5::bigint[]) \
        as e (author, files, insertions, deletions) \
    group by author \
    on conflict (shard, author) do update set commits = t.commits + excluded.commits, \
        files = t.files + excluded.files, insertions = t.insertions + excluded.insertions, \
        deletions = t.deletions + excluded.deletions";

/// Creates the tables.
pub(super) async fn create(pool: &PgPool) -> sqlx::Result<()> {
    for table in TABLES {
        sqlx::query(table).execute(pool).await?;
    }
    Ok(())
}

/// Inserts a batch of a shard's events.
pub(super) async fn write_batch(
    tx: &mut PgTransaction<'_>,
    shard: usize,
    batch: &[TimedEvent],
) -> anyhow::Result<()> {
    let events = || batch.iter().map(|timed| &timed.event);
    let seqs = to_bigints(events().map(|event| event.seq))?;
    let shard = i32::try_from(shard)?;
    sqlx::query(INSERT_FOLDED).bind(shard).bind(seqs).execute(&mut **tx).await?;
    let authors: Vec<&str> = events().map(|event| event.author.as_str()).collect();
    sqlx::query(UPSERT_TOTALS)
        .bind(shard)
        .bind(authors)
        .bind(to_bigints(events().map(|event| event.files))?)
        .bind(to_bigints(events().map(|event| event.insertions))?)
        .bind(to_bigints(events().map(|event| event.deletions))?)
        .execute(&mut **tx)
        .await?;
    Ok(())
}

fn to_bigints(values: impl Iterator<Item = u64>) -> anyhow::Result<Vec<i64>> {
    Ok(values.map(i64::try_from).collect::<Result<_, _>>()?)
}

/// The observer's handle to the tables.
pub(crate) struct StoredData {
    backend: Backend,
    store: StoreId,
    pool: PgPool,
}

impl StoredData {
    pub(super) fn new(postgres: &PostgresBackend, pool: PgPool) -> Self {
        Self { backend: postgres.clone().into(), store: postgres.store(), pool }
    }

    /// Returns a shard's checkpoint position and fences out any further writes.
    async fn position(&self, shard: usize) -> anyhow::Result<usize> {
        let guard = FakeGuard::highest(shard, &self.store)?;
        let mut tx = self.pool.begin().await?;
        let position = match guard.load_in(&mut tx).await {
            // The shard has never had an owner.
            Err(FenceError::NoRow { .. }) => return Ok(0),
            position => position?.unwrap_or(0),
        };
        tx.commit().await?;
        Ok(position)
    }
}

impl Store for StoredData {
    fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Writes in a transaction, just as the shard's owner does, so a rejected save must also roll
    /// back the rows.
    async fn write_late(&self, late_write: &LateWrite) -> anyhow::Result<WriteOutcome> {
        let guard = FakeGuard::late(late_write, &self.store)?;
        let mut tx = self.pool.begin().await?;
        sqlx::query(INSERT_FOLDED)
            .bind(i32::try_from(late_write.shard)?)
            .bind(vec![0_i64])
            .execute(&mut *tx)
            .await?;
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

    /// Reads the position from the checkpoint and everything else from the rows. The two sources
    /// must agree.
    async fn ledgers(&self, shards: usize) -> anyhow::Result<Vec<Ledger>> {
        let mut ledgers = vec![Ledger::new(); shards];
        for (shard, ledger) in ledgers.iter_mut().enumerate() {
            ledger.folded = self.position(shard).await?;
        }
        let folded: Vec<(i32, i64)> =
            sqlx::query_as("select shard, seq from folded order by shard, place")
                .fetch_all(&self.pool)
                .await?;
        for (shard, seq) in folded {
            ledgers[usize::try_from(shard)?].extend_chain(u64::try_from(seq)?);
        }
        for (shard, authors) in self.totals().await? {
            ledgers[shard].authors = authors;
        }
        Ok(ledgers)
    }
}

type Authors = BTreeMap<String, Totals>;

impl StoredData {
    async fn totals(&self) -> anyhow::Result<BTreeMap<usize, Authors>> {
        let rows: Vec<(i32, String, i64, i64, i64, i64)> = sqlx::query_as(
            "select shard, author, commits, files, insertions, deletions from totals",
        )
        .fetch_all(&self.pool)
        .await?;
        let mut shards: BTreeMap<usize, Authors> = BTreeMap::new();
        for (shard, author, commits, files, insertions, deletions) in rows {
            let totals = Totals {
                commits: u64::try_from(commits)?,
                files: u64::try_from(files)?,
                insertions: u64::try_from(insertions)?,
                deletions: u64::try_from(deletions)?,
            };
            shards.entry(usize::try_from(shard)?).or_default().insert(author, totals);
        }
        Ok(shards)
    }
}
