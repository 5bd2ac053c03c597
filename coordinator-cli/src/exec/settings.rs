//! Options that `exec` and `cron` share.

#![cfg_attr(not(unix), allow(dead_code, reason = "running programs requires Unix"))]

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::ensure;
use coordinator_node::Schedule;

use crate::values::{address, duration};

/// Added to the library's timeouts, so that the supervisor acts before the library cancels it.
const MARGIN: Duration = Duration::from_secs(2);
/// The supervisor kills a run that has timed out. If it can't, the library must not start another.
const TIMEOUT_GRACE: Duration = Duration::from_hours(365 * 24);

#[derive(Clone, clap::Args)]
#[command(next_help_heading = "Settings")]
pub(crate) struct MemberOptions {
    /// Lease length and failover time
    ///
    /// Must be between 200ms and the store's max_ttl (30s by default).
    /// If renewals fail, the program receives SIGTERM at 70% of the TTL and SIGKILL at 85%.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "10s")]
    pub(crate) ttl: Duration,
    /// Time a program gets to stop
    ///
    /// In a shutdown or handoff, a scheduled run receives SIGTERM after this long, and any other
    /// program receives it immediately.
    #[arg(long, value_name = "DURATION", value_parser = duration, default_value = "10s")]
    pub(crate) drain_timeout: Duration,
    /// Print only warnings and errors
    #[arg(long, short)]
    pub(super) quiet: bool,
    /// This process's unique name in the group [default: HOST-PID, or HOST-RANDOM-PID in a
    /// container]
    #[arg(long, value_name = "NAME", hide_short_help = true)]
    pub(super) member: Option<String>,
    /// Serve /healthz, /readyz, /leader and /metrics on IP:PORT, or on a port of localhost
    #[arg(long, value_name = "ADDRESS", value_parser = address)]
    #[arg(hide_short_help = true)]
    pub(super) listen: Option<SocketAddr>,
    /// Time between SIGTERM and SIGKILL [default: the drain timeout]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(hide_short_help = true)]
    pub(super) kill_after: Option<Duration>,
    /// On this signal, let the current scheduled runs finish, and then exit
    #[arg(long, value_name = "SIGNAL", ignore_case = true)]
    #[arg(hide_short_help = true)]
    pub(super) finish_on: Option<FinishOn>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub(super) enum FinishOn {
    #[value(alias = "sigusr1")]
    Usr1,
    #[value(alias = "sigusr2")]
    Usr2,
}

impl MemberOptions {
    pub(crate) fn log_filter(&self) -> &'static str {
        // Silence the node's clock warning and failure log. The warning's advice only applies to
        // Rust programs, and the failure log duplicates our own error. kube logs every failed request.
        if self.quiet {
            "warn,coordinator_node::runtime::clock=off,coordinator_node::runtime::failures=off,\
             kube_client=off"
        } else {
            "warn,coordinator_node::runtime::clock=off,coordinator_node::runtime::failures=off,\
             kube_client=off,coordinator::=info,coordinator_node::schedule=info,\
             coordinator_node::runtime::recovery=info,\
             coordinator_node::election::handover=info"
        }
    }

    pub(super) fn kill_after(&self) -> Duration {
        self.kill_after.unwrap_or(self.drain_timeout)
    }

    /// Returns how long the library must wait for a program to exit or acknowledge a change.
    pub(super) fn stop_timeout(&self) -> Duration {
        self.drain_timeout.max(self.kill_after()) + MARGIN
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = Self::HEADING)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(crate) struct ScheduleOptions {
    /// A time zone, such as Europe/Berlin [default: UTC]
    #[arg(long, value_name = "ZONE")]
    pub(crate) time_zone: Option<String>,
    /// Time limit for each attempt [default: no limit]
    ///
    /// The program receives SIGTERM, then SIGKILL after --kill-after.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub(crate) timeout: Option<Duration>,
    /// Retries after a failure or timeout
    ///
    /// A retry is dropped if the next run would start first.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) retries: u32,
    /// The first retry's delay, which then doubles [default: 10s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(hide_short_help = true)]
    pub(crate) retry_delay: Option<Duration>,
    /// Also retry a run that a shutdown or crash cut short
    ///
    /// The program must be safe to repeat. Includes --retry-unknown.
    #[arg(long, hide_short_help = true)]
    pub(crate) retry_interrupted: bool,
    /// Retry a run whose record the store may have lost, but not an interrupted run
    ///
    /// Usually, the run was due during an outage and never started. After a restore from a backup,
    /// it may already have run.
    #[arg(long, hide_short_help = true)]
    pub(crate) retry_unknown: bool,
    /// A shell command to run when an attempt fails or a run is given up
    ///
    /// Its variables include COORDINATOR_SCHEDULE, COORDINATOR_DETAIL and COORDINATOR_WILL_RETRY.
    #[arg(long, value_name = "COMMAND", hide_short_help = true)]
    pub(crate) on_failure: Option<String>,
    /// Skip runs that are overdue by more than this (at least 1s) [default: catch up on the latest
    /// missed run]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(hide_short_help = true)]
    pub(crate) skip_after: Option<Duration>,
    /// Delay each run by a random amount up to this long
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    #[arg(hide_short_help = true)]
    pub(crate) jitter: Option<Duration>,
    /// What the job does, as shown by `schedules` and the status page
    #[arg(long, value_name = "TEXT", hide_short_help = true)]
    pub(crate) description: Option<String>,
    /// Start each line of a job's output with its name in brackets
    #[arg(long, hide_short_help = true)]
    pub(crate) tag_output: bool,
    /// Store the last 2 KB of a failed run's output in its history
    ///
    /// Anyone who can read the store or the status page can see it, including any secrets.
    #[arg(long, hide_short_help = true)]
    pub(crate) keep_output: bool,
    /// How many runs to keep in the history (1 to 250) [default: 50]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=250))]
    #[arg(hide_short_help = true)]
    pub(crate) keep_runs: Option<u8>,
    /// Whether a crontab job's run ends without waiting for its daemons.
    #[arg(skip)]
    pub(crate) leave_daemons: bool,
}

impl ScheduleOptions {
    pub(super) const HEADING: &str = "Schedule";

    pub(crate) fn zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    /// Validates everything except the time zone, which is checked with the expression.
    pub(crate) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.skip_after.is_none_or(|limit| limit >= Duration::from_secs(1)),
            "--skip-after must be at least 1s"
        );
        ensure!(self.timeout != Some(Duration::ZERO), "--timeout must be greater than zero");
        ensure!(
            self.keep_runs.is_none_or(|count| (1..=250).contains(&count)),
            "--keep-runs must be between 1 and 250"
        );
        Ok(())
    }

    pub(super) fn apply(&self, schedule: Schedule, member: &MemberOptions) -> Schedule {
        let mut schedule = schedule
            .time_zone(self.zone())
            .skip_after(self.skip_after.unwrap_or(Duration::MAX))
            .retries(self.retries)
            .jitter(self.jitter.unwrap_or_default())
            .finish_timeout(member.drain_timeout)
            .timeout_grace(TIMEOUT_GRACE);
        if let Some(text) = &self.description {
            schedule = schedule.description(text);
        }
        if let Some(timeout) = self.timeout {
            schedule = schedule.timeout(timeout);
        }
        if let Some(delay) = self.retry_delay {
            schedule = schedule.retry_delay(delay);
        }
        if self.retry_interrupted {
            schedule = schedule.retry_interrupted();
        }
        if self.retry_unknown {
            schedule = schedule.retry_unknown();
        }
        if let Some(count) = self.keep_runs {
            schedule = schedule.keep_runs(count.into());
        }
        schedule
    }
}
