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

const EXAMPLES: &str = "Examples:
  coordinator exec --elect scheduler -- ./scheduler.py
  coordinator exec --lock deploy --wait 5m -- make deploy
  coordinator exec --semaphore gpu --limit 3 -- ./train.py
  coordinator exec --items tenants --items-file tenants.txt -- ./poll.sh
  coordinator exec --shards orders --count 64 -- node worker.js
  coordinator exec --dense feeds -- ./poll.sh
  coordinator exec --every '0 3 * * *' --name backup -- ./backup.sh
  coordinator exec --every 90m --name sync --timeout 1h --retries 3 -- ./sync.sh

Environment passed to the program:
  COORDINATOR_TOKEN     Fencing token; send it with every write
  COORDINATOR_TOKENS    Each lock's token in flag order, such as 7,3 (--lock)
  COORDINATOR_SLOT      The permit's zero-based slot (--semaphore)
  COORDINATOR_ITEM      The item's name (--items)
  COORDINATOR_SHARDS    Assigned shards, such as 0,1,7 (--shards)
  COORDINATOR_INDEX     This member's zero-based index (--dense)
  COORDINATOR_COUNT     Total number of shards (--shards) or indexes (--dense)
  COORDINATOR_DUE       Scheduled time, such as 2030-01-31T03:00:00Z (--every)
  COORDINATOR_ATTEMPT   1 for the first attempt, 2 for the first retry (--every)
  COORDINATOR_SCHEDULE  The name of the schedule (--every)
  COORDINATOR_REVISION  Increases whenever these values change
  COORDINATOR_FILE      File with the current values, as NAME=value lines
  COORDINATOR_ACK       File to write the revision to (see --on-change)
  COORDINATOR_MEMBER    This process's member name
  COORDINATOR_SOCKET    Used by `coordinator checkpoint load` and `save` (--shards, --items)

Exits with the program's exit code (128+N if killed by signal N), or:
  1    Invalid setting or other error
  2    Invalid arguments
  69   Could not connect, authenticate or write to the store at startup
  75   Could not acquire the lock or permit (--try, --wait)
  76   Lost the lock or permit while the program was running
  126  The program could not be executed
  127  The program was not found";

/// Run a program as the leader, under a lock or semaphore, on shards or items, or on a schedule
///
/// The program receives SIGTERM when it should stop. Its descendants are killed before another
/// process can acquire the lease, even if `coordinator` itself is suspended or killed. Press Ctrl-C
/// twice to kill it immediately.
///
/// SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the program. If it isn't running,
/// SIGQUIT stops `coordinator` and the others are ignored. To stop --every without interrupting a
/// run, see --finish-on.
///
/// Durations look like 500ms, 30s, 5m, 2h or 7d. A bare number means seconds.
#[derive(clap::Args)]
#[command(
    after_help = EXAMPLES,
    next_help_heading = "Settings",
    override_usage = "coordinator exec <MODE> [OPTIONS] -- <PROGRAM>...",
    group = ArgGroup::new("mode").required(true),
    group = ArgGroup::new("item_source"),
    mut_args = restrict_to_modes,
)]
#[cfg_attr(not(unix), allow(dead_code, reason = "`exec` is Unix-only"))]
pub(crate) struct Options {
    /// Run only on the leader of this election, while other members stand by
    ///
    /// If leadership is lost, the program is stopped and this member becomes a standby.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) elect: Option<String>,
    /// Acquire this lock and run once; repeat the flag to hold several locks
    ///
    /// If the lock is lost, the program is stopped and the exit code is 76. This mode doesn't join
    /// the group, so `members` and `drain` don't see the process.
    ///
    /// Locks are acquired in sorted order to prevent deadlocks.
    /// $COORDINATOR_TOKEN is the token of the first lock listed.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) lock: Vec<String>,
    /// Acquire one of this semaphore's --limit permits and run once
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    #[arg(requires = "limit")]
    pub(super) semaphore: Option<String>,
    /// Acquire this read-write lock, shared with other readers, and run once
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) read_lock: Option<String>,
    /// Acquire this read-write lock exclusively and run once
    ///
    /// A read-write lock is independent of a --lock with the same name.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) write_lock: Option<String>,
    /// Spread a changing list of items across the members, and run one program per item
    ///
    /// A program that fails is restarted with backoff, without affecting other items. If it keeps
    /// failing, its item moves to a healthy member. After exit code 0, it doesn't run again until its
    /// item is reassigned.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    #[arg(requires = "item_source")]
    pub(super) items: Option<String>,
    /// Split --count shards across the members, and run on each member that has any
    #[arg(
        long,
        value_name = "KEYSPACE",
        group = "mode",
        help_heading = "Mode",
        requires = "count"
    )]
    pub(super) shards: Option<String>,
    /// Run on every member, giving each a unique index and the total count
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) dense: Option<String>,
    /// Run on a schedule, on one member at a time
    ///
    /// Takes five cron fields, six with leading seconds, a shortcut such as @daily, or an interval
    /// such as 90m. Runs never overlap, and the schedule continues after a failure. If a member
    /// can't start the program, another member takes the run.
    #[arg(
        long,
        value_name = "SCHEDULE",
        group = "mode",
        help_heading = "Mode",
        requires = "name"
    )]
    pub(super) every: Option<String>,

    /// With a lock or semaphore: give up after this long [default: wait indefinitely]
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with_all = modes_except(LOCK_MODES))]
    pub(super) wait: Option<Duration>,
    /// With a lock or semaphore: fail instead of waiting (silently with --quiet)
    ///
    /// On Kubernetes, if the holder's lease looks stale, --try and --wait take up to one TTL to find
    /// out whether it is still running.
    #[arg(long = "try", conflicts_with = "wait", conflicts_with_all = modes_except(LOCK_MODES))]
    pub(super) try_once: bool,
    /// With --semaphore: the number of permits (1 to 256), normally the same in every process
    #[arg(long, value_name = "N", conflicts_with_all = modes_except(&["semaphore"]))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(Semaphore::MAX_LIMIT)))]
    pub(super) limit: Option<u16>,
    /// With --semaphore: accept holders that use another --limit, to change it in a rolling deploy
    #[arg(long, conflicts_with_all = modes_except(&["semaphore"]))]
    pub(super) allow_other_limits: bool,
    /// With --items: a file that lists one item per line
    ///
    /// Blank lines, surrounding whitespace and lines that start with # are ignored. Replace the file
    /// atomically, for example with `mv`. If it becomes unreadable, invalid or zero bytes long, the
    /// current items keep running.
    #[arg(long, value_name = "PATH", group = "item_source", conflicts_with_all = modes_except(&["items"]))]
    pub(super) items_file: Option<PathBuf>,
    /// With --items: a shell command that prints one item per line
    ///
    /// Every member runs it at startup, and then one member repeats it. If a later run fails or takes
    /// more than 30s, the current items keep running. Succeeding with no output removes all items.
    #[arg(long, value_name = "COMMAND", group = "item_source", conflicts_with_all = modes_except(&["items"]))]
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new(), value_hint = ValueHint::CommandString)]
    pub(super) items_command: Option<String>,
    /// With --items: how often to reread the file or rerun the command
    #[arg(long, value_name = "DURATION", value_parser = positive_duration, default_value = "5s")]
    #[arg(conflicts_with_all = modes_except(&["items"]))]
    pub(super) refresh_every: Duration,
    /// With --shards or --items: give up work that makes no progress for this long [default: no limit]
    ///
    /// The program must run `coordinator checkpoint save` or `load` at least this often for its item,
    /// or for each of its shards, even when idle. Otherwise, it is killed and the stalled work moves
    /// to another member if there is one.
    #[arg(long, value_name = "DURATION", value_parser = positive_duration)]
    #[arg(conflicts_with_all = modes_except(&["shards", "items"]))]
    pub(super) stall_limit: Option<Duration>,
    /// With --shards: the total number of shards (1 to 16384); change it with `resize`
    #[arg(long, value_name = "N", conflicts_with_all = modes_except(&["shards"]))]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=MAX_SHARDS))]
    pub(super) count: Option<u16>,
    /// With --shards or --dense: restart or signal the program when its assignment changes
    ///
    /// After a signal, the program must read $COORDINATOR_FILE, stop any work it no longer owns,
    /// and write the revision to $COORDINATOR_ACK. If it doesn't within --drain-timeout, it is
    /// killed and restarted. The new assignment may be empty.
    #[arg(
        long,
        value_name = "ACTION",
        default_value = "restart",
        ignore_case = true
    )]
    #[arg(conflicts_with_all = modes_except(&["shards", "dense"]))]
    pub(super) on_change: OnChange,
    #[command(flatten)]
    pub(super) settings: MemberOptions,
    #[command(flatten)]
    pub(super) profile: ProfileOptions,

    /// The name of the schedule; required with --every
    #[arg(long, help_heading = ScheduleOptions::HEADING)]
    pub(super) name: Option<String>,
    #[command(flatten)]
    pub(super) schedule: ScheduleOptions,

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
        self.settings.log_filter()
    }
}

fn modes_except(allowed: &[&str]) -> impl Iterator<Item = &'static str> {
    let modes = ["elect", "items", "shards", "dense", "every"]
        .iter()
        .chain(LOCK_MODES);
    modes.copied().filter(|mode| !allowed.contains(mode))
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
