//! The SQLite backend, on the disk of the temporary folder. The raw side has the same journal, and
//! flushes as often.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use coordinator_core::async_trait;
use coordinator_node::{Node, Topic};
use rusqlite::Connection;
use tempfile::TempDir;

use crate::claimant::Claimant;
use crate::figure::{Figure, Target, Unit};
use crate::fleet::{Fleet, Queue, middle_and_worst};
use crate::flow::{BYTES, Flow, ROUND, awaited};
use crate::messages::{message, rate};
use crate::nodes::shut_down;
use crate::run::{Effort, Group};

const BATCH: usize = 1024;
const NO_TARGETS: (Target, Target) = (Target::Nothing, Target::Nothing);

pub(crate) const GROUPS: &[Group<Bench>] = &[
    ("lock/round", |bench| Box::pin(bench.lock())),
    ("leader/resigned", |bench| Box::pin(bench.resigned())),
    ("leader/killed", |bench| Box::pin(bench.killed())),
    ("bus", |bench| Box::pin(bench.bus())),
];

pub(crate) struct Bench {
    folder: TempDir,
    effort: Effort,
}

/// Waiters leave no trace in the file, so they get time to begin their wait.
struct BlindQueue;

#[async_trait]
impl Queue for BlindQueue {
    async fn waiting(&self) -> Result<usize> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        Ok(usize::MAX)
    }
}

impl Bench {
    pub(crate) fn new(effort: Effort) -> Result<Self> {
        Ok(Self {
            folder: TempDir::new()?,
            effort,
        })
    }

    fn url(&self, name: &str) -> String {
        format!("sqlite:{}", self.folder.path().join(name).display())
    }

    fn raw(&self, table: &str) -> Result<Connection> {
        let raw = Connection::open(self.folder.path().join("raw"))?;
        raw.execute_batch("PRAGMA journal_mode = PERSIST; PRAGMA synchronous = FULL")?;
        raw.execute_batch(table)?;
        Ok(raw)
    }

    async fn lock(&self) -> Result<Vec<Figure>> {
        let raw = self.raw("CREATE TABLE lease AS SELECT 0 AS token, 0 AS expires")?;
        let mut take = raw.prepare("UPDATE lease SET token = token + 1, expires = unixepoch() + 10 WHERE expires < unixepoch()")?;
        let mut release = raw.prepare("UPDATE lease SET expires = 0")?;
        let locks = coordinator_node::connect(&self.url("lock")).await?.locks;
        let mut ours = Claimant::new(locks.context("no locks")?, "k", 1);
        let mut rounds = Vec::new();
        for _ in 0..self.effort.rounds(1000) {
            let began = Instant::now();
            anyhow::ensure!(take.execute(())? + release.execute(())? == 2);
            let (raw, began) = (began.elapsed(), Instant::now());
            ours.round_trip().await?;
            rounds.push((raw.as_secs_f64(), began.elapsed().as_secs_f64()));
        }
        Ok(vec![Figure::paired(
            "a lock taken and released",
            Unit::Seconds,
            &rounds,
            Target::Nothing,
        )])
    }

    async fn resigned(&self) -> Result<Vec<Figure>> {
        let mut fleet = Fleet::start(
            BlindQueue,
            vec![self.url("resigned"); 3],
            Duration::from_secs(10),
        )
        .await?;
        let spans = fleet.resign(self.effort.rounds(50)).await?;
        Ok(middle_and_worst(
            "clean resign to the next leader",
            &spans,
            NO_TARGETS,
        ))
    }

    async fn killed(&self) -> Result<Vec<Figure>> {
        let mut fleet = Fleet::start(
            BlindQueue,
            vec![self.url("killed"); 3],
            Duration::from_millis(500),
        )
        .await?;
        let spans = fleet.kill(self.effort.rounds(30)).await?;
        Ok(middle_and_worst(
            "kill −9 of the leader to the next one, ttl 500 ms",
            &spans,
            NO_TARGETS,
        ))
    }

    async fn bus(&self) -> Result<Vec<Figure>> {
        let raw = self.raw("CREATE TABLE message (payload)")?;
        let node = || Node::builder("bench").url(self.url("bus")).start();
        let nodes = vec![node().await?, node().await?];
        let (bus, flow) = (
            nodes[0].bus(),
            Flow {
                under_way: BATCH,
                step: 256,
            },
        );
        let (mut single, mut many) = (Vec::new(), Vec::new());
        for _ in 0..self.effort.rounds(3) {
            single.push((
                inserts(&raw, 1)?,
                awaited(&bus, &Topic::named("one")).await?,
            ));
            many.push((
                inserts(&raw, BATCH)?,
                flow.concurrently(&bus, &nodes[1..]).await?,
            ));
        }
        shut_down(nodes).await?;
        let figure = |what, rounds| Figure::paired(what, Unit::PerSecond, rounds, Target::Nothing);
        Ok(vec![
            figure("messages, each awaited", &single),
            figure("messages, 1,024 under way, to one subscriber", &many),
        ])
    }
}

/// Rows per second, with `batch` rows in each transaction. Nobody reads them.
fn inserts(raw: &Connection, batch: usize) -> Result<f64> {
    let mut insert = raw.prepare("INSERT INTO message VALUES (?)")?;
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < ROUND {
        let transaction = raw.unchecked_transaction()?;
        for _ in 0..batch {
            count += insert.execute([message(count, BYTES)])? as u64;
        }
        transaction.commit()?;
    }
    Ok(rate(count, began.elapsed()))
}
