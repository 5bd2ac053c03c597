//! Lock throughput in a fleet of processes that take unrelated locks, as services do.
//!
//! Each worker is a process with its own connections, and so is each worker of the baseline.
//! Bystanders are members of the same group that only stand by in an election.

mod clients;

use std::env::{self, current_exe};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use coordinator_harness::process::now;
use futures_util::future::try_join_all;

pub(crate) use self::clients::run_as_client;
use crate::figure::{Figure, Target, Unit};
use crate::messages::rate;
use crate::peers::clients::ELECTION;
use crate::peers::contender::{Contender, Tool};
use crate::peers::{start_etcd, start_postgres, start_redis, without_quarantine};
use crate::programs;
use crate::run::{Effort, Group};

pub(crate) const GROUPS: &[Group<Effort>] = &[
    ("postgres", |effort| Box::pin(postgres(*effort))),
    ("redis", |effort| Box::pin(redis(*effort))),
    #[cfg(feature = "mysql")]
    ("mysql", |effort| Box::pin(mysql(*effort))),
    ("etcd", |effort| Box::pin(etcd(*effort))),
    ("application", |effort| Box::pin(application(*effort))),
];

const WORKERS: usize = 16;
const BYSTANDERS: usize = 60;
const APPLICATION_WORKERS: usize = 4;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_millis(600);

#[derive(Clone, Copy)]
enum Condition {
    Plain,
    Bystanders,
    SlowFlush,
}

/// The number of workers, the condition, and the target ratio on Postgres.
const ROWS: [(usize, Condition, f64); 5] = [
    (1, Condition::Plain, 0.6),
    (WORKERS, Condition::Plain, 0.45),
    (WORKERS, Condition::SlowFlush, 0.7),
    // These come last, because the bystanders stay once they have started.
    (1, Condition::Bystanders, 0.55),
    (WORKERS, Condition::Bystanders, 0.4),
];

/// A server, and how to compare locks on it.
struct Store {
    name: &'static str,
    url: String,
    baseline: Tool,
    flushes: bool,
    target: fn(f64) -> Target,
}

async fn postgres(effort: Effort) -> Result<Vec<Figure>> {
    let server = start_postgres().await?.context("Postgres is required")?;
    let store = Store {
        name: "Postgres",
        url: server.url(),
        baseline: client(clients::POSTGRES, &server.url())?,
        flushes: true,
        target: Target::RatioAtLeast,
    };
    store.measure(effort).await
}

async fn redis(effort: Effort) -> Result<Vec<Figure>> {
    let server = start_redis().await?.context("Redis is required")?;
    let store = Store {
        name: "Redis",
        url: without_quarantine(&server),
        baseline: client(clients::REDIS, &server.url())?,
        flushes: false,
        target: |_| Target::Nothing,
    };
    store.measure(effort).await
}

#[cfg(feature = "mysql")]
async fn mysql(effort: Effort) -> Result<Vec<Figure>> {
    // MariaDB otherwise writes its log synchronously, without a call that can be slowed down.
    let server = coordinator_servers::MySql::start(&["--innodb-flush-method=fsync"])?;
    let store = Store {
        name: "MySQL",
        url: format!("{}?trust_empty_store=true", server.url()),
        baseline: client(clients::MYSQL, &server.url())?,
        flushes: true,
        target: |_| Target::Nothing,
    };
    store.measure(effort).await
}

impl Store {
    async fn measure(&self, effort: Effort) -> Result<Vec<Figure>> {
        let (worker, bystander) = (client(clients::OURS, &self.url)?, client(ELECTION, &self.url)?);
        let (mut figures, mut bystanders) = (Vec::new(), Vec::new());
        for (count, condition, target) in ROWS {
            let mut slow_flush = None;
            let suffix = match condition {
                Condition::Plain => String::new(),
                Condition::Bystanders => {
                    if bystanders.is_empty() {
                        bystanders = bystander.contenders(clients::GROUP, BYSTANDERS).await?;
                        bystanders.iter_mut().try_for_each(Contender::request)?;
                    }
                    format!(", {BYSTANDERS} bystanders")
                }
                Condition::SlowFlush if self.flushes && SlowFlush::switch().is_some() => {
                    slow_flush = Some(SlowFlush::start()?);
                    ", each flush 3 ms slower".to_owned()
                }
                Condition::SlowFlush => continue,
            };
            let rounds = compare(effort, [&self.baseline, &worker], count).await?;
            drop(slow_flush);
            let noun = if count == 1 { "worker" } else { "workers" };
            let label = format!("{}, {count} {noun}{suffix}", self.name);
            figures.push(Figure::paired(&label, Unit::PerSecond, &rounds, (self.target)(target)));
        }
        Ok(figures)
    }
}

async fn etcd(effort: Effort) -> Result<Vec<Figure>> {
    let (Some(etcd), Some(postgres)) = (start_etcd().await?, start_postgres().await?) else {
        return Ok(Vec::new());
    };
    let peer = Tool::library("etcd", programs::peers()?, "etcd-lock", &etcd.url);
    let rounds =
        compare(effort, [&peer, &client(clients::OURS, &postgres.url())?], WORKERS).await?;
    let label = format!("Postgres, {WORKERS} workers; baseline: etcd's lock");
    Ok(vec![Figure::paired(&label, Unit::PerSecond, &rounds, Target::RatioAtLeast(1.0))])
}

/// Measures an application's own commits on Postgres while the workers take locks. The flush is
/// slow, so that the result shows waiting more than competition for the CPU.
async fn application(effort: Effort) -> Result<Vec<Figure>> {
    let (Some(server), Some(_)) = (start_postgres().await?, SlowFlush::switch()) else {
        return Ok(Vec::new());
    };
    let url = server.url();
    let (baseline, ours) = (client(clients::POSTGRES, &url)?, client(clients::OURS, &url)?);
    let (mut baseline, mut ours) = (start(&baseline, WORKERS).await?, start(&ours, WORKERS).await?);
    let (_slow_flush, mut figures) = (SlowFlush::start()?, Vec::new());
    for (name, what) in [(clients::INSERT, "inserts"), (clients::NOTIFY, "inserts with NOTIFY")] {
        let tool = client(name, &url)?;
        let (mut writers, mut rounds) = (start(&tool, APPLICATION_WORKERS).await?, Vec::new());
        for _ in 0..effort.rounds(ROUNDS) {
            rounds.push((
                tokio::try_join!(round(&mut writers), round(&mut baseline))?.0,
                tokio::try_join!(round(&mut writers), round(&mut ours))?.0,
            ));
        }
        let label = format!("an application's {what} beside {WORKERS} workers, slow flush");
        figures.push(Figure::paired(&label, Unit::PerSecond, &rounds, Target::Nothing));
    }
    Ok(figures)
}

fn client(name: &str, url: &str) -> Result<Tool> {
    Ok(Tool::library(name, current_exe()?, name, url))
}

/// Starts workers, each with a different lock name.
async fn start(tool: &Tool, count: usize) -> Result<Vec<Contender<'_>>> {
    let mut workers = Vec::new();
    for number in 0..count {
        workers.push(Contender::start(tool, &format!("worker-{number}")).await?);
    }
    Ok(workers)
}

/// Alternates between two tools, and returns their rates in each round.
async fn compare(effort: Effort, tools: [&Tool; 2], count: usize) -> Result<Vec<(f64, f64)>> {
    let (mut baseline, mut ours) = (start(tools[0], count).await?, start(tools[1], count).await?);
    let mut rounds = Vec::new();
    for _ in 0..effort.rounds(ROUNDS) {
        rounds.push((round(&mut baseline).await?, round(&mut ours).await?));
    }
    Ok(rounds)
}

/// Returns the workers' total cycles per second.
async fn round(workers: &mut [Contender<'_>]) -> Result<f64> {
    let end = now() + ROUND;
    let times = try_join_all(workers.iter_mut().map(|worker| worker.cycle(ROUND))).await?;
    let cycles = times.iter().flatten().filter(|at| **at < end).count();
    Ok(rate(cycles as u64, ROUND))
}

/// Slows down the servers' flushes until it is dropped. See `xtask/src/bench/slow_flush.c`.
struct SlowFlush(PathBuf);

impl SlowFlush {
    /// Returns the file that turns the delay on, which xtask only provides on Linux.
    fn switch() -> Option<PathBuf> {
        env::var_os("COORDINATOR_TEST_SLOW_FLUSH").map(PathBuf::from)
    }

    fn start() -> Result<Self> {
        let switch = Self::switch().context("cannot slow down the flush")?;
        fs::write(&switch, "")?;
        Ok(Self(switch))
    }
}

impl Drop for SlowFlush {
    fn drop(&mut self) {
        drop(fs::remove_file(&self.0));
    }
}
