//! Command-line options for `cron`.

pub(super) mod keys;

use std::path::PathBuf;

use clap::ValueHint;

use crate::exec::{MemberOptions, ScheduleOptions};

const EXAMPLES: &str = "Examples:
  coordinator cron --check crontab
  coordinator cron --group billing --timeout 1h --drain-timeout 5m crontab

Example crontab:
  CRON_TZ=Europe/Berlin
  # coordinator: name=sync
  */5 * * * *  ./sync.sh
  # coordinator: name=backup timeout=2h retries=3 description=\"Nightly dump\"
  0 3 * * *    ./backup.sh";

const DETAILS: &str = "A run lasts until all of its processes exit, so set leave-daemons on a job \
that starts a daemon.

Signals:
  SIGHUP   Reload the file, or keep the current jobs if it is invalid
  SIGUSR1  Let the current runs finish, and then exit";

/// Run the jobs in a crontab, each on one member at a time
///
/// Start this command with the same file on every machine. Jobs inherit its user, environment,
/// working directory and output.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES, after_long_help = long_help())]
#[cfg_attr(not(unix), allow(dead_code, reason = "`cron` is Unix-only"))]
#[group(id = "cron")]
pub(crate) struct Options {
    /// The crontab to run
    #[arg(value_hint = ValueHint::FilePath, help_heading = None)]
    pub(super) file: PathBuf,
    /// Validate the file and list its jobs, without using the store
    ///
    /// Pass the same flags as when you run the file, because --time-zone, --on-failure and --system
    /// affect the result.
    #[arg(long, help_heading = None)]
    pub(super) check: bool,
    /// Reload the file whenever its contents change
    ///
    /// Use this for a Kubernetes ConfigMap, which changes without a signal.
    #[arg(long, help_heading = None)]
    pub(super) watch: bool,
    /// Expect a user name before each command, as in /etc/crontab
    ///
    /// It must be the current user.
    #[arg(long, help_heading = None)]
    pub(super) system: bool,
    #[command(flatten)]
    pub(super) defaults: ScheduleOptions,
    #[command(flatten)]
    pub(super) member: MemberOptions,
}

impl Options {
    pub(crate) fn log_filter(&self) -> &'static str {
        self.member.log_filter()
    }
}

fn long_help() -> String {
    let settings = format!(
        "A `# coordinator:` comment names the job below it, and can override the flags. It accepts \
         {}. Use `none` to turn off {}.",
        keys::list_all("and"),
        keys::list_accepting_none("or")
    );
    [EXAMPLES, settings.as_str(), DETAILS].join("\n\n")
}
