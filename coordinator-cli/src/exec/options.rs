//! Command-line options for `exec`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Arg, ArgGroup, ValueEnum, ValueHint};

use super::settings::{MemberOptions, ScheduleOptions};
use crate::values::duration;

/// The shard list must fit in one environment variable, which Linux limits to 128 KiB.
const MAX_SHARDS: i64 = 16_384;

const EXAMPLES: &str = "Examples:
  coordinator exec --elect scheduler -- ./scheduler.py
  coordinator exec --lock deploy --wait 5m -- make deploy
  coordinator exec --shards orders --count 64 -- node worker.js
  coordinator exec --dense feeds -- ./poll.sh
  coordinator exec --every '0 3 * * *' --name backup -- ./backup.sh
  coordinator exec --every 90m --name sync --timeout 1h --retries 3 -- ./sync.sh

Environment passed to the program:
  COORDINATOR_TOKEN     Fencing token; send it with every write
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
  COORDINATOR_SOCKET    Used by `coordinator checkpoint load` and `save` (--shards)

Exits with the program's exit code (128+N if killed by signal N), or:
  1    Invalid setting or other error
  2    Invalid arguments
  69   Could not connect, authenticate or write to the store at startup
  75   Could not acquire the lock (--try, --wait)
  76   Lost the lock while the program was running
  126  The program could not be executed
  127  The program was not found";

/// Run a program as the leader, under a lock, on a set of shards, or on a schedule
///
/// The program receives SIGTERM when it should stop. Its process group is killed before another
/// process can acquire the lease, even if `coordinator` itself is suspended or killed. Press Ctrl-C
/// twice to kill it immediately.
///
/// SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the program. If it isn't running,
/// SIGQUIT stops `coordinator` and the others are ignored.
///
/// Durations look like 500ms, 30s, 5m, 2h or 7d. A bare number means seconds.
#[derive(clap::Args)]
#[command(
    after_help = EXAMPLES,
    next_help_heading = "Settings",
    override_usage = "coordinator exec <MODE> [OPTIONS] -- <PROGRAM>...",
    group = ArgGroup::new("mode").required(true),
    mut_args = restrict_schedule_flag,
)]
#[cfg_attr(not(unix), allow(dead_code, reason = "`exec` is Unix-only"))]
pub(crate) struct Options {
    /// Run only on the leader of this election, while other members stand by
    ///
    /// If leadership is lost, the program is stopped and this member becomes a standby.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) elect: Option<String>,
    /// Acquire this lock and run once
    ///
    /// If the lock is lost, the program is stopped and the exit code is 76. This mode doesn't join
    /// the group, so `members` and `drain` don't see the process.
    #[arg(long, value_name = "NAME", group = "mode", help_heading = "Mode")]
    pub(super) lock: Option<String>,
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

    /// With --lock: give up after this long [default: wait indefinitely]
    #[arg(long, value_name = "DURATION", value_parser = duration, conflicts_with_all = modes_except(&["lock"]))]
    pub(super) wait: Option<Duration>,
    /// With --lock: fail immediately if the lock is held (silently with --quiet)
    #[arg(long = "try", conflicts_with = "wait", conflicts_with_all = modes_except(&["lock"]))]
    pub(super) try_once: bool,
    /// With --shards: the total number of shards (1 to 16384); can't be changed later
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
    let modes = ["elect", "lock", "shards", "dense", "every"];
    modes.into_iter().filter(|mode| !allowed.contains(mode))
}

fn restrict_schedule_flag(flag: Arg) -> Arg {
    if flag.get_help_heading() == Some(ScheduleOptions::HEADING) {
        flag.conflicts_with_all(modes_except(&["every"]))
    } else {
        flag
    }
}
