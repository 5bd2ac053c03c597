//! The command-line options.

use std::fmt;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::str::FromStr;

use clap::Parser;

/// The bundled input file.
pub(crate) const DEFAULT_INPUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../data/commits.csv");

/// The node limit. Each node is a full member with its own heartbeat, and all run on one thread.
const MAX_NODES: u16 = 100;

/// The shard limit. Each shard is a task, and all run on one thread. The library allows 65,535.
const MAX_SHARDS: u16 = 4_096;

/// The range of allowed playback speeds. Anything faster is indistinguishable from `max`.
const MIN_SPEED: f64 = 0.001;
const MAX_SPEED: f64 = 10_000.0;

/// Runs a sharded workload while nodes join, leave, crash, pause and disconnect, then checks that
/// the result matches a single-process run.
///
/// By default, the nodes run in memory. A run covers about four minutes of virtual time, played
/// back at --speed, and the same seed always produces the same run.
///
/// With --backend postgres://… or redis://…, each node is a real process that gets killed or
/// frozen, and a run takes about a minute. Data goes in a temporary schema or namespace whose name
/// starts with `coordinator_demo_`. On Postgres, the role needs the CREATE privilege on the
/// database. Both stores require the `servers` Cargo feature.
///
/// The `mysql` and `kubernetes` features add --backend mysql://… and kubernetes:NAMESPACE. These
/// runs create tables or Leases with a temporary prefix.
///
/// Exits with 0 if all checks pass, 1 if one fails, and 2 on invalid flags, invalid input or an
/// unreachable store.
#[derive(Debug, Clone, Parser)]
#[command(name = "demo", version)]
pub(crate) struct Options {
    /// Store to use: `memory:`, postgres://user:password@host/database,
    /// redis://user:password@host:port, mysql://… or `kubernetes:`. Each node opens about five connections
    #[arg(long, value_name = "URL", default_value = "memory:")]
    pub(crate) backend: String,
    /// Keep the stored data for inspection after the run
    #[arg(long)]
    pub(crate) keep: bool,
    /// Initial number of nodes (1 to 100)
    #[arg(long, value_name = "N", default_value = "5", value_parser = nodes, allow_negative_numbers = true)]
    pub(crate) nodes: NonZeroU16,
    /// Number of shards (1 to 4096)
    #[arg(long, value_name = "N", default_value = "32", value_parser = shards, allow_negative_numbers = true)]
    pub(crate) shards: NonZeroU16,
    /// Random seed for the timing and targets of faults
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true)]
    pub(crate) seed: u64,
    /// CSV file of commits with the columns `seq`, `author`, `files`, `insertions` and `deletions`.
    /// Defaults to the bundled data
    #[arg(long, value_name = "FILE", default_value = DEFAULT_INPUT, hide_default_value = true)]
    pub(crate) input: PathBuf,
    /// Virtual seconds per real second, or `max` (memory backend only). Defaults to 10 in the live
    /// view and `max` otherwise
    #[arg(long, value_name = "X", allow_negative_numbers = true)]
    pub(crate) speed: Option<Speed>,
    /// Disable faults and membership changes
    #[arg(long)]
    pub(crate) no_faults: bool,
    /// Print log lines instead of the live view
    #[arg(long)]
    pub(crate) plain: bool,
    /// Draw the first failover as an SVG timeline, for the README
    #[arg(long, value_name = "FILE", hide = true, conflicts_with_all = ["backend", "speed", "no_faults", "plain"])]
    pub(crate) svg: Option<PathBuf>,
    /// Run as a child node, reading settings from stdin
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) as_node: Option<String>,
}

/// Where the fleet runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreUrl<'a> {
    /// In this process.
    Memory,
    /// One process per node, using Postgres at this URL.
    Postgres(&'a str),
    /// One process per node, using Redis at this URL.
    Redis(&'a str),
    /// One process per node, using MySQL or MariaDB at this URL.
    MySql(&'a str),
    /// One process per node, using Kubernetes Leases.
    Kubernetes(&'a str),
}

impl<'a> StoreUrl<'a> {
    /// Determines the store from a URL.
    pub(crate) fn parse(url: &'a str) -> Result<Self, BadOption> {
        // Keep the URL out of error messages, because it may contain a password.
        match url.split_once(':') {
            Some(("memory", _)) => Ok(Self::Memory),
            Some(("postgres" | "postgresql", _)) => Ok(Self::Postgres(url)),
            Some(("redis" | "rediss", _)) => Ok(Self::Redis(url)),
            Some(("mysql" | "mariadb", _)) => Ok(Self::MySql(url)),
            Some(("kubernetes", _)) => Ok(Self::Kubernetes(url)),
            _ => Err(BadOption::Backend),
        }
    }
}

impl Options {
    /// Returns the selected store, checking that the other flags are compatible with it.
    pub(crate) fn store(&self) -> Result<StoreUrl<'_>, BadOption> {
        match StoreUrl::parse(&self.backend)? {
            StoreUrl::Memory if self.keep => Err(BadOption::NothingToKeep),
            store if store != StoreUrl::Memory && self.speed.is_some() => Err(BadOption::RealTime),
            store => Ok(store),
        }
    }
}

/// How fast virtual time runs.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Speed {
    /// This many virtual seconds per real second.
    Times(f64),
    /// As fast as possible.
    Max,
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Times(times) => write!(f, "×{times}"),
            Self::Max => f.write_str("max"),
        }
    }
}

/// An invalid value for a flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum BadOption {
    #[error("must be an integer from 1 to {max}")]
    Count { max: u16 },
    #[error("must be a number from {MIN_SPEED} to {MAX_SPEED}, or `max`")]
    Speed,
    #[error(
        "--backend must be `memory:`, `postgres://user:password@host/database`, \
         `redis://user:password@host:port`, `mysql://user:password@host/database` or `kubernetes:`"
    )]
    Backend,
    #[error("--speed only works with the memory backend; other stores run in real time")]
    RealTime,
    #[error("--keep requires --backend with a real store")]
    NothingToKeep,
}

impl FromStr for Speed {
    type Err = BadOption;

    fn from_str(text: &str) -> Result<Self, BadOption> {
        if text == "max" {
            return Ok(Self::Max);
        }
        match text.parse() {
            Ok(times) if (MIN_SPEED..=MAX_SPEED).contains(&times) => Ok(Self::Times(times)),
            Ok(_) | Err(_) => Err(BadOption::Speed),
        }
    }
}

fn nodes(text: &str) -> Result<NonZeroU16, BadOption> {
    count(text, MAX_NODES)
}

fn shards(text: &str) -> Result<NonZeroU16, BadOption> {
    count(text, MAX_SHARDS)
}

fn count(text: &str, max: u16) -> Result<NonZeroU16, BadOption> {
    match text.parse::<NonZeroU16>() {
        Ok(number) if number.get() <= max => Ok(number),
        Ok(_) | Err(_) => Err(BadOption::Count { max }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &[&str]) -> Result<Options, String> {
        let words = std::iter::once("demo").chain(flags.iter().copied());
        Options::try_parse_from(words).map_err(|error| error.to_string())
    }

    #[test]
    fn defaults_to_5_nodes_and_32_shards() {
        let options = parse(&[]).unwrap();
        assert_eq!((options.nodes.get(), options.shards.get()), (5, 32));
        assert_eq!(options.speed, None);
    }

    #[test]
    fn selects_the_backend_without_leaking_passwords() {
        let store = |flags: &[&str]| {
            let options = parse(flags).unwrap();
            match options.store() {
                Ok(StoreUrl::Memory) => "memory".to_owned(),
                Ok(
                    StoreUrl::Postgres(url)
                    | StoreUrl::Redis(url)
                    | StoreUrl::MySql(url)
                    | StoreUrl::Kubernetes(url),
                ) => url.to_owned(),
                Err(error) => error.to_string(),
            }
        };
        assert_eq!(store(&[]), "memory");
        for url in ["postgres://h/d", "redis://h:1", "mysql://h/d", "kubernetes:"] {
            assert_eq!(store(&["--backend", url]), url);
        }
        for (flags, report) in [
            (&["--backend", "oracle://u:secret@h/d"][..], "`memory:`, `postgres://"),
            (&["--backend", "secret"], "`memory:`, `postgres://"),
            (&["--keep"], "--keep requires --backend"),
            (
                &["--backend", "redis://h", "--speed", "2"],
                "--speed only works with the memory backend",
            ),
        ] {
            let text = store(flags);
            assert!(text.contains(report) && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn a_speed_is_a_positive_number_or_max() {
        let speed = |text| parse(&["--speed", text]).map(|options| options.speed);
        assert_eq!(speed("2.5"), Ok(Some(Speed::Times(2.5))));
        assert_eq!(speed("max"), Ok(Some(Speed::Max)));
    }

    #[test]
    fn errors_include_the_flag_and_valid_range() {
        for (flags, report) in [
            (["--nodes", "0"], "must be an integer from 1 to 100"),
            (["--nodes", "101"], "must be an integer from 1 to 100"),
            (["--shards", "0"], "must be an integer from 1 to 4096"),
            (["--shards", "4097"], "must be an integer from 1 to 4096"),
            (["--speed", "0"], "must be a number from 0.001 to 10000, or `max`"),
            (["--speed", "-1"], "must be a number from 0.001 to 10000, or `max`"),
            (["--speed", "1e-300"], "must be a number from 0.001 to 10000, or `max`"),
            (["--speed", "NaN"], "must be a number from 0.001 to 10000, or `max`"),
            (["--speed", "inf"], "must be a number from 0.001 to 10000, or `max`"),
            (["--seed", "x"], "invalid digit"),
            (["--seed", "-1"], "invalid digit"),
            (["--nodes", "-1"], "must be an integer from 1 to 100"),
        ] {
            let error = parse(&flags).unwrap_err();
            assert!(error.contains(report), "{error}");
            let given = format!("invalid value '{}' for '{}", flags[1], flags[0]);
            assert!(error.contains(&given), "{error}");
        }
    }
}
