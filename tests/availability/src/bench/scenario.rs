//! Measures one fault on one store.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};

use super::fault::Fault;
use super::{Row, label_of};
use crate::{DailyJobs, Fleet, History, Kind, Outage, Runner, sleep_until};

pub(super) const LEGEND: &str = "Each figure is the number of seconds without work after the store \
accepts connections again, for the worst of three elections or two shards. \"Kept\" means that no \
program stopped. The new lock is requested when the store returns. The jobs are due 1 s after the \
fault begins, and \"lost\" means that the run never starts.";

pub(super) const HEADER: &str =
    "| Store | Fault | Store down | Leaders | Shards | New lock | `--every` | `cron` |
|---|---|--:|--:|--:|--:|--:|--:|";

/// The cell for a run that never starts.
pub(super) const LOST: &str = "lost";

const ELECTIONS: [&str; 3] = ["first", "second", "third"];
const NEW_LOCK: &str = "new";
/// Spreads the leaders over a renewal cycle of 1 s or 3.3 s.
const STAGGER: Duration = Duration::from_millis(1_300);
/// A program can still stop this long after the store's return, or after its TTL.
const AFTERMATH: Duration = Duration::from_secs(12);
/// How long to wait for work to resume, in addition to a quarantine.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// What runs during the fault. etcd has no shards or jobs.
struct Work {
    shards: Vec<String>,
    jobs: Option<DailyJobs>,
}

pub(super) fn measure(binary: &Path, kind: Kind, fault: Fault) -> Result<Row> {
    let mut fleet = Fleet::start(binary, fault.setup(kind))?;
    run(&mut fleet, fault).map_err(|error| anyhow!("{error:#}\n{}", fleet.logs()))
}

fn run(fleet: &mut Fleet, fault: Fault) -> Result<Row> {
    let kind = fleet.store.kind();
    fleet.ttl = fault.ttl();
    if fault.is_lossless() {
        fleet.run("store lossless on")?;
    }
    let work = start_work(fleet)?;
    if let Some(jobs) = &work.jobs {
        let lead = Duration::from_secs(1);
        sleep_until(jobs.due.checked_sub(lead).unwrap_or(jobs.due));
    }
    let outage = fault.inject(&mut fleet.store)?;
    if kind == Kind::Etcd {
        fleet.etcd_contender(NEW_LOCK)?;
    } else {
        fleet.lock(NEW_LOCK)?;
    }

    sleep_until(outage.end.max(outage.start + fleet.ttl) + AFTERMATH);
    let deadline = outage.end + fault.setup(kind).max_ttl + PATIENCE;
    loop {
        let cells = cells(fleet, &work, outage)?;
        if cells.iter().all(Option::is_some) || Instant::now() > deadline {
            let never = || format!("over {}", outage.end.elapsed().as_secs());
            let down = seconds(outage.end - outage.start);
            let mut row = vec![label_of(kind), fault.label().to_owned(), down];
            row.extend(cells.into_iter().map(|it| it.unwrap_or_else(never)));
            return Ok(row);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Starts a leader and a standby for each election, and then the other work.
fn start_work(fleet: &mut Fleet) -> Result<Work> {
    let is_etcd = fleet.store.kind() == Kind::Etcd;
    for election in ELECTIONS {
        let began = Instant::now();
        for _ in 0..2 {
            if is_etcd {
                fleet.etcd_contender(election)?;
            } else {
                fleet.candidate(election)?;
            }
        }
        fleet.wait_for_holder(election)?;
        sleep_until(began + STAGGER);
    }
    if is_etcd {
        let (shards, jobs) = (Vec::new(), None);
        return Ok(Work { shards, jobs });
    }
    Ok(Work {
        shards: fleet.shard_owners("shards")?.into(),
        jobs: Some(fleet.daily_jobs(&[Runner::Every, Runner::Cron])?),
    })
}

/// Returns the result for each kind of work, or `None` if that work hasn't resumed.
fn cells(fleet: &Fleet, work: &Work, outage: Outage) -> Result<Vec<Option<String>>> {
    let blank = || Some(String::new());
    let Some(jobs) = &work.jobs else {
        // etcd's client doesn't promise to stop before its lease expires, so this isn't a failure.
        let history = fleet.unchecked_history()?;
        let note = history.check().map_or(", two holders", |()| "");
        let leaders = idle_time(&history, &ELECTIONS, outage).map(|it| it + note);
        let lock = idle_time(&history, &[NEW_LOCK], outage);
        return Ok(vec![leaders, blank(), lock, blank(), blank()]);
    };
    let history = fleet.history()?;
    let mut cells = vec![
        idle_time(&history, &ELECTIONS, outage),
        idle_time(&history, &work.shards, outage),
        idle_time(&history, &[NEW_LOCK], outage),
    ];
    for job in &jobs.names {
        cells.push(match history.start_of(job) {
            Some(start) => Some(seconds(start - outage.end.max(jobs.due))),
            None => fleet.is_given_up(job)?.then(|| LOST.to_owned()),
        });
    }
    Ok(cells)
}

fn idle_time(history: &History, resources: &[impl AsRef<str>], outage: Outage) -> Option<String> {
    let mut names = resources.iter().map(AsRef::as_ref);
    if names.clone().all(|it| history.is_kept_since(it, outage.start)) {
        return Some("kept".to_owned());
    }
    let worst = |worst: Duration, it| Some(worst.max(history.idle_since(it, outage.end)?));
    names.try_fold(Duration::ZERO, worst).map(seconds)
}

fn seconds(duration: Duration) -> String {
    format!("{:.1}", duration.as_secs_f64())
}
