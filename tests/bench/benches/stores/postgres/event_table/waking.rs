//! What more shards cost, given that only those with new rows wake.

use anyhow::Context as _;
use coordinator_harness::Postgres;

use super::{
    BACKLOG, Bench, Consumer, MANY_SHARDS, Reader, SHARDS, catch_up, create_table, insert_slowly,
    last_id, median_age,
};
use crate::figure::{Figure, Target, Unit};

/// Leaves room in each page, so that an update needs no new index entry.
const TOTALS: &str = "CREATE TABLE totals (account int PRIMARY KEY, total bigint) WITH (fillfactor = 50); \
    INSERT INTO totals SELECT generate_series(0, 799), 0";
const WAL_POSITION: &str = "SELECT (pg_current_wal_insert_lsn() - '0/0')::float8";

pub(crate) async fn measure(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    create_table(bench, BACKLOG).await?;
    let mut rates = Vec::new();
    for _ in 0..bench.rounds(7) {
        let unhinted = catch_up(bench, Reader::Unhinted, SHARDS, 0).await?;
        rates.push((unhinted, catch_up(bench, Reader::Ours, SHARDS, 0).await?));
    }
    let delay = |reader, shards| median_age(bench, reader, shards, 500, 10);
    let unhinted = delay(Reader::Unhinted, SHARDS).await?;
    let few = delay(Reader::Ours, SHARDS).await?;
    let many = delay(Reader::Ours, MANY_SHARDS).await?;
    let mut figures = vec![
        Figure::paired(
            "backlog, 8 shards; baseline: every shard wakes",
            Unit::PerSecond,
            &rates,
            Target::RatioAtLeast(0.95),
        ),
        Figure::paired(
            "median delay, about 100 inserts/s, 8 shards; baseline: every shard wakes",
            Unit::Seconds,
            &[(unhinted, few)],
            Target::RatioAtMost(1.05),
        ),
        Figure::paired(
            "median delay, about 100 inserts/s, 64 shards; baseline: 8 shards",
            Unit::Seconds,
            &[(few, many)],
            Target::RatioAtMost(1.5),
        ),
    ];
    let one = wal_bytes(bench, 1).await?;
    for (shards, ratio) in [(SHARDS, 1.25), (MANY_SHARDS, 2.5)] {
        let label = format!("WAL bytes an event, 5 inserts/s, {shards} shards; baseline: 1 shard");
        let rounds = [(one, wal_bytes(bench, shards).await?)];
        figures.push(Figure::paired(&label, Unit::Count, &rounds, Target::RatioAtMost(ratio)));
    }
    Ok(figures)
}

/// Returns all the WAL that the server writes for each event, including its insert. The server
/// is new and has no autovacuum, because the cleanup after other benchmarks would count too.
async fn wal_bytes(bench: &Bench, shards: u16) -> anyhow::Result<f64> {
    const WARM_UP: usize = 5;
    const EVENTS: usize = 100;
    const PAUSE_MS: u64 = 200;
    let server = Postgres::start(&[("autovacuum", "off")]).await?.context("no Postgres")?;
    let bench = &Bench { server, effort: bench.effort };
    let admin = &create_table(bench, BACKLOG).await?;
    admin.batch_execute(TOTALS).await?;
    let position = async || anyhow::Ok(admin.query_one(WAL_POSITION, &[]).await?.get::<_, f64>(0));
    let start = last_id(admin).await?;
    let mut consumer = Consumer::start(bench, Reader::Projecting, shards, start).await?;
    // Every shard claims its first batch.
    insert_slowly(admin, WARM_UP, PAUSE_MS).await?;
    consumer.until_read(WARM_UP).await?;
    let before = position().await?;
    insert_slowly(admin, EVENTS, PAUSE_MS).await?;
    consumer.until_read(WARM_UP + EVENTS).await?;
    let bytes = position().await? - before;
    consumer.stop().await?;
    Ok(bytes / EVENTS as f64)
}
