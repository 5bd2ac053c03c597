//! `coordinator cron`: runs each job in a crontab as a schedule.

#[cfg(unix)]
mod bookkeeper;
#[cfg(unix)]
mod changes;
#[cfg(unix)]
mod check;
#[cfg(unix)]
mod command;
#[cfg(unix)]
mod crontab;
#[cfg(unix)]
mod departure;
#[cfg(unix)]
mod description;
#[cfg(unix)]
mod detachment;
#[cfg(unix)]
mod dropped_retry;
#[cfg(unix)]
mod job;
#[cfg(unix)]
mod lineage;
mod options;
#[cfg(unix)]
mod retention;
#[cfg(unix)]
mod rollout;
#[cfg(unix)]
mod runner;
#[cfg(unix)]
mod succession;
#[cfg(unix)]
mod survey;
#[cfg(unix)]
mod transition;
#[cfg(unix)]
mod variables;
#[cfg(unix)]
mod worker;

use std::process::ExitCode;

pub(crate) use self::options::Options;
use crate::target::Target;

#[cfg(unix)]
pub(crate) async fn run(target: &Target, options: &Options) -> anyhow::Result<ExitCode> {
    use crate::exec::{Role, Supervisor, run_member, untracked_reason};

    options.defaults.check()?;
    // Report an invalid --time-zone once instead of on every line.
    coordinator_node::Calendar::new("@daily", options.defaults.zone())?;
    let (jobs, text) = crontab::load(options, crate::log::print_line)?;
    if let Some(reason) = untracked_reason() {
        crate::log::print_line(&format!(
            "warning: cannot track processes that leave a job's process group, as `timeout` and \
             `setsid` do, so they can outlive its run: {reason}"
        ));
    }
    if options.check {
        check::print(&jobs)?;
        return Ok(ExitCode::SUCCESS);
    }
    target.require_group()?;
    let is_blank = runner::is_blank(&jobs, &text);
    let changes = changes::Changes::new(options.watch.then_some(&options.file), text);
    let work = async |supervisor: &Supervisor| {
        let supervisor = &supervisor.with_alerts(&options.defaults);
        runner::run(supervisor, options, jobs, is_blank, changes).await?;
        Ok(None)
    };
    Box::pin(run_member(target, &options.member, Role::Cron, work)).await
}

#[cfg(not(unix))]
pub(crate) async fn run(_: &Target, _: &Options) -> anyhow::Result<ExitCode> {
    anyhow::bail!("`cron` requires Unix process groups; on Windows, use WSL")
}
