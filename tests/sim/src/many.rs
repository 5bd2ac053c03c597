//! Runs many seeds on several threads.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use super::figures::Figures;
use super::observer::Violation;
use super::run::{Plan, run};
use super::trace::{History, Keep};
use super::worlds::Kind;

/// Every `SAMPLE`th seed is rerun twice with tracing, and the two traces must match. The number is
/// prime so that the sample covers every kind of world.
pub const SAMPLE: u64 = 101;

/// The parameters of a batch of runs.
#[derive(Debug, Clone)]
pub struct Job {
    /// The seeds to run.
    pub seeds: Range<u64>,
    /// The time limit, after which no new seeds are started.
    pub limit: Option<Duration>,
    /// The kind of world to run. If `None`, it is derived from each seed.
    pub only: Option<Kind>,
    /// The number of threads.
    pub jobs: usize,
    /// Rerun every nth seed to check that it replays exactly. 0 disables the check.
    pub sample: u64,
}

/// A seed that violated an invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The violation.
    pub violation: Violation,
}

/// The outcome of a batch of runs.
#[derive(Debug, Default)]
pub struct Result {
    /// The failure with the lowest seed among those found.
    pub failure: Option<Failure>,
    /// How many seeds were run.
    pub tried: u64,
    /// How many seeds were replayed and compared.
    pub replayed: u64,
    /// The combined statistics of all runs.
    pub figures: Figures,
}

/// The progress of a batch of runs.
#[derive(Debug, Default)]
pub struct Progress {
    tried: AtomicU64,
    simulated: AtomicU64,
}

impl Progress {
    /// Returns the number of seeds run and the total simulated time.
    pub fn so_far(&self) -> (u64, Duration) {
        let simulated = Duration::from_millis(self.simulated.load(Ordering::Relaxed));
        (self.tried.load(Ordering::Relaxed), simulated)
    }
}

struct Shared<'a> {
    job: &'a Job,
    began: Instant,
    next: AtomicU64,
    stop: AtomicBool,
    progress: &'a Progress,
    result: Mutex<Result>,
}

/// Runs all seeds, stopping at the first failure.
///
/// # Errors
/// Fails if a Tokio runtime cannot be created.
pub fn run_all(job: &Job, progress: &Progress) -> io::Result<Result> {
    let shared = Shared {
        job,
        began: Instant::now(),
        next: AtomicU64::new(job.seeds.start),
        stop: AtomicBool::new(false),
        progress,
        result: Mutex::default(),
    };
    thread::scope(|scope| {
        let threads = (0..job.jobs.max(1)).map(|_| scope.spawn(|| work(&shared)));
        let threads: Vec<_> = threads.collect();
        for thread in threads {
            match thread.join() {
                Ok(done) => done?,
                Err(panic) => std::panic::resume_unwind(panic),
            }
        }
        Ok::<(), io::Error>(())
    })?;
    let result = shared.result.into_inner();
    Ok(result.unwrap_or_else(PoisonError::into_inner))
}

fn work(shared: &Shared<'_>) -> io::Result<()> {
    let mut figures = Figures::default();
    let in_time = || {
        let limit = shared.job.limit;
        limit.is_none_or(|limit| shared.began.elapsed() < limit)
    };
    while !shared.stop.load(Ordering::Acquire) && in_time() {
        let seed = shared.next.fetch_add(1, Ordering::AcqRel);
        if !shared.job.seeds.contains(&seed) {
            break;
        }
        let plan = Plan { only: shared.job.only, ..Plan::new(seed) };
        let result = run(&plan)?;
        let mut violation = result.violation;
        figures.add(&result.figures);
        shared.progress.tried.fetch_add(1, Ordering::Relaxed);
        let millis = u64::try_from(result.figures.simulated.as_millis()).unwrap_or(0);
        shared.progress.simulated.fetch_add(millis, Ordering::Relaxed);
        let sampled = shared.job.sample > 0 && seed.is_multiple_of(shared.job.sample);
        if violation.is_none() && sampled {
            violation = compare(&plan)?;
            lock(&shared.result).replayed += 1;
        }
        lock(&shared.result).tried += 1;
        if let Some(violation) = violation {
            fail(shared, Failure { seed, violation });
        }
    }
    lock(&shared.result).figures.add(&figures);
    Ok(())
}

fn lock(result: &Mutex<Result>) -> std::sync::MutexGuard<'_, Result> {
    result.lock().unwrap_or_else(PoisonError::into_inner)
}

fn fail(shared: &Shared<'_>, failure: Failure) {
    shared.stop.store(true, Ordering::Release);
    let mut result = lock(&shared.result);
    let first = result.failure.as_ref();
    if first.is_none_or(|first| failure.seed < first.seed) {
        result.failure = Some(failure);
    }
}

/// Runs a seed twice and reports where the runs differ. A difference is a failure in itself because
/// violations must be replayable.
///
/// # Errors
/// Fails if a Tokio runtime cannot be created.
pub fn compare(plan: &Plan) -> io::Result<Option<Violation>> {
    let traced = |keep| {
        let plan = Plan { trace: keep, ..plan.clone() };
        run(&plan).map(|result| result.history)
    };
    let (one, other) = (traced(Keep::Last)?, traced(Keep::Last)?);
    if one.digest == other.digest {
        return Ok(None);
    }
    let (one, other) = (traced(Keep::All)?, traced(Keep::All)?);
    Ok(Some(Violation {
        invariant: "SAME-SEED-SAME-RUN",
        what: difference(&one, &other),
        at: Duration::ZERO,
    }))
}

fn difference(one: &History, other: &History) -> String {
    let mut pairs = one.lines.iter().zip(&other.lines);
    match pairs.find(|(one, other)| one != other) {
        Some((one, other)) => format!("the runs diverge: `{one}` vs. `{other}`"),
        None => format!("{} lines in one run, {} in another", one.count, other.count),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_runs_that_differ_are_distinguished() {
        let history = |lines: &[&str]| History {
            lines: lines.iter().map(ToString::to_string).collect(),
            digest: Some(1),
            count: lines.len() as u64,
        };
        let (one, other) = (history(&["a", "b"]), history(&["a", "c"]));
        assert_eq!(difference(&one, &other), "the runs diverge: `b` vs. `c`");
        let longer = history(&["a", "b", "c"]);
        assert_eq!(difference(&one, &longer), "2 lines in one run, 3 in another");
    }
}
