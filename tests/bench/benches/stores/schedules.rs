//! The cost of 1,000 idle schedules in one `coordinator cron` process. The baseline is the same
//! command with one schedule. Requires Linux.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use coordinator_harness::Program;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use crate::figure::{Figure, Target, Unit};
use crate::programs::{cli, stop};
use crate::run::Effort;
use crate::usage::Usage;

/// The duration of the measurement.
const WATCHED: Duration = Duration::from_secs(120);
const QUICK: Duration = Duration::from_secs(10);
/// The time allowed for startup work after the last schedule is stored.
const SETTLE: Duration = Duration::from_secs(5);

/// Runs both processes concurrently. `url` returns the URL of a separate namespace for each.
pub(crate) async fn idle(effort: Effort, url: impl Fn(&str) -> String) -> Result<Vec<Figure>> {
    let baseline = start_cron(&url("one_schedule"), 1).await?;
    let ours = start_cron(&url("many_schedules"), 1000).await?;
    let (one, many) = (Usage::of(baseline.id()), Usage::of(ours.id()));
    sleep(SETTLE).await;
    let watched = if effort.is_quick { QUICK } else { WATCHED };
    let cpu = tokio::try_join!(one.cpu_percent(watched), many.cpu_percent(watched))?;
    let memory = (one.resident_mib()?, many.resident_mib()?);
    let connections = (one.connections()?, many.connections()?);
    tokio::try_join!(stop(baseline), stop(ours))?;
    let figure = |label, unit, pair, target| {
        Figure::paired(
            &format!("1,000 idle schedules (baseline: 1): {label}"),
            unit,
            &[pair],
            target,
        )
    };
    let mut figures = vec![
        figure("share of one core", Unit::Percent, cpu, Target::AtMost(2.0)),
        figure("resident MiB", Unit::Count, memory, Target::Nothing),
    ];
    if connections.1 > 0.0 {
        figures.push(figure("connections", Unit::Count, connections, Target::Nothing));
    }
    Ok(figures)
}

/// Starts `coordinator cron`, and waits until it has stored all its schedules.
async fn start_cron(url: &str, jobs: usize) -> Result<Program> {
    let crontab = NamedTempFile::new()?;
    let lines: Vec<_> = (0..jobs)
        .map(|job| format!("# coordinator: name=job-{job}\n0 0 1 1 * true {job}"))
        .collect();
    fs::write(&crontab, lines.join("\n"))?;
    let arguments = ["cron", "-q", "--group=default", "--time-zone=UTC"];
    let mut member = Program::start(cli(url)?.args(arguments).arg(crontab.path()))?;
    loop {
        let exit = timeout(Duration::from_secs(1), member.end()).await;
        ensure!(exit.is_err(), "`coordinator cron` exited");
        let listed = cli(url)?.args(["schedules", "--json"]).output()?.stdout;
        if String::from_utf8(listed)?.matches(r#""cron":"#).count() == jobs {
            return Ok(member);
        }
    }
}
