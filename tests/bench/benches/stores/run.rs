//! Selects and runs benchmark groups, and prints the results.

use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use tokio::runtime::Runtime;
use tokio::time::timeout;

use crate::figure::{Figure, table};
use crate::{lock_fleet, peers, postgres, redis, sqlite};

/// The time limit per group, which turns a hang into a failure.
const LIMIT: Duration = Duration::from_mins(4);
/// `members/full` watches for 90 seconds, in addition to starting and stopping 4,096 members.
const FULL_GROUP_LIMIT: Duration = Duration::from_mins(12);

/// Benchmarks a backend against hand-written baselines.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask bench")]
struct Options {
    /// The store to measure, `fleet` for locks across many processes, or `peers` to compare with other tools.
    suite: Suite,
    /// Run only the groups whose names contain one of these strings.
    filter: Vec<String>,
    /// List the groups.
    #[arg(long)]
    list: bool,
    /// Run fewer rounds, as a smoke test.
    #[arg(long)]
    quick: bool,
    /// Passed by Cargo.
    #[arg(long, hide = true)]
    bench: bool,
}

/// The sets of benchmark groups.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Suite {
    Postgres,
    Redis,
    Sqlite,
    #[cfg(feature = "mysql")]
    Mysql,
    #[cfg(feature = "kubernetes")]
    Kubernetes,
    Peers,
    Fleet,
}

/// Controls the number of rounds, which `--quick` reduces.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    pub(crate) is_quick: bool,
}

impl Effort {
    pub(crate) fn rounds(self, full: usize) -> usize {
        if self.is_quick { full.min(2) } else { full }
    }
}

pub(crate) type Measured<'a> = Pin<Box<dyn Future<Output = anyhow::Result<Vec<Figure>>> + 'a>>;

/// A benchmark group's name and function. `B` holds the server and other shared state.
pub(crate) type Group<B> = (&'static str, for<'a> fn(&'a B) -> Measured<'a>);

pub(crate) fn run() -> anyhow::Result<()> {
    let options = Options::parse();
    match options.suite {
        Suite::Postgres => options.run(postgres::GROUPS, postgres::Bench::start),
        Suite::Redis => options.run(redis::GROUPS, redis::Bench::start),
        Suite::Sqlite => options.run(sqlite::GROUPS, async |effort| sqlite::Bench::new(effort)),
        #[cfg(feature = "kubernetes")]
        Suite::Kubernetes => {
            options.run(crate::kubernetes::GROUPS, crate::kubernetes::Bench::start)
        }
        #[cfg(feature = "mysql")]
        Suite::Mysql => {
            options.run(crate::mysql::GROUPS, async |effort| crate::mysql::Bench::new(effort))
        }
        Suite::Fleet => options.run(lock_fleet::GROUPS, async |effort| Ok(effort)),
        Suite::Peers => options.run(peers::GROUPS, async |effort| {
            println!("{}", peers::GUARANTEES);
            Ok(effort)
        }),
    }
}

impl Options {
    fn run<B, F: Future<Output = anyhow::Result<B>>>(
        &self,
        groups: &[Group<B>],
        start: impl FnOnce(Effort) -> F,
    ) -> anyhow::Result<()> {
        let chosen = groups.iter().filter(|(name, _)| {
            let named = |word: &String| name.contains(word.as_str());
            self.filter.is_empty() || self.filter.iter().any(named)
        });
        if self.list {
            chosen.for_each(|(name, _)| println!("{name}"));
            return Ok(());
        }
        let effort = Effort { is_quick: self.quick };
        Runtime::new()?.block_on(async { measure(chosen, &start(effort).await?).await })
    }
}

async fn measure<'a, B: 'a>(
    chosen: impl Iterator<Item = &'a Group<B>>,
    bench: &B,
) -> anyhow::Result<()> {
    let mut figures = Vec::new();
    let mut failed = Vec::new();
    for (name, group) in chosen {
        let began = Instant::now();
        let limit = if *name == "members/full" { FULL_GROUP_LIMIT } else { LIMIT };
        // If a group fails, keep running the remaining groups.
        match timeout(limit, group(bench)).await {
            Ok(Ok(measured)) => {
                eprintln!("{name}: {:.1} s", began.elapsed().as_secs_f64());
                eprintln!("{}", table(&measured));
                figures.extend(measured);
            }
            other => {
                let why = match other {
                    Ok(Err(error)) => format!("{name}: {error:#}"),
                    _ => format!("{name}: timed out after {limit:?}"),
                };
                eprintln!("{why}");
                failed.push(why);
            }
        }
    }
    println!("{}", table(&figures));
    anyhow::ensure!(failed.is_empty(), "some benchmarks failed: {}", failed.join("; "));
    Ok(())
}
