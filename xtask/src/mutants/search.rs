//! Runs the simulation against a mutant until an invariant is violated.

use std::io::Read;
use std::ops::Range;
use std::panic::resume_unwind;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant};

use super::list::Mutant;
use crate::error::Error;
use crate::process;

/// How long a simulation can run before it is considered stuck.
const LIMIT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The result of running the simulation against one mutant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The simulation detected the mutant.
    Caught {
        /// The violated invariant.
        invariant: String,
        /// The seed of the failing run.
        seed: u64,
        /// The number of runs tried.
        tried: u64,
    },
    /// No run found a violation.
    Clean {
        /// The number of runs.
        seeds: u64,
    },
    /// The simulation produced no result, for the given reason.
    Inconclusive(String),
}

impl Verdict {
    /// Parses the last line of the simulation's output.
    pub(crate) fn read(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let number = |key: &str, word: Option<&str>| -> Option<u64> {
            word?.strip_prefix(key)?.strip_prefix('=')?.parse().ok()
        };
        match words.next()? {
            "violated" => {
                let invariant = words.next()?.to_owned();
                let seed = number("seed", words.next())?;
                let tried = number("tried", words.next())?;
                Some(Self::Caught { invariant, seed, tried })
            }
            "clean" => {
                let seeds = number("seeds", words.next())?;
                Some(Self::Clean { seeds })
            }
            _ => None,
        }
    }

    /// Returns an error message unless an expected invariant caught the mutant.
    pub(crate) fn failure(&self, mutant: &Mutant) -> Option<String> {
        match self {
            Self::Caught { invariant, .. } => {
                let matches = mutant.caught_by.contains(&invariant.as_str());
                let expected = mutant.caught_by.join(" or ");
                (!matches).then(|| format!("caught by {invariant}, expected {expected}"))
            }
            Self::Clean { seeds } => Some(format!("survived {seeds} seeds")),
            Self::Inconclusive(why) => Some(format!("no verdict: {why}")),
        }
    }
}

/// Runs the simulation in every world with no mutant enabled.
pub(crate) fn baseline(program: &Path, seeds: u64) -> Verdict {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    verdict(simulation(program, 0..seeds, cores).env_remove("COORDINATOR_MUTANT"))
}

/// Runs the simulation in the mutant's world with the mutant enabled. If a seed violates an
/// invariant that the mutant doesn't list, the search continues with the next seed.
pub(crate) fn search(program: &Path, number: usize, mutant: &Mutant, seeds: u64) -> Verdict {
    let (mut first, mut unexpected) = (0, None);
    loop {
        let mut command = simulation(program, first..seeds, 1);
        command.args(["--only", mutant.world]);
        match verdict(command.env("COORDINATOR_MUTANT", number.to_string())) {
            Verdict::Caught { invariant, seed, tried } => {
                let is_expected = mutant.caught_by.contains(&invariant.as_str());
                let tried = first + tried;
                let caught = Verdict::Caught { invariant, seed, tried };
                if is_expected || seed + 1 >= seeds {
                    return caught;
                }
                (first, unexpected) = (seed + 1, Some(caught));
            }
            clean @ Verdict::Clean { .. } => return unexpected.unwrap_or(clean),
            inconclusive @ Verdict::Inconclusive(_) => return inconclusive,
        }
    }
}

fn simulation(program: &Path, seeds: Range<u64>, jobs: usize) -> Command {
    let mut command = Command::new(program);
    // Use fixed seeds so that results are comparable between runs.
    command.args(["--until-violation", "--quiet", "--first", &seeds.start.to_string()]);
    command.args(["--seeds", &(seeds.end - seeds.start).to_string(), "--jobs", &jobs.to_string()]);
    command.current_dir(process::root()).stdin(Stdio::null());
    command
}

fn verdict(command: &mut Command) -> Verdict {
    // Discard stderr. Mutants can cause panics, and we only need the verdict.
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    match output(command) {
        Ok(output) => {
            let last = output.lines().rfind(|line| !line.trim().is_empty());
            let verdict = last.and_then(Verdict::read);
            verdict
                .unwrap_or_else(|| Verdict::Inconclusive(format!("unexpected last line {last:?}")))
        }
        Err(error) => Verdict::Inconclusive(error.to_string()),
    }
}

fn output(command: &mut Command) -> Result<String, Error> {
    let mut child = command.spawn().map_err(Error::io("start the simulation"))?;
    let stdout = child.stdout.take();
    let reader = thread::spawn(move || {
        let mut text = Vec::new();
        let read = stdout.map(|mut stdout| stdout.read_to_end(&mut text));
        read.transpose().map(|_| text)
    });
    wait_for_exit(&mut child)?;
    let read = reader.join().map_err(|_| Error::Unexpected("the reader panicked".to_owned()))?;
    let text = read.map_err(Error::io("read the simulation's output"))?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn wait_for_exit(child: &mut Child) -> Result<(), Error> {
    let started = Instant::now();
    loop {
        if child.try_wait().map_err(Error::io("wait for the simulation"))?.is_some() {
            return Ok(());
        }
        if started.elapsed() >= LIMIT {
            let ended = child.kill().and_then(|()| child.wait());
            ended.map_err(Error::io("kill the simulation"))?;
            let error = format!("timed out after {LIMIT:?}");
            return Err(Error::Unexpected(error));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Calls `work` for each index in `0..count` in parallel, and returns the results in index order.
pub(crate) fn on_all_cores<T: Send>(count: usize, work: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let next = AtomicUsize::new(0);
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let one_core = || {
        let mut done = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            if at >= count {
                return done;
            }
            done.push((at, work(at)));
        }
    };
    let mut done: Vec<(usize, T)> = thread::scope(|scope| {
        let cores: Vec<_> = (0..cores.min(count.max(1))).map(|_| scope.spawn(one_core)).collect();
        // Propagate panics, or a missing result could be mistaken for a caught mutant.
        let joined = cores.into_iter().map(ScopedJoinHandle::join);
        joined.flat_map(|done| done.unwrap_or_else(|panic| resume_unwind(panic))).collect()
    });
    done.sort_by_key(|(at, _)| *at);
    done.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "planted")]
    fn a_worker_panic_fails_the_run() {
        on_all_cores(4, |at| assert_ne!(at, 2, "planted"));
    }

    const MUTANT: Mutant = Mutant {
        name: "m",
        world: "leases",
        rules: &["T1"],
        description: "Nothing.",
        caught_by: &["ONE-LEADER"],
        edits: &[],
    };

    #[test]
    fn parses_a_violation_and_its_seed() {
        let caught = Verdict::read("violated ONE-LEADER seed=17 tried=4").unwrap();
        assert_eq!(
            caught,
            Verdict::Caught { invariant: "ONE-LEADER".to_owned(), seed: 17, tried: 4 }
        );
        assert_eq!(caught.failure(&MUTANT), None);
    }

    #[test]
    fn a_mutant_must_be_caught_by_an_expected_invariant() {
        let clean = Verdict::read("clean seeds=1000").unwrap();
        assert_eq!(clean.failure(&MUTANT).as_deref(), Some("survived 1000 seeds"));
        let other = Verdict::read("violated ONE-OWNER seed=1 tried=1").unwrap();
        assert_eq!(
            other.failure(&MUTANT).as_deref(),
            Some("caught by ONE-OWNER, expected ONE-LEADER")
        );
    }

    #[test]
    fn other_lines_are_not_verdicts() {
        assert_eq!(Verdict::read("seed 4: 12 faults"), None);
        assert_eq!(Verdict::read("violated ONE-LEADER"), None);
    }

    #[test]
    fn results_are_in_index_order() {
        assert_eq!(on_all_cores(5, |at| at * 2), [0, 2, 4, 6, 8]);
        assert!(on_all_cores(0, |at| at).is_empty());
    }
}
