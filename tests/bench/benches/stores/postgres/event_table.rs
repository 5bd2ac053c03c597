//! Consuming a table in batches. The baseline has the same shards and checkpoints, but reads
//! `id > position`, which can skip rows.

mod waking;

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinator_node::{Node, OwnedShard, ShardConfig, WorkResult};
use coordinator_postgres::{BatchConfig, EventTable, PostgresBackend, PostgresConfig, SaveIn as _};
use futures_util::future::try_join_all;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_postgres::{Client, NoTls, Row};

pub(super) use self::waking::measure as waking;
use super::Bench;
use super::baseline::{Session, session};
use super::host::slower;
use crate::figure::{Figure, Target, Unit, median};
use crate::messages::rate;
use crate::nodes::TIMEOUT;

const SHARDS: u16 = 8;
const MANY_SHARDS: u16 = 64;
/// The library's default batch size, and the one that the manual of 0.1.5 used.
const LIMIT: u32 = 100;
const RECIPE_LIMIT: u32 = 50;
const BACKLOG: u32 = 100_000;
const WRITERS: usize = 8;
/// How long the baseline sleeps when it finds no rows. Coordinator polls a busy table as often.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

const SELECT: &str = "SELECT id, extract(epoch FROM clock_timestamp() - at)::float8 FROM events";
const PROJECT: &str = "UPDATE totals SET total = total + 1 FROM events \
    WHERE events.id = ANY($1) AND totals.account = events.account";
const INSERT: &str = "INSERT INTO events (account) VALUES (floor(random() * 800))";
const WARM_UP: &str = "INSERT INTO events (account) SELECT generate_series(0, 7)";

#[derive(Clone, Copy)]
enum Reader {
    /// Has this batch size.
    Baseline(u32),
    Ours,
    /// Divides the rows by an expression, so that every shard wakes for every row.
    Unhinted,
    /// Also updates one row for each event.
    Projecting,
}

/// A node that reads the table, and records each event's age in seconds.
struct Consumer {
    node: Node,
    task: JoinHandle<anyhow::Result<()>>,
    ages: watch::Receiver<Vec<f64>>,
}

impl Consumer {
    /// Starts reading after the ID `start`, and returns once every shard is running.
    async fn start(bench: &Bench, reader: Reader, shards: u16, start: i64) -> anyhow::Result<Self> {
        let config = PostgresConfig::new(bench.url()).schema("event_table");
        let backend = PostgresBackend::connect(config).await?;
        let table = backend.event_table("events", "id");
        let group = format!("bench-{}", rand::random::<u64>());
        let node = Node::builder(group).backend(backend).start().await?;
        let (record, ages) = watch::channel(Vec::new());
        let ready = Arc::new(tokio::sync::Barrier::new(usize::from(shards) + 1));
        let worker =
            Worker { url: bench.url(), table, reader, start, ready: ready.clone(), record };
        let sharding = node.sharding(ShardConfig::new("events", shards));
        let task = tokio::spawn(async { Ok(sharding.run(move |shard| worker.run(shard)).await?) });
        timeout(TIMEOUT, ready.wait()).await?;
        Ok(Self { node, task, ages })
    }

    async fn until_read(&mut self, count: usize) -> anyhow::Result<Vec<f64>> {
        let ages = timeout(TIMEOUT, self.ages.wait_for(|ages| ages.len() >= count)).await??;
        Ok(ages.clone())
    }

    async fn stop(self) -> anyhow::Result<()> {
        self.node.shutdown().await?;
        self.task.await?
    }
}

#[derive(Clone)]
struct Worker {
    url: String,
    table: EventTable,
    reader: Reader,
    start: i64,
    ready: Arc<tokio::sync::Barrier>,
    record: watch::Sender<Vec<f64>>,
}

impl Worker {
    async fn run(self, shard: OwnedShard) -> WorkResult {
        let (mut client, connection) = tokio_postgres::connect(&self.url, NoTls).await?;
        tokio::spawn(connection);
        shard.save(self.start).await?;
        self.ready.wait().await;
        let config = match self.reader {
            Reader::Baseline(limit) => return self.read_by_hand(&shard, limit, &mut client).await,
            Reader::Ours | Reader::Projecting => BatchConfig::from("account"),
            Reader::Unhinted => BatchConfig::new().expression("account"),
        };
        self.read_batches(&shard, config.limit(LIMIT), &mut client).await
    }

    async fn read_batches(
        &self,
        shard: &OwnedShard,
        config: BatchConfig,
        client: &mut Client,
    ) -> WorkResult {
        let look_up = client.prepare(&format!("{SELECT} WHERE id = ANY($1)")).await?;
        let mut batches = shard.batches(&self.table, config)?;
        while let Some(batch) = batches.next().await? {
            let mut tx = client.transaction().await?;
            let claimed = batch.claim_in(&mut tx).await?;
            let rows = match claimed.ids() {
                [] => Vec::new(),
                ids => tx.query(&look_up, &[&ids]).await?,
            };
            if matches!(self.reader, Reader::Projecting) && !rows.is_empty() {
                tx.execute(PROJECT, &[&claimed.ids()]).await?;
            }
            claimed.save_in(&mut tx).await?;
            tx.commit().await?;
            self.record_ages(&rows);
        }
        Ok(())
    }

    async fn read_by_hand(
        &self,
        shard: &OwnedShard,
        limit: u32,
        client: &mut Client,
    ) -> WorkResult {
        let read = format!(
            "{SELECT} WHERE id > $1 AND account % {} = {} ORDER BY id LIMIT {limit}",
            shard.count(),
            shard.id(),
        );
        let read = client.prepare(&read).await?;
        let mut is_behind = true;
        let pause = async |is_behind: bool| {
            if !is_behind {
                sleep(POLL_INTERVAL).await;
            }
        };
        while shard.until_drain(pause(is_behind)).await.is_some() {
            let mut tx = client.transaction().await?;
            let position: i64 = shard.load_in(&mut tx).await?.unwrap_or(0);
            let rows = tx.query(&read, &[&position]).await?;
            is_behind = rows.len() == limit as usize;
            if let Some(last) = rows.last() {
                shard.save_in(&mut tx, last.get::<_, i64>(0)).await?;
            }
            tx.commit().await?;
            self.record_ages(&rows);
        }
        Ok(())
    }

    fn record_ages(&self, rows: &[Row]) {
        let ages = rows.iter().map(|row| row.get::<_, f64>(1));
        self.record.send_modify(|all| all.extend(ages));
    }
}

async fn create_table(bench: &Bench, rows: u32) -> anyhow::Result<Arc<Session>> {
    let admin = session(&bench.url()).await?;
    let create = format!(
        "DROP TABLE IF EXISTS events; \
         CREATE TABLE events (id bigserial PRIMARY KEY, account int, at timestamptz DEFAULT clock_timestamp()); \
         INSERT INTO events (account) SELECT n % 800 FROM generate_series(1, {rows}) n"
    );
    admin.batch_execute(&create).await?;
    admin.batch_execute("VACUUM ANALYZE events").await?;
    Ok(admin)
}

async fn last_id(admin: &Session) -> anyhow::Result<i64> {
    Ok(admin.query_one("SELECT max(id) FROM events", &[]).await?.get(0))
}

/// Returns the rate at which the last [`BACKLOG`] rows, which follow the ID `start`, are read.
async fn catch_up(bench: &Bench, reader: Reader, shards: u16, start: u32) -> anyhow::Result<f64> {
    let mut consumer = Consumer::start(bench, reader, shards, start.into()).await?;
    let began = Instant::now();
    consumer.until_read(BACKLOG as usize).await?;
    let rate = rate(BACKLOG.into(), began.elapsed());
    consumer.stop().await?;
    Ok(rate)
}

async fn insert_slowly(admin: &Session, events: usize, pause_ms: u64) -> anyhow::Result<()> {
    for _ in 0..events {
        let pause = rand::random_range(pause_ms * 8 / 10..=pause_ms * 12 / 10);
        sleep(Duration::from_millis(pause)).await;
        admin.batch_execute(INSERT).await?;
    }
    Ok(())
}

/// Returns the median time from an insert until its row is read.
async fn median_age(
    bench: &Bench,
    reader: Reader,
    shards: u16,
    events: usize,
    pause_ms: u64,
) -> anyhow::Result<f64> {
    let admin = session(&bench.url()).await?;
    let mut consumer = Consumer::start(bench, reader, shards, last_id(&admin).await?).await?;
    insert_slowly(&admin, events, pause_ms).await?;
    let ages = consumer.until_read(events).await?;
    consumer.stop().await?;
    Ok(median(ages))
}

/// Reads the last [`BACKLOG`] rows of a table that is ten times as large.
pub(super) async fn backlog(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    create_table(bench, 10 * BACKLOG).await?;
    let catch_up = |reader, shards| catch_up(bench, reader, shards, 9 * BACKLOG);
    let mut figures = Vec::new();
    for shards in [SHARDS, MANY_SHARDS] {
        let mut with_defaults = Vec::new();
        let mut with_same_limit = Vec::new();
        for _ in 0..bench.rounds(7) {
            let small = catch_up(Reader::Baseline(RECIPE_LIMIT), shards).await?;
            let ours = catch_up(Reader::Ours, shards).await?;
            with_defaults.push((small, ours));
            with_same_limit.push((catch_up(Reader::Baseline(LIMIT), shards).await?, ours));
        }
        for (limit, rounds) in [(RECIPE_LIMIT, with_defaults), (LIMIT, with_same_limit)] {
            let label =
                format!("backlog, {shards} shards; baseline: `id > position limit {limit}`");
            figures.push(Figure::paired(
                &label,
                Unit::PerSecond,
                &rounds,
                Target::RatioAtLeast(0.8),
            ));
        }
    }
    Ok(figures)
}

/// Measures the time from an insert until its row is read.
pub(super) async fn delay(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    create_table(bench, BACKLOG).await?;
    let mut figures = Vec::new();
    for (label, shards, events, pause_ms) in [
        ("about 100 inserts/s", SHARDS, 500, 10),
        ("an idle table", SHARDS, 15, 1_500),
        ("about 100 inserts/s, 64 shards", MANY_SHARDS, 500, 10),
    ] {
        let median_age = |reader| median_age(bench, reader, shards, events, pause_ms);
        let rounds =
            [(median_age(Reader::Baseline(LIMIT)).await?, median_age(Reader::Ours).await?)];
        let label = format!("median delay, {label}");
        figures.push(Figure::paired(&label, Unit::Seconds, &rounds, Target::AtMost(0.1)));
    }
    Ok(figures)
}

/// Compares the rate of eight writers, which insert continuously, beside each reader.
pub(super) async fn writers(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let admin = create_table(bench, BACKLOG).await?;
    let url = bench.url();
    let sessions = try_join_all((0..WRITERS).map(|_| session(&url))).await?;
    let mut ages = Vec::new();
    let mut write_beside = async |reader| {
        let mut consumer = Consumer::start(bench, reader, SHARDS, last_id(&admin).await?).await?;
        // Opening the connections and planning their statements isn't part of the steady state.
        admin.batch_execute(WARM_UP).await?;
        consumer.until_read(SHARDS.into()).await?;
        let began = Instant::now();
        let write = async |session: &Arc<Session>| {
            let mut count = 0;
            while began.elapsed() < Duration::from_millis(800) {
                session.batch_execute(INSERT).await?;
                count += 1;
            }
            anyhow::Ok(count)
        };
        let counts = try_join_all(sessions.iter().map(write)).await?;
        let rate = rate(counts.iter().sum(), began.elapsed());
        if let Reader::Ours = reader {
            ages.extend_from_slice(&consumer.ages.borrow());
        }
        consumer.stop().await?;
        anyhow::Ok(rate)
    };
    let mut rounds = Vec::new();
    for _ in 0..bench.rounds(60) {
        rounds.push((
            write_beside(Reader::Baseline(LIMIT)).await?,
            write_beside(Reader::Ours).await?,
        ));
    }
    let (mean, min, max) = slower(rounds.into_iter());
    let label = format!(
        "slowdown of the writers, relative to `id > position`; 95% CI: {min:.1}% to {max:.1}%"
    );
    Ok(vec![
        Figure::alone(label, Unit::Percent, mean, Target::AtMost(2.0)).judged_by(max),
        Figure::alone(
            "median delay, 8 continuous writers",
            Unit::Seconds,
            median(ages),
            Target::AtMost(0.1),
        ),
    ])
}
