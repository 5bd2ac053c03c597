//! Compares the idle cost and the takeover times of two builds of the command.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::idle::{Idle, cpu_nanos, descendants};
use super::{Row, label_of};
use crate::fleet::MAX_WAIT;
use crate::observer::job_command;
use crate::{Fleet, Kind, Member, Setup};

pub(super) const LEGEND: &str = "Both builds idle at the same time, each on its own store, and \
take turns at takeovers. CPU time and memory (PSS) include the helper processes. Takeover times \
are medians.";

pub(super) const HEADER: &str = "| Store | Measurement | Baseline | This build | Ratio |
|---|---|--:|--:|--:|";

const ITEMS: usize = 100;
const ROUNDS: usize = 9;
/// Lets a standby start waiting, and the previous round's processes exit.
const SETTLE_TIME: Duration = Duration::from_millis(700);

/// `binaries` are the baseline and the build to compare with it.
pub(super) fn measure(binaries: [&Path; 2], kind: Kind) -> Result<Vec<Row>> {
    // The kernel maps more of a file that is in its cache, so give both builds the same state.
    let directory = tempfile::tempdir()?;
    let [baseline, build] = [0, 1].map(|at| {
        let copy = directory.path().join(format!("coordinator-{at}"));
        fs::copy(binaries[at], &copy)?;
        Fleet::start(&copy, Setup::of(kind))
    });
    let mut fleets = [baseline?, build?];
    let results = run(&mut fleets);
    let logs = || fleets[0].logs() + &fleets[1].logs();
    let results = results.map_err(|error| anyhow!("{error:#}\n{}", logs()))?;
    let rows = results.into_iter().map(|(label, [old, new])| {
        let [old, new, ratio] = [old, new, new / old].map(|it| format!("{it:.2}"));
        vec![label_of(kind), label, old, new, ratio]
    });
    Ok(rows.collect())
}

fn run(fleets: &mut [Fleet; 2]) -> Result<Vec<(String, [f64; 2])>> {
    let mut results = Vec::new();
    for process in Idle::ALL {
        let members = [process.start(&mut fleets[0])?, process.start(&mut fleets[1])?];
        let pids = [0, 1].map(|at| fleets[at].pid(members[at]));
        let cpu = Idle::rates(|| Ok([cpu_nanos(pids[0])?, cpu_nanos(pids[1])?]))?;
        let label = process.label();
        results.push((format!("Idle {label}: CPU ms/s"), cpu.map(|it| it / 1e6)));
        let memory = [mebibytes(pids[0])?, mebibytes(pids[1])?];
        results.push((format!("Idle {label}: MiB"), memory));
        for (fleet, member) in fleets.iter_mut().zip(members) {
            fleet.stop(member);
        }
    }
    for (label, items) in [("an election".into(), 0), (format!("{ITEMS} items"), ITEMS)] {
        for signal in [Signal::SIGTERM, Signal::SIGKILL] {
            let mut times = [Vec::new(), Vec::new()];
            for round in 0..ROUNDS {
                for (fleet, times) in fleets.iter_mut().zip(&mut times) {
                    let name = format!("{signal}-{items}-{round}");
                    times.push(takeover(fleet, &name, items, signal)?);
                }
            }
            let medians = times.map(|mut times| {
                times.sort();
                times[ROUNDS / 2].as_secs_f64() * 1e3
            });
            results.push((format!("Takeover of {label} after {signal}: ms"), medians));
        }
    }
    Ok(results)
}

/// Returns the time from signaling one of two members until the other has started all of its work.
/// The work is an election if `items` is 0.
fn takeover(fleet: &mut Fleet, name: &str, items: usize, signal: Signal) -> Result<Duration> {
    let mut list = String::new();
    for item in 0..items {
        writeln!(list, "{item}")?;
    }
    fleet.write("items", &list)?;
    let mode = match items {
        0 => vec!["--elect", name],
        _ => vec!["--items", name, "--items-file", "items"],
    };
    let script = job_command(&format!("{name}-$$")) + "; exec sleep 1000";
    let arguments = [&mode[..], &["--", "sh", "-c", &script]].concat();
    let before = fleet.history()?.jobs.len();
    let (total, shared) = (items.max(1), items / 2);

    let first = fleet.spawn("exec", &arguments)?;
    await_starts(fleet, before + total)?;
    let second = fleet.spawn("exec", &arguments)?;
    fleet.wait_for_log(second, "waiting")?;
    await_starts(fleet, before + total + shared)?;
    thread::sleep(SETTLE_TIME);
    let began = Instant::now();
    send(fleet, first, signal)?;
    await_starts(fleet, before + 2 * total)?;
    let elapsed = began.elapsed();
    fleet.stop(first);
    fleet.stop(second);
    Ok(elapsed)
}

fn send(fleet: &Fleet, member: Member, signal: Signal) -> Result<()> {
    Ok(kill(Pid::from_raw(fleet.pid(member).cast_signed()), signal)?)
}

/// Polls far more often than [`Fleet::wait_for`], because a takeover can take milliseconds.
fn await_starts(fleet: &Fleet, count: usize) -> Result<()> {
    let deadline = Instant::now() + MAX_WAIT;
    while fleet.history()?.jobs.len() < count {
        ensure!(Instant::now() < deadline, "timed out waiting for programs");
        thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

fn mebibytes(pid: u32) -> Result<f64> {
    let mut total = 0.0;
    for pid in descendants(pid)? {
        let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup"))?;
        let mut words = text.split_whitespace().skip_while(|it| *it != "Pss:");
        total += words.nth(1).context("no PSS")?.parse::<f64>()? / 1024.0;
    }
    Ok(total)
}
