//! The command line of `exec`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, ValueEnum, ValueHint};
use jiff::SignedDuration;

/// The list of all shards must fit into one variable, which has at most 128 KiB on Linux.
const MAX_SHARDS: i64 = 16_384;

const EXAMPLES: &str = "Examples:
  coordinator exec --elect scheduler -- ./scheduler.py
  coordinator exec --lock deploy --wait 5m -- make deploy
  coordinator exec --shards orders --count 64 -- node worker.js
  coordinator exec --dense feeds -- ./poll.sh
  coordinator exec --every '0 3 * * *' --name backup -- ./backup.sh

The program's environment:
  COORDINATOR_TOKEN     higher for each new holder: send it with every write
  COORDINATOR_SHARDS    its shards, as in 0,1,7 (--shards)
  COORDINATOR_INDEX     its part, from 0 (--dense)
  COORDINATOR_COUNT     the number of all shards or parts
  COORDINATOR_DUE       the due time, as in 2030-01-31T03:00:00Z (--every)
  COORDINATOR_REVISION  counts the changes of these values
  COORDINATOR_FILE      a file with their current values, as NAME=value lines
  COORDINATOR_ACK       after a signal of --on-change, write the revision here
  COORDINATOR_MEMBER    the name of this process in the group

Exit codes, besides the program's own:
  69   the store cannot be used
  75   the lock was not acquired (--try, --wait)
  76   the lock was lost, and the program was stopped
  126  the program cannot be run
  127  the program was not found";

/// Run a program as the leader, under a lock, on its shards, or on a schedule
///
/// The program gets SIGTERM when it should finish. Its process group is killed before the lease can
/// pass on, even if this command is stopped or killed. A second Ctrl-C kills it at once.
#[derive(clap::Args)]
#[command(
    after_help = EXAMPLES,
    next_help_heading = "Settings",
    override_usage = "coordinator exec <JOB> [OPTIONS] -- <PROGRAM>...",
    group = ArgGroup::new("job").required(true),
)]
#[cfg_attr(not(unix), allow(dead_code, reason = "the command is refused"))]
pub(crate) struct Options {
    /// Run on one member at a time, while the others stand by
    #[arg(long, value_name = "NAME", group = "job", help_heading = "Job")]
    pub(super) elect: Option<String>,
    /// Wait for a lock, and run once
    #[arg(long, value_name = "NAME", group = "job", help_heading = "Job")]
    pub(super) lock: Option<String>,
    /// Run on every member, each with its share of --count shards
    #[arg(
        long,
        value_name = "KEYSPACE",
        group = "job",
        help_heading = "Job",
        requires = "count"
    )]
    pub(super) shards: Option<String>,
    /// Run on every member, each as "part 2 of 5"
    #[arg(long, value_name = "NAME", group = "job", help_heading = "Job")]
    pub(super) dense: Option<String>,
    /// Run once in the group at each time of a crontab line; seconds may come first
    #[arg(
        long,
        value_name = "SCHEDULE",
        group = "job",
        help_heading = "Job",
        requires = "name"
    )]
    pub(super) every: Option<String>,

    /// With --lock: give up after this time
    #[arg(long, value_name = "SPAN", value_parser = span, conflicts_with_all = jobs_but(&["lock"]))]
    pub(super) wait: Option<Duration>,
    /// With --lock: give up at once if the lock is held
    #[arg(long = "try", conflicts_with = "wait", conflicts_with_all = jobs_but(&["lock"]))]
    pub(super) try_once: bool,
    /// With --shards: the number of shards, which can never change
    #[arg(long, value_name = "N", conflicts_with_all = jobs_but(&["shards"]))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_SHARDS))]
    pub(super) count: Option<u16>,
    /// With --shards or --dense: restart the program, or send it a signal
    #[arg(
        long,
        value_name = "HOW",
        default_value = "restart",
        ignore_case = true
    )]
    #[arg(conflicts_with_all = jobs_but(&["shards", "dense"]))]
    pub(super) on_change: OnChange,
    /// With --every: the name of the schedule
    #[arg(long, conflicts_with_all = jobs_but(&["every"]))]
    pub(super) name: Option<String>,
    /// With --every: the time zone, such as Europe/Berlin
    #[arg(long, value_name = "ZONE", default_value = "UTC", conflicts_with_all = jobs_but(&["every"]))]
    pub(super) time_zone: String,
    /// With --every: skip a run that is later than this [default: catch up once]
    #[arg(long, value_name = "SPAN", value_parser = span, conflicts_with_all = jobs_but(&["every"]))]
    pub(super) skip_after: Option<Duration>,

    /// How long a dead member keeps its lease: from 200ms to the URL's max_ttl_seconds (30s unless set)
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "10s")]
    pub(super) ttl: Duration,
    /// How long the program has from SIGTERM to SIGKILL
    #[arg(long, value_name = "SPAN", value_parser = span, default_value = "10s")]
    pub(super) drain_timeout: Duration,
    /// The name of this process in the group [default: HOST-PID]
    #[arg(long, value_name = "NAME")]
    pub(super) member: Option<String>,
    /// Print only warnings and errors
    #[arg(long, short)]
    quiet: bool,

    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_hint = ValueHint::CommandWithArguments)]
    #[arg(help_heading = None)]
    pub(super) program: Vec<OsString>,
}

#[derive(Clone, Copy, ValueEnum)]
pub(super) enum OnChange {
    Restart,
    #[value(alias = "sighup")]
    Hup,
    #[value(alias = "sigusr1")]
    Usr1,
    #[value(alias = "sigusr2")]
    Usr2,
}

impl Options {
    pub(crate) fn log_filter(&self) -> &'static str {
        // The node's clock warning gives advice that is meant for authors of Rust programs, and
        // `exec` prints the error of a failed job itself.
        if self.quiet {
            "warn,coordinator_node::clock=off,coordinator_node::failures=off"
        } else {
            "warn,coordinator_node::clock=off,coordinator_node::failures=off,coordinator::=info,\
             coordinator_node::schedule=info,coordinator_node::handover=info"
        }
    }
}

fn jobs_but(allowed: &[&str]) -> impl Iterator<Item = &'static str> {
    let jobs = ["elect", "lock", "shards", "dense", "every"];
    jobs.into_iter().filter(|job| !allowed.contains(job))
}

/// A bare number means seconds, as for `flock` and `timeout`.
fn span(text: &str) -> Result<Duration, &'static str> {
    let parsed = text
        .parse::<SignedDuration>()
        .or_else(|_| format!("{text}s").parse());
    parsed
        .and_then(Duration::try_from)
        .ok()
        .filter(|span| *span <= Duration::from_hours(366 * 24))
        .ok_or("write a span such as 500ms, 30s, 5m or 2h")
}
