//! Command-line options for `exec`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Arg, ArgGroup, ValueEnum, ValueHint};
use coordinator_node::Semaphore;

use super::profile::ProfileOptions;
use super::settings::{MemberOptions, ScheduleOptions};
use crate::values::{duration, positive_duration};

/// The shard list must fit in one environment variable, which Linux limits to 128 KiB.
const MAX_SHARDS: i64 = 16_384;

const LOCK_MODES: &[&str] = &["lock", "semaphore", "read_lock", "write_lock"];

const LOCKS: &str = "Locks and semaphores";
const SHARDS: &str = "Shards and items";

const EXAMPLES: &str = "Examples:
  coordinator exec --elect scheduler -- ./scheduler.py
  coordinator exec --lock deploy --wait 5m -- make deploy
  coordinator exec --every '0 3 * * *' --name backup -- ./backup.sh";

const DETAILS: &str = "More examples:
  coordinator exec --shards orders --count 64 -- node worker.js
  coordinator exec --items tenants --items-file tenants.txt -- ./poll.sh
  coordinator exec --semaphore gpu --limit 3 -- ./train.py

Main variables passed to the program (the manual lists all of them):
  COORDINATOR_TOKEN   Fencing token of the lease, or of the first --lock listed
  COORDINATOR_DUE     Scheduled time, such as 2030-01-31T03:00:00Z (--every)
  COORDINATOR_SHARDS  Assigned shards, such as 0,1,7 (--shards)
  COORDINATOR_ITEM    The item's name (--items)
  COORDINATOR_INDEX   This member's zero-based index (--dense)
  COORDINATOR_COUNT   Total number of shards (--shards) or indexes (--dense)

SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the program. While no program is \
running, SIGQUIT stops `exec` and the others are ignored. Press Ctrl-C twice to kill the program.

When the program exits, `exec` keeps the lease and waits for the processes that it started, except \
agents such as ssh-agent. Under a lock or --every, a program that succeeds leaves its daemons running, \
including work under `su -c`, `runuser -c` or `setsid`. In the other modes, a daemon takes the \
program's place, and a failure kills what remains. Everything is killed if `exec` stopped the program \
or sent it SIGHUP, SIGQUIT or the --on-change signal, if a signal killed it, or if it exits with 130, \
137 or 143.

Exits with the program's exit code (128+N if killed by signal N), or:
  1    Invalid setting or other error
  2    Invalid arguments
  69   Could not connect, authenticate or write to the store at startup
  75   Could not acquire the lock or permit (--try, --wait)
  76   Lost the lock or permit while the program was running
  126  The program could not be executed
  127  The program was not found";

/// Run a program as leader, under a lock, on a schedule or on shards
///
/// Start the same command on every machine. Each copy is a member of the group, and the mode decides
/// which members run the program. The program receives SIGTERM when it should stop.
///
/// Durations look like 500ms, 30s, 5m, 2h or 7d. A bare number means seconds.
#[derive(clap::Args)]
#[command(
    after_help = EXAMPLES,
    after_long_help = [EXAMPLES, DETAILS].join("\n\n"),
    override_usage = "coordinator exec <MODE> [OPTIONS] -- <PROGRAM>...",
    group = ArgGroup::new("mode").required(true),
    group = ArgGroup::new("item_source"),
    mut_args = restrict_to_modes,
)]
#[cfg_attr(not(unix), allow(dead_code, reason = "`exec` is Unix-only"))]
#[expect(clippy::struct_excessive_bools, reason = "each one is a flag")]
pub(crate) struct Options {
    /// Run on one elected leader while the others stand by
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) elect: Option<String>,
    /// Run once while holding this lock
    ///
    /// Repeat the flag to hold several locks, which are acquired in sorted order to prevent
    /// deadlocks. `members` and `drain` don't see a process in this mode.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) lock: Vec<String>,
    /// Run on a schedule, on one member at a time
    ///
    /// Takes five cron fields, six with leading seconds, a shortcut such as @daily, or an interval
    /// such as 90m. Runs never overlap, and the schedule continues after a failure.
    #[arg(long, value_name = "SCHEDULE", group = "mode", help_heading = "Mode", requires = "name")]
    pub(super) every: Option<String>,
    /// Split --count shards across the members
    #[arg(
        long,
        value_name = "KEYSPACE",
        group = "mode",
        help_heading = "Mode",
        requires = "count"
    )]
    pub(super) shards: Option<String>,
    /// Split a list across the members, one program per item
    ///
    /// A program that fails is restarted. One that exits with 0 only runs again if its item is
    /// reassigned.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    #[arg(requires = "item_source")]
    pub(super) items: Option<String>,
    /// Like --lock, with up to --limit holders at a time
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    #[arg(requires = "limit")]
    pub(super) semaphore: Option<String>,
    /// Like --lock, but shared with other readers
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) read_lock: Option<String>,
    /// Like --lock, but excludes readers and other writers
    ///
    /// A read-write lock is independent of a --lock with the same name.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) write_lock: Option<String>,
    /// Run on every member, each with a unique index
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) dense: Option<String>,

    #[command(flatten)]
    pub(super) settings: MemberOptions,
    /// When the program exits, kill everything that it started (Linux only)
    ///
    /// This applies however the program ends, and also kills daemons and agents such as ssh-agent.
    /// It doesn't apply to daemons that --on-failure or --items-command start.
    #[arg(long, help_heading = "Settings")]
    pub(super) kill_descendants: bool,
    /// When the program exits, leave its daemons running without the lease
    ///
    /// A daemon is a process with its own session, which includes work under `su -c`, `runuser -c`
    /// or `setsid`. Daemons are still killed if the program is stopped or interrupted.
    #[arg(long, conflicts_with = "kill_descendants", help_heading = "Settings")]
    #[arg(hide_short_help = true)]
    pub(super) leave_daemons: bool,

    /// Give up after this long [default: wait indefinitely]
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with_all = modes_except(LOCK_MODES))]
    #[arg(help_heading = LOCKS)]
    pub(super) wait: Option<Duration>,
    /// Fail instead of waiting (silently with --quiet)
    ///
    /// On Kubernetes, --try and --wait can take up to one TTL to check a holder that looks stale.
    #[arg(long = "try", conflicts_with = "wait", conflicts_with_all = modes_except(LOCK_MODES))]
    #[arg(help_heading = LOCKS)]
    pub(super) try_once: bool,
    /// The number of semaphore permits (1 to 256)
    #[arg(long, value_name = "N", conflicts_with_all = modes_except(&["semaphore"]))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(Semaphore::MAX_LIMIT)))]
    #[arg(help_heading = LOCKS)]
    pub(super) limit: Option<u16>,
    /// Accept holders with another --limit, as in a rolling deploy
    #[arg(long, conflicts_with_all = modes_except(&["semaphore"]))]
    #[arg(help_heading = LOCKS, hide_short_help = true)]
    pub(super) allow_other_limits: bool,

    /// The schedule's name; required with --every
    #[arg(long, help_heading = ScheduleOptions::HEADING)]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) schedule: ScheduleOptions,

    /// The total number of shards (1 to 16384)
    ///
    /// Change it with `coordinator resize`.
    #[arg(long, value_name = "N", conflicts_with_all = modes_except(&["shards"]))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_SHARDS))]
    #[arg(help_heading = SHARDS)]
    pub(super) count: Option<u16>,
    /// A file that lists the items, one per line
    ///
    /// Blank lines, outer spaces and lines that start with # are ignored. Replace the file
    /// atomically. If it becomes unreadable, invalid or zero bytes long, the current items keep
    /// running.
    #[arg(long, value_name = "PATH", group = "item_source", conflicts_with_all = modes_except(&["items"]))]
    #[arg(help_heading = SHARDS)]
    pub(super) items_file: Option<PathBuf>,
    /// A shell command that prints the items, one per line
    ///
    /// If a refresh fails or takes over 30s, the current items keep running. Succeeding with no
    /// output removes all items.
    #[arg(long, value_name = "COMMAND", group = "item_source", conflicts_with_all = modes_except(&["items"]))]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new(), value_hint = ValueHint::CommandString)]
    #[arg(help_heading = SHARDS, hide_short_help = true)]
    pub(super) items_command: Option<String>,
    /// How often to reload the list of items
    #[arg(long, value_name = "DURATION", value_parser = positive_duration, default_value = "5s")]
    #[arg(conflicts_with_all = modes_except(&["items"]))]
    #[arg(help_heading = SHARDS, hide_short_help = true)]
    pub(super) refresh_every: Duration,
    /// Kill the program and move its work if a shard or item, even an idle one, has no `coordinator
    /// checkpoint save` or `load` for this long [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    #[arg(conflicts_with_all = modes_except(&["shards", "items"]))]
    #[arg(help_heading = SHARDS, hide_short_help = true)]
    pub(super) stall_limit: Option<Duration>,
    /// After a rebalance, how long new members wait for the next one [default: 1s]
    ///
    /// With --dense, a longer interval keeps a process in a crash loop from renumbering the others
    /// all the time. Departures are always handled immediately. Use the same value on every member.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(conflicts_with_all = modes_except(&["shards", "dense", "items"]))]
    #[arg(help_heading = SHARDS, hide_short_help = true)]
    pub(super) reshard_interval: Option<Duration>,
    /// Restart or signal the program when its --shards or --dense assignment changes
    ///
    /// After a signal, it has --drain-timeout to read $COORDINATOR_FILE, stop the work that it
    /// lost, and write the file's revision to $COORDINATOR_ACK.
    #[arg(long, value_name = "ACTION", default_value = "restart", ignore_case = true)]
    #[arg(conflicts_with_all = modes_except(&["shards", "dense"]))]
    #[arg(help_heading = SHARDS, hide_short_help = true)]
    pub(super) on_change: OnChange,
    #[command(flatten)]
    pub(super) profile: ProfileOptions,

    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_hint = ValueHint::CommandWithArguments)]
    #[arg(help_heading = None, hide_short_help = true)]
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
        self.settings.log_filter()
    }
}

fn modes_except(allowed: &[&str]) -> impl Iterator<Item = &'static str> {
    ["elect", "items", "shards", "dense", "every"]
        .iter()
        .chain(LOCK_MODES)
        .copied()
        .filter(|mode| !allowed.contains(mode))
}

fn restrict_to_modes(flag: Arg) -> Arg {
    if flag.get_help_heading() == Some(ScheduleOptions::HEADING) || flag.get_id() == "finish_on" {
        flag.conflicts_with_all(modes_except(&["every"]))
    } else if flag.get_id() == "metadata" {
        flag.conflicts_with_all(LOCK_MODES)
    } else if flag.get_help_heading() == Some(ProfileOptions::HEADING) {
        // This also keeps `--zone` from being mistaken for a schedule's `--time-zone`.
        flag.conflicts_with_all(modes_except(&["shards", "dense", "items"]))
    } else {
        flag
    }
}
