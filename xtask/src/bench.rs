//! `cargo xtask bench`: runs the benchmarks and prints the results in one table.

mod availability;
mod rebuild;
mod slow_flush;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use coordinator_servers::KUBERNETES_BIN;

use crate::artifacts::{self, Artifact};
use crate::bindings;
use crate::error::Error;
use crate::process;
use crate::provision::kubernetes;
use crate::report;

/// The project's target for a measured time or rate.
enum Target {
    /// An upper limit in nanoseconds.
    AtMost(f64),
    /// A lower limit in elements per second.
    AtLeast(f64),
}

/// Performance targets, keyed by a substring of the benchmark ID.
const TARGETS: &[(&str, Target)] = &[
    ("shards/from scratch", Target::AtMost(20e6)),
    ("shards/one join", Target::AtMost(5e6)),
    ("shards/one leave", Target::AtMost(5e6)),
    ("planner steps/", Target::AtLeast(1e6)),
    ("machine/", Target::AtLeast(1e6)),
    ("bus/1_subscriber", Target::AtLeast(1e6)),
    ("bus/50_subscribers", Target::AtLeast(200e3)),
];

/// The benchmark that uses real stores. It takes ten minutes, so it only runs if you specify a
/// suite.
const STORE_BENCH: &str = "stores";

/// The suite that compares Coordinator with other locking tools.
const PEERS: &str = "peers";

// These suites don't run the command.
const FLEET: &str = "fleet";
const MYSQL: &str = "mysql";
const KUBERNETES: &str = "kubernetes";

/// The suites of the store benchmark.
const SUITES: [&str; 7] = ["postgres", "redis", "sqlite", MYSQL, KUBERNETES, PEERS, FLEET];

pub(crate) fn run(arguments: &[String]) -> Result<(), Error> {
    if let [suite, rest @ ..] = arguments
        && suite == "bindings"
    {
        return bindings::bench(rest);
    }
    if let [suite, rest @ ..] = arguments
        && suite == "availability"
    {
        return availability::run(rest);
    }
    if let [suite, rest @ ..] = arguments
        && suite == "rebuild"
    {
        return rebuild::run(rest);
    }
    if let [suite, ..] = arguments
        && SUITES.contains(&suite.as_str())
    {
        return run_store_bench(suite, arguments);
    }
    let output_dir = process::target_dir().join("criterion");
    let benches = build(&["--bench=*"])?;
    for bench in benches.iter().filter(|bench| bench.name != STORE_BENCH) {
        process::run(command(bench, arguments).env("CRITERION_HOME", &output_dir))?;
    }
    let filter = arguments.first().map_or("", String::as_str);
    let mut found = Vec::new();
    collect(&output_dir, &mut found)?;
    found.retain(|measurement| measurement.id.contains(filter));
    found.sort_by(|a, b| a.id.cmp(&b.id));
    let rows: Vec<_> = found.iter().map(Measurement::row).collect();
    println!("\n{}", report::table(&["benchmark", "mean", "rate", "target", "headroom"], &rows));
    Ok(())
}

/// Builds the benchmarks and the node that they start. Every suite selects the same packages and
/// features, so that the libraries are only optimized once.
fn build(selection: &[&str]) -> Result<Vec<Artifact>, Error> {
    let mut build = process::cargo(["build", "--release", "--all-features"]);
    build.args(["--package=coordinator-bench", "--package=coordinator-integration"]);
    artifacts::build("bench", build.args(selection))
}

fn command(bench: &Artifact, arguments: &[String]) -> Command {
    let mut command = Command::new(&bench.executable);
    command.arg("--bench").args(arguments);
    command.current_dir(&bench.package).stdin(Stdio::null());
    command
}

/// Runs the store benchmark, which starts its own servers and nodes, and prints its own table.
fn run_store_bench(suite: &str, arguments: &[String]) -> Result<(), Error> {
    let bench = build(&["--bench", STORE_BENCH, "--bin=test-node"])?.pop();
    let missing = || Error::Unexpected("cargo did not build the store benchmark".to_owned());
    let mut command = command(&bench.ok_or_else(missing)?, arguments);
    if ![FLEET, MYSQL, KUBERNETES].contains(&suite) {
        process::build_cli("release")?;
        let node = process::built("release", "test-node");
        let cli = process::built("release", "coordinator");
        command.env("COORDINATOR_TEST_NODE", node.get_program());
        command.env("COORDINATOR_TEST_CLI", cli.get_program());
    }
    if suite == KUBERNETES
        && let Some(programs) = kubernetes::provide()?
    {
        command.env(KUBERNETES_BIN, programs.directory());
    }
    if [PEERS, FLEET, KUBERNETES].contains(&suite) {
        command.env("COORDINATOR_TEST_PEERS", build_peers()?);
    }
    let slows_flushes = suite == FLEET && cfg!(target_os = "linux");
    let _library = slows_flushes.then(|| slow_flush::preload(&mut command)).transpose()?;
    process::run(&mut command)
}

/// Builds the third-party clients, which are outside the workspace, and returns the executable.
fn build_peers() -> Result<PathBuf, Error> {
    let target = process::target_dir().join(PEERS);
    let mut build = process::cargo(["build", "--quiet", "--release", "--locked"]);
    build.args(["--manifest-path", "tests/peers/Cargo.toml", "--target-dir"]);
    process::run(build.arg(&target))?;
    Ok(target.join("release/coordinator-peers"))
}

/// The result of one benchmark.
#[derive(Debug, PartialEq)]
struct Measurement {
    id: String,
    nanoseconds: f64,
    /// The amount of work per iteration.
    throughput: Option<Throughput>,
}

/// The amount of data processed per iteration.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Throughput {
    Elements(f64),
    Bytes(f64),
}

/// Reads all results under a criterion output directory.
fn collect(directory: &Path, found: &mut Vec<Measurement>) -> Result<(), Error> {
    let entries = fs::read_dir(directory);
    let entries = entries.map_err(Error::io(format!("read {}", directory.display())))?;
    for entry in entries.flatten() {
        let path = entry.path();
        if path.ends_with("new") {
            let read = |name: &str| fs::read_to_string(path.join(name)).unwrap_or_default();
            found.extend(measurement(&read("benchmark.json"), &read("estimates.json")));
        } else if path.is_dir() {
            collect(&path, found)?;
        }
    }
    Ok(())
}

fn measurement(benchmark: &str, estimates: &str) -> Option<Measurement> {
    let mean = &estimates[estimates.find(r#""mean":"#)?..];
    Some(Measurement {
        id: artifacts::string(benchmark, "full_id")?,
        nanoseconds: number(mean, "point_estimate")?,
        throughput: throughput(benchmark),
    })
}

fn throughput(benchmark: &str) -> Option<Throughput> {
    let elements = number(benchmark, "Elements").map(Throughput::Elements);
    elements.or_else(|| number(benchmark, "Bytes").map(Throughput::Bytes))
}

/// Returns the number at the first occurrence of `key` in `json`.
fn number(json: &str, key: &str) -> Option<f64> {
    let key = format!(r#""{key}":"#);
    let text = &json[json.find(&key)? + key.len()..];
    text[..text.find([',', '}'])?].trim().parse().ok()
}

impl Measurement {
    /// Returns the throughput in elements, bytes or iterations per second.
    fn per_second(&self) -> f64 {
        let each = match self.throughput {
            Some(Throughput::Elements(throughput) | Throughput::Bytes(throughput)) => throughput,
            None => 1.0,
        };
        each / self.nanoseconds * 1e9
    }

    fn row(&self) -> Vec<String> {
        let target = TARGETS.iter().find(|(part, _)| self.id.contains(part));
        let (target, factor) = match target {
            None => (String::new(), None),
            Some((_, Target::AtMost(limit))) => {
                (format!("≤ {}", format_duration(*limit)), Some(limit / self.nanoseconds))
            }
            Some((_, Target::AtLeast(limit))) => {
                (format!("≥ {}", rate(*limit)), Some(self.per_second() / limit))
            }
        };
        let factor = factor.map_or_default(|factor| format!("{factor:.2}"));
        let own_rate = match self.throughput {
            Some(Throughput::Elements(_)) => rate(self.per_second()),
            Some(Throughput::Bytes(_)) => format!("{:.2} GB/s", self.per_second() / 1e9),
            None => String::new(),
        };
        vec![self.id.clone(), format_duration(self.nanoseconds), own_rate, target, factor]
    }
}

fn format_duration(nanoseconds: f64) -> String {
    match nanoseconds {
        n if n < 1e3 => format!("{n:.1} ns"),
        n if n < 1e6 => format!("{:.2} µs", n / 1e3),
        n if n < 1e9 => format!("{:.2} ms", n / 1e6),
        n => format!("{:.2} s", n / 1e9),
    }
}

fn rate(per_second: f64) -> String {
    match per_second {
        n if n < 1e3 => format!("{n:.0} /s"),
        n if n < 1e6 => format!("{:.0} k/s", n / 1e3),
        n => format!("{:.2} M/s", n / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_criterion_output() {
        let benchmark = r#"{"group_id":"bus","full_id":"bus/one","throughput":{"Elements":1000},"title":"bus/one"}"#;
        let estimates = r#"{"mean":{"confidence_interval":{"confidence_level":0.95,"lower_bound":1.0},"point_estimate":500000.5,"standard_error":1.0},"median":{"point_estimate":1.0}}"#;
        let found = measurement(benchmark, estimates).unwrap();
        assert_eq!(found.id, "bus/one");
        assert!((found.nanoseconds - 500_000.5).abs() < f64::EPSILON);
        assert_eq!(found.row()[1..3], ["500.00 µs", "2.00 M/s"]);
    }
}
