//! `cargo xtask bench availability`: runs the scenarios, and prints their results as Markdown.

mod fault;
mod footprint;
mod idle;
mod scenario;

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::{Result, ensure};
use clap::{Parser, ValueEnum};

use self::fault::Fault;
use crate::store::{Kind, output_of};

/// Measures the seconds without work after each fault, and the cost of an idle process
///
/// Fails if anything has two holders, or a job runs twice or not at all.
#[derive(Parser)]
#[command(name = "cargo xtask bench availability")]
struct Options {
    /// The `coordinator` command to measure
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// Instead, compare idle cost and takeover times with this build of the command
    #[arg(long, value_name = "PATH", conflicts_with_all = ["faults", "only"])]
    baseline: Option<PathBuf>,
    /// The stores to measure [default: all that are installed]
    #[arg(long, value_delimiter = ',')]
    stores: Vec<Kind>,
    /// The faults to inject [default: all]
    #[arg(long, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Print only this table [default: both, unless you pass --faults]
    #[arg(long)]
    only: Option<Table>,
    /// How many scenarios to run at the same time
    #[arg(long, default_value = "6")]
    jobs: NonZeroUsize,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Table {
    Faults,
    Idle,
}

/// The cells of a table row.
type Row = Vec<String>;

/// Runs the benchmark that the command-line arguments select.
pub fn run() -> Result<()> {
    let options = Options::parse();
    let version = output_of(Command::new(&options.binary).arg("--version"))?;
    let mut stores = or_all(&options.stores);
    stores.retain(|kind| {
        let skip = |error: &_| eprintln!("skipping {}: {error}", name_of(kind));
        kind.find().inspect_err(skip).is_ok()
    });
    if let Some(baseline) = &options.baseline {
        stores.retain(|kind| !matches!(kind, Kind::Etcd | Kind::RedisInMemory));
        // Processes that share an executable would split its memory between them.
        let measure = |kind: &Kind| footprint::measure([baseline, &options.binary], *kind);
        let results = stores.iter().map(|kind| measure(kind).map(Some));
        let results = results.collect::<Result<_>>()?;
        print_table(&version, footprint::LEGEND, footprint::HEADER, results);
        return Ok(());
    }
    let mut failures = 0;
    let mut lost_runs = 0;
    if options.only != Some(Table::Idle) {
        let scenarios = options.scenarios(&stores);
        let results = concurrently(&scenarios, options.jobs, |&(kind, fault)| {
            let row = scenario::measure(&options.binary, kind, fault);
            log(&format!("{} {}", name_of(&kind), name_of(&fault)), row.map(|it| vec![it]))
        });
        failures += results.iter().filter(|it| it.is_none()).count();
        let cells = results.iter().flatten().flatten().flatten();
        lost_runs = cells.filter(|cell| *cell == scenario::LOST).count();
        print_table(&version, scenario::LEGEND, scenario::HEADER, results);
        println!("\nLost runs: {lost_runs}");
    }
    if options.only.map_or(options.faults.is_empty(), |it| it == Table::Idle) {
        stores.retain(|kind| !matches!(kind, Kind::Etcd | Kind::RedisInMemory));
        let results = concurrently(&stores, options.jobs, |kind| {
            let rows = idle::measure(&options.binary, *kind);
            log(&format!("{} idle", name_of(kind)), rows)
        });
        failures += results.iter().filter(|it| it.is_none()).count();
        print_table(&version, idle::LEGEND, idle::HEADER, results);
    }
    ensure!(failures == 0, "{failures} of the scenarios failed");
    ensure!(lost_runs == 0, "{lost_runs} of the scheduled runs never started");
    Ok(())
}

impl Options {
    fn scenarios(&self, stores: &[Kind]) -> Vec<(Kind, Fault)> {
        let mut faults = or_all(&self.faults);
        if faults.iter().any(|it| it.is_lossless())
            && output_of(Command::new(&self.binary).args(["store", "--help"])).is_err()
        {
            eprintln!("skipping the lossless scenarios: this release has no `store` command");
            faults.retain(|it| !it.is_lossless());
        }
        let pairs = |&kind| faults.iter().map(move |&fault| (kind, fault));
        let all = stores.iter().flat_map(pairs);
        all.filter(|(kind, fault)| fault.applies_to(*kind)).collect()
    }
}

fn or_all<T: ValueEnum>(selected: &[T]) -> Vec<T> {
    match selected {
        [] => T::value_variants().to_vec(),
        _ => selected.to_vec(),
    }
}

fn name_of(value: &impl ValueEnum) -> String {
    let value = value.to_possible_value();
    value.map_or_default(|it| it.get_name().to_owned())
}

fn label_of(kind: Kind) -> String {
    match kind {
        Kind::Postgres => "Postgres",
        Kind::Redis => "Redis, AOF",
        Kind::RedisInMemory => "Redis, no persistence",
        Kind::Mysql => "MySQL",
        Kind::Kubernetes => "Kubernetes",
        Kind::Etcd => "etcd, 3 members",
    }
    .to_owned()
}

/// Maps `items` on `jobs` threads, and keeps their order.
fn concurrently<T: Sync, R: Send>(
    items: &[T],
    jobs: NonZeroUsize,
    measure: impl Fn(&T) -> Option<R> + Sync,
) -> Vec<Option<R>> {
    let mut results: Vec<_> = items.iter().map(|_| None).collect();
    let queue = Mutex::new(items.iter().zip(&mut results));
    let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        for _ in 0..jobs.get() {
            scope.spawn(|| {
                while let Some((item, result)) = next() {
                    *result = measure(item);
                }
            });
        }
    });
    results
}

/// Reports a scenario's progress or failure on stderr.
fn log(name: &str, result: Result<Vec<Row>>) -> Option<Vec<Row>> {
    match &result {
        Ok(rows) => rows.iter().for_each(|it| eprintln!("{}", it.join(" | "))),
        Err(error) => eprintln!("FAILED {name}: {error:#}"),
    }
    result.ok()
}

/// Prints the rows of the scenarios that succeeded. Only a store's first row names the store.
fn print_table(version: &str, legend: &str, header: &str, results: Vec<Option<Vec<Row>>>) {
    println!("\nMeasured with {version}. {legend}\n\n{header}");
    let mut store = String::new();
    for mut row in results.into_iter().flatten().flatten() {
        if row[0] == store {
            row[0].clear();
        } else {
            store.clone_from(&row[0]);
        }
        println!("| {} |", row.join(" | "));
    }
}
