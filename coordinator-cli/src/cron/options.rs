//! Command-line options for `cron`.

use std::path::PathBuf;

use clap::ValueHint;

use crate::exec::{MemberOptions, ScheduleOptions};

const EXAMPLES: &str = "Examples:
  coordinator cron --check crontab
  coordinator cron --timeout 1h --drain-timeout 5m crontab

Example crontab:
  CRON_TZ=Europe/Berlin
  */5 * * * *  ./sync.sh
  @every 90m   ./refresh.sh
  # coordinator: name=backup timeout=2h retries=3 description=\"Nightly dump\"
  0 3 * * *    ./backup.sh

A `# coordinator:` comment overrides the flags for the job below it. It accepts
name, description, timeout, retries, retry-delay, retry-interrupted,
retry-unknown, jitter, skip-after, keep-runs, keep-output, tag-output and
time-zone. Use `none` to turn off timeout, jitter or skip-after.

A run lasts until all of its processes have exited, except for ssh-agent and
GnuPG's daemons. With the setting leave-daemons, it doesn't wait for any daemon.";

/// Run the jobs in a crontab, each on one member at a time
///
/// Start this command with the same file on every machine. Send SIGHUP to reload the file. Running
/// jobs finish first, and an invalid file leaves the current jobs in place. Send SIGUSR1 to start no
/// more runs, and exit once the current ones have finished.
///
/// Jobs inherit this process's user, environment, working directory and output. A job without a
/// name is identified by its command, so you can move its line or change its time.
#[derive(clap::Args)]
#[command(after_help = EXAMPLES)]
#[cfg_attr(not(unix), allow(dead_code, reason = "`cron` is Unix-only"))]
#[group(id = "cron")]
pub(crate) struct Options {
    /// The crontab to run
    #[arg(value_hint = ValueHint::FilePath, help_heading = None)]
    pub(super) file: PathBuf,
    /// Validate the file and list its jobs, without connecting to the store
    #[arg(long, help_heading = None)]
    pub(super) check: bool,
    /// Reload the file when its contents change, as a Kubernetes ConfigMap does without a signal
    #[arg(long, help_heading = None)]
    pub(super) watch: bool,
    /// Expect a user name before each command, as in /etc/crontab; it must be the current user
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
