//! SQLite benchmarks, run in a temporary directory. The baseline uses the same journal mode and
//! flushes just as often.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use coordinator_core::{Heartbeat, Instance, Join, Joined, async_trait};
use coordinator_node::{Node, Topic};
use rusqlite::Connection;
use tempfile::TempDir;

use crate::claimant::{Claimant, use_names};
use crate::figure::{Figure, Target, Unit, median_secs};
use crate::fleet::{Fleet, Queue, median_and_max};
use crate::flow::{BYTES, Flow, ROUND, awaited};
use crate::messages::{message, rate};
use crate::nodes::shut_down;
use crate::run::{Effort, Group};
use crate::{listing, schedules};

const BATCH: usize = 1024;
const NO_TARGETS: (Target, Target) = (Target::Nothing, Target::Nothing);

pub(crate) const GROUPS: &[Group<Bench>] = &[
    ("lock/round", |bench| Box::pin(bench.lock())),
    ("lock/names", |bench| Box::pin(bench.names())),
    ("lock/listing", |bench| Box::pin(listing::measure(bench.effort, |name| bench.url(name)))),
    ("writes", |bench| Box::pin(bench.writes())),
    ("leader/resigned", |bench| Box::pin(bench.resigned())),
    ("leader/killed", |bench| Box::pin(bench.killed())),
    ("bus", |bench| Box::pin(bench.bus())),
    ("schedules", |bench| Box::pin(schedules::idle(bench.effort, |name| bench.url(name)))),
];

pub(crate) struct Bench {
    folder: TempDir,
    effort: Effort,
}

/// Waiters aren't recorded in the database, so this just gives them time to start waiting.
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
        Ok(Self { folder: TempDir::new()?, effort })
    }

    fn url(&self, name: &str) -> String {
        format!("sqlite:{}", self.folder.path().join(name).display())
    }

    fn baseline(&self, table: &str) -> Result<Connection> {
        let baseline = Connection::open(self.folder.path().join("raw"))?;
        baseline.execute_batch("PRAGMA journal_mode = PERSIST; PRAGMA synchronous = FULL")?;
        baseline.execute_batch(table)?;
        Ok(baseline)
    }

    async fn lock(&self) -> Result<Vec<Figure>> {
        let baseline = self.baseline("CREATE TABLE lease AS SELECT 0 AS token, 0 AS expires")?;
        let mut take = baseline.prepare("UPDATE lease SET token = token + 1, expires = unixepoch() + 10 WHERE expires < unixepoch()")?;
        let mut release = baseline.prepare("UPDATE lease SET expires = 0")?;
        let locks = coordinator_node::connect(&self.url("lock")).await?.locks;
        let mut ours = Claimant::new(locks.context("the backend does not support locks")?, "k", 1);
        let mut rounds = Vec::new();
        for _ in 0..self.effort.rounds(1000) {
            let began = Instant::now();
            anyhow::ensure!(take.execute(())? + release.execute(())? == 2);
            let (baseline, began) = (began.elapsed(), Instant::now());
            ours.round_trip().await?;
            rounds.push((baseline.as_secs_f64(), began.elapsed().as_secs_f64()));
        }
        Ok(vec![Figure::paired(
            "uncontended lock acquire and release",
            Unit::Seconds,
            &rounds,
            Target::Nothing,
        )])
    }

    /// Measures locks whose name is new each time, and then a listing among the released names.
    async fn names(&self) -> Result<Vec<Figure>> {
        let locks = coordinator_node::connect(&self.url("names")).await?.locks;
        let locks = locks.context("the backend does not support locks")?;
        let claimant = |number| Claimant::numbered(&locks, number);
        let (names, mut durations) = (self.effort.rounds(20_000), Vec::new());
        let timed = self.effort.rounds(1000);
        for number in 0..timed {
            let began = Instant::now();
            claimant(number).round_trip().await?;
            durations.push(began.elapsed());
        }
        use_names(&locks, timed..names).await?;
        let mut holder = claimant(names);
        let claim = holder.claim();
        holder.acquire(&claim).await?;
        let began = Instant::now();
        let held = locks.holders(&"g/lock/".into()).await?;
        let listing = began.elapsed().as_secs_f64();
        anyhow::ensure!(held.len() == 1, "listed {} locks instead of 1", held.len());
        Ok(vec![
            Figure::alone(
                "lock acquire and release, new name each time",
                Unit::Seconds,
                median_secs(&durations),
                Target::Nothing,
            ),
            Figure::alone(
                format!("list 1 held lock among {names} released names"),
                Unit::Seconds,
                listing,
                Target::AtMost(0.1),
            ),
        ])
    }

    /// Measures disk writes per renewal and per heartbeat, and scales them to an hour at the
    /// default TTL. Only Linux reports a process's writes.
    async fn writes(&self) -> Result<Vec<Figure>> {
        const TTL: Duration = Duration::from_secs(10);
        const RENEWALS_PER_HOUR: f64 = 3600.0 / 10.0 * 3.0;
        if written_megabytes().is_err() {
            return Ok(Vec::new());
        }
        let backend = coordinator_node::connect(&self.url("writes")).await?;
        let (locks, members) =
            backend.locks.zip(backend.members).context("the backend is incomplete")?;
        let mut leader = Claimant::new(locks.clone(), "k", 1);
        let claim = leader.claim();
        let (token, before) = (leader.acquire(&claim).await?, written_megabytes()?);
        for _ in 0..30 {
            locks.renew(&claim, token).await?;
        }
        let per_renewal = (written_megabytes()? - before) / 30.0;

        let mut heartbeats = Vec::new();
        for number in 0..30 {
            let join = Join::new(
                "g".into(),
                format!("m{number}").as_str().into(),
                Instance::from_random(number),
                TTL,
            );
            let Joined::Member { incarnation, .. } = members.join(&join).await? else {
                anyhow::bail!("the name `{}` is taken", join.id);
            };
            heartbeats.push(Heartbeat::new(join.group, join.id, incarnation, 1, TTL));
        }
        let before = written_megabytes()?;
        for heartbeat in &heartbeats {
            members.heartbeat(heartbeat).await?;
        }
        let per_round = written_megabytes()? - before;
        let figure = |label, megabytes: f64, goal| {
            Figure::alone(label, Unit::Count, megabytes * RENEWALS_PER_HOUR, Target::AtMost(goal))
        };
        Ok(vec![
            figure("disk writes of an idle leader, MB per hour", per_renewal, 8.1),
            figure("disk writes of 30 idle members, MB per hour", per_round, 150.0),
        ])
    }

    async fn resigned(&self) -> Result<Vec<Figure>> {
        let mut fleet =
            Fleet::start(BlindQueue, vec![self.url("resigned"); 3], Duration::from_secs(10))
                .await?;
        let durations = fleet.resign(self.effort.rounds(50)).await?;
        Ok(median_and_max("handoff after resigning", &durations, NO_TARGETS))
    }

    async fn killed(&self) -> Result<Vec<Figure>> {
        let mut fleet =
            Fleet::start(BlindQueue, vec![self.url("killed"); 3], Duration::from_secs(10)).await?;
        let durations = fleet.kill(self.effort.rounds(30)).await?;
        Ok(median_and_max(
            "failover after kill -9, TTL 10 s",
            &durations,
            (Target::AtMost(0.1), Target::Nothing),
        ))
    }

    async fn bus(&self) -> Result<Vec<Figure>> {
        let baseline = self.baseline("CREATE TABLE message (payload)")?;
        let node = || Node::builder("bench").url(self.url("bus")).start();
        let nodes = vec![node().await?, node().await?];
        let (bus, flow) = (nodes[0].bus(), Flow { in_flight: BATCH, step: 256 });
        let (mut single, mut many) = (Vec::new(), Vec::new());
        for _ in 0..self.effort.rounds(3) {
            single.push((inserts(&baseline, 1)?, awaited(&bus, &Topic::named("one")).await?));
            many.push((inserts(&baseline, BATCH)?, flow.concurrently(&bus, &nodes[1..]).await?));
        }
        shut_down(nodes).await?;
        let figure =
            |label, rounds| Figure::paired(label, Unit::PerSecond, rounds, Target::Nothing);
        Ok(vec![
            figure("sequential publish", &single),
            figure("concurrent publish, 1,024 in flight, 1 subscriber", &many),
        ])
    }
}

fn written_megabytes() -> Result<f64> {
    let counters = std::fs::read_to_string("/proc/self/io")?;
    let bytes = counters.lines().find_map(|it| it.strip_prefix("write_bytes: "));
    Ok(bytes.context("no write counter")?.parse::<f64>()? / 1e6)
}

/// Returns rows inserted per second, with `batch` rows per transaction and no reader.
fn inserts(baseline: &Connection, batch: usize) -> Result<f64> {
    let mut insert = baseline.prepare("INSERT INTO message VALUES (?)")?;
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < ROUND {
        let transaction = baseline.unchecked_transaction()?;
        for _ in 0..batch {
            count += insert.execute([message(count, BYTES)])? as u64;
        }
        transaction.commit()?;
    }
    Ok(rate(count, began.elapsed()))
}
