//! Measures what a process costs while nothing happens.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use jiff::{SignedDuration, Timestamp};

use super::{Row, label_of};
use crate::{Fleet, Kind, Member, Setup};

pub(super) const LEGEND: &str = "Each row is one idle process, alone on its store for 30 s. \
Requests are counted at a proxy, where a batch counts as one. CPU time includes the helper \
processes.";

pub(super) const HEADER: &str = "| Store | Process | Requests/s | Bytes/s | CPU ms/s |
|---|---|--:|--:|--:|";

const JOBS: usize = 1_000;
/// Covers the work that follows startup, such as writing the history and releasing leases.
const WARM_UP: Duration = Duration::from_secs(15);
const WINDOW: Duration = Duration::from_secs(30);
const CRON_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn measure(binary: &Path, kind: Kind) -> Result<Vec<Row>> {
    let mut fleet = Fleet::start(binary, Setup::of(kind))?;
    run(&mut fleet).map_err(|error| anyhow!("{error:#}\n{}", fleet.logs()))
}

fn run(fleet: &mut Fleet) -> Result<Vec<Row>> {
    let measure = |process: Idle| {
        let (member, label) = (process.start(fleet)?, process.label());
        let [requests, bytes, nanos] = Idle::rates(|| {
            let (requests, bytes) = fleet.store.traffic();
            Ok([requests, bytes, cpu_nanos(fleet.pid(member))?])
        })?;
        ensure!(fleet.is_running(member), "{label} exited");
        fleet.stop(member);
        Ok(vec![
            label_of(fleet.store.kind()),
            label.to_owned(),
            format!("{requests:.1}"),
            format!("{bytes:.0}"),
            format!("{:.2}", nanos / 1e6),
        ])
    };
    Idle::ALL.into_iter().map(measure).collect()
}

/// A process that has nothing to do.
#[derive(Clone, Copy)]
pub(super) enum Idle {
    Leader,
    ShardOwner,
    Cron,
}

impl Idle {
    pub(super) const ALL: [Self; 3] = [Self::Leader, Self::ShardOwner, Self::Cron];

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Leader => "`exec --elect`",
            Self::ShardOwner => "`exec --shards`",
            Self::Cron => "`cron`, 1,000 daily jobs",
        }
    }

    pub(super) fn start(self, fleet: &mut Fleet) -> Result<Member> {
        match self {
            Self::Leader => {
                let leader = fleet.candidate("idle")?;
                fleet.wait_for_holder("idle").map(|_| leader)
            }
            Self::ShardOwner => {
                let owner = fleet.holder(&["--shards", "idle", "--count", "16"], "idle")?;
                fleet.wait_for_holder("idle/0").map(|_| owner)
            }
            Self::Cron => {
                let due = Timestamp::now().checked_add(SignedDuration::from_hours(12))?;
                let mut crontab = String::from("CRON_TZ=UTC\n");
                for job in 0..JOBS {
                    writeln!(crontab, "# coordinator: name=job-{job}")?;
                    writeln!(crontab, "{} true {job}", due.strftime("%-M %-H * * *"))?;
                }
                fleet.write("crontab", &crontab)?;
                let cron = fleet.spawn("cron", &["crontab"])?;
                fleet.wait_for_schedules(CRON_TIMEOUT, |all| all.len() == JOBS)?;
                Ok(cron)
            }
        }
    }

    /// Returns how much each counter grows per second, after a warm-up.
    #[expect(clippy::cast_precision_loss, reason = "the counts are small")]
    pub(super) fn rates<const N: usize>(
        counters: impl Fn() -> Result<[u64; N]>,
    ) -> Result<[f64; N]> {
        thread::sleep(WARM_UP);
        let (began, before) = (Instant::now(), counters()?);
        thread::sleep(WINDOW);
        let (elapsed, after) = (began.elapsed().as_secs_f64(), counters()?);
        Ok(std::array::from_fn(|at| after[at].saturating_sub(before[at]) as f64 / elapsed))
    }
}

/// Returns the CPU time of the running threads of a process and its descendants. The counters in
/// `/proc/PID/stat` are too coarse for an idle process.
pub(super) fn cpu_nanos(pid: u32) -> Result<u64> {
    let mut total = 0;
    for pid in descendants(pid)? {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let stat = fs::read_to_string(thread?.path().join("schedstat"))?;
            let running = stat.split(' ').next().context("malformed schedstat")?;
            total += running.parse::<u64>()?;
        }
    }
    Ok(total)
}

/// Returns a process and its descendants.
pub(super) fn descendants(pid: u32) -> Result<Vec<u32>> {
    let mut all = vec![pid];
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        for child in fs::read_to_string(thread?.path().join("children"))?.split_whitespace() {
            all.extend(descendants(child.parse()?)?);
        }
    }
    Ok(all)
}
