//! Formats batch summaries and failure reports.

use std::fmt;
use std::time::Duration;

use super::faults::Class;
use super::figures::{Figures, Longest};
use super::many::{Failure, Job, Result};
use super::run::Plan;
use super::shrink::Shrunk;
use super::trace::History;

/// Displays a batch's statistics, one per line.
#[derive(Debug)]
pub struct Summary<'a> {
    /// The outcome of the runs.
    pub result: &'a Result,
    /// The elapsed real time.
    pub took: Duration,
}

impl fmt::Display for Summary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { result, took } = self;
        let figures = &result.figures;
        let rate = per_second(result.tried, *took);
        writeln!(
            f,
            "{} seeds in {:.1?}, {rate:.1} seeds/s; {} replayed and compared",
            result.tried, took, result.replayed
        )?;
        writeln!(
            f,
            "{:.1} h simulated, {:.2} h per second",
            hours(figures.simulated),
            hours(figures.simulated) / took.as_secs_f64().max(f64::MIN_POSITIVE)
        )?;
        write_faults(f, figures)?;
        writeln!(f, "elections held: {}", figures.elections)?;
        writeln!(f, "shards moved: {}", figures.moved)?;
        writeln!(f, "processes started: {}", figures.starts)?;
        writeln!(f, "events handled exactly once: {}", figures.handled)?;
        let (received, gaps) = (figures.received, figures.gaps);
        writeln!(f, "messages received: {received}, gaps reported: {gaps}")?;
        writeln!(
            f,
            "lock names deleted: {}, granted again: {}, stale writes rejected afterward: {}",
            figures.removed, figures.regranted, figures.stale_writes
        )?;
        writeln!(
            f,
            "while draining: {} locks acquired, {} messages published, {} drain guards cut short",
            figures.locked_in_drain, figures.published_in_drain, figures.guards_cut_short
        )?;
        writeln!(f, "permits and shared locks acquired: {}", figures.admitted)?;
        writeln!(f, "stalls detected: {}", figures.stalls)?;
        let (controls, resets) = (figures.controls, figures.resets);
        writeln!(f, "controls changed: {controls}, checkpoint resets: {resets}")?;
        write_longest(f, "leaderless", figures.leaderless)?;
        write_longest(f, "unowned", figures.unowned)?;
        let settled = figures.settled_within;
        writeln!(f, "longest recovery after the last fault: {settled:.1?}")?;
        writeln!(f, "invariant checks: {}", figures.checks)
    }
}

fn write_longest(f: &mut fmt::Formatter<'_>, what: &str, longest: Longest) -> fmt::Result {
    let Longest { ever, healed } = longest;
    writeln!(f, "longest time {what}: {ever:.1?} overall, {healed:.1?} after the last fault")
}

fn write_faults(f: &mut fmt::Formatter<'_>, figures: &Figures) -> fmt::Result {
    let all: u64 = figures.faults.values().sum();
    writeln!(f, "faults injected: {all}")?;
    for class in Class::ALL {
        let count = figures.faults.get(&class).copied().unwrap_or(0);
        writeln!(f, "  {count:>8}  {class}")?;
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "the rate is only displayed")]
fn per_second(count: u64, took: Duration) -> f64 {
    count as f64 / took.as_secs_f64().max(f64::MIN_POSITIVE)
}

fn hours(duration: Duration) -> f64 {
    duration.as_secs_f64() / 3_600.0
}

/// Formats a progress line.
pub fn progress_line(tried: u64, of: Option<u64>, simulated: Duration, took: Duration) -> String {
    let of = of.map_or_default(|of| format!(" of {of}"));
    format!(
        "{tried}{of} seeds, {:.1} seeds/s, {:.2} simulated hours per second",
        per_second(tried, took),
        hours(simulated) / took.as_secs_f64().max(f64::MIN_POSITIVE)
    )
}

/// Returns the command that runs the same seeds again.
pub fn batch_command(job: &Job) -> String {
    let first = job.seeds.start;
    let many = match job.limit {
        Some(limit) => format!("--minutes {}", limit.as_secs() / 60),
        None => format!("--seeds {}", job.seeds.end - first),
    };
    let only = job.only.map(|kind| format!(" --only {kind}"));
    let only = only.unwrap_or_default();
    format!("cargo xtask sim --first {first} {many}{only}")
}

/// Returns the command that replays a plan.
pub fn command(plan: &Plan) -> String {
    let only = plan.only.map(|kind| format!(" --only {kind}"));
    let keep = plan.keep.as_ref().map(|keep| {
        let numbers: Vec<String> = keep.iter().map(ToString::to_string).collect();
        format!(" --keep {}", numbers.join(","))
    });
    let classes = plan.classes.as_ref().map(|classes| {
        let names: Vec<String> = classes.iter().map(|class| format!("{class:?}")).collect();
        format!(" --classes {}", names.join(","))
    });
    let lasting = plan
        .lasting
        .map(|(min, max)| format!(" --lasting {},{}", min.as_secs_f64(), max.as_secs_f64()));
    let parts = [only, classes, lasting, keep];
    let parts: String = parts.into_iter().flatten().collect();
    format!("cargo xtask sim --seed {}{parts}", plan.seed)
}

/// A report on a failed run.
#[derive(Debug)]
pub struct FailureReport<'a> {
    /// The plan of the run.
    pub plan: &'a Plan,
    /// The failure.
    pub failure: &'a Failure,
    /// The last lines of its trace.
    pub history: &'a History,
}

impl fmt::Display for FailureReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plan, failure, history } = self;
        for line in &history.lines {
            writeln!(f, "{line}")?;
        }
        writeln!(f)?;
        writeln!(f, "{}", failure.violation)?;
        writeln!(f, "seed {}, world `{}`", plan.seed, plan.kind())?;
        writeln!(f, "replay with: {}", command(plan))
    }
}

/// A report on a shrunk schedule.
#[derive(Debug)]
pub struct ShrunkReport<'a> {
    /// The original plan.
    pub plan: &'a Plan,
    /// The result of shrinking.
    pub shrunk: &'a Shrunk,
}

impl fmt::Display for ShrunkReport<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { plan, shrunk } = self;
        let all = plan.schedule();
        writeln!(
            f,
            "shrunk from {} faults to {} in {} runs:",
            all.len(),
            shrunk.keep.len(),
            shrunk.runs
        )?;
        for fault in all.iter().filter(|fault| shrunk.keep.contains(&fault.number)) {
            writeln!(f, "{fault}")?;
        }
        writeln!(f, "{}", shrunk.violation)?;
        let plan = Plan { keep: Some(shrunk.keep.clone()), ..(*plan).clone() };
        writeln!(f, "replay with: {}", command(&plan))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worlds::Kind;

    #[test]
    fn the_replay_command_includes_every_option() {
        let mut plan = Plan::new(7);
        assert_eq!(command(&plan), "cargo xtask sim --seed 7");
        plan.only = Some(Kind::Bus);
        plan.keep = Some(vec![3, 17]);
        assert_eq!(command(&plan), "cargo xtask sim --seed 7 --only bus --keep 3,17");
        plan.keep = None;
        plan.classes = Some(vec![Class::Crash, Class::HalfOpen]);
        plan.lasting = Some((Duration::from_millis(500), Duration::from_secs(5)));
        assert_eq!(
            command(&plan),
            "cargo xtask sim --seed 7 --only bus --classes Crash,HalfOpen --lasting 0.5,5"
        );
    }
}
