//! The simulator's command line. Run it with `cargo xtask sim`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this is a command-line tool")]

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use coordinator_sim::faults::Class;
use coordinator_sim::many::{Failure, Job, Progress, Result, SAMPLE, compare, run_all};
use coordinator_sim::report::{FailureReport, ShrunkReport, Summary, batch_command, progress_line};
use coordinator_sim::run::{Plan, run};
use coordinator_sim::shrink::shrink;
use coordinator_sim::trace::Keep;
use coordinator_sim::worlds::Kind;

/// The interval between progress lines when stderr is not a terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);
/// The interval between progress updates on a terminal.
const REDRAW_EVERY: Duration = Duration::from_millis(500);
/// The time limit for shrinking a failing schedule.
const SHRINK_FOR: Duration = Duration::from_secs(60);

/// Simulates fleets under random faults and checks invariants at every step.
#[derive(Debug, Parser)]
#[command(name = "cargo xtask sim")]
struct Options {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 2_000)]
    seeds: u64,
    /// Run for this many minutes instead of a fixed number of seeds.
    #[arg(long, conflicts_with = "seeds")]
    minutes: Option<u64>,
    /// First seed. Defaults to the current time in milliseconds, so every run uses new seeds. The
    /// first line of output shows how to rerun them.
    #[arg(long)]
    first: Option<u64>,
    /// Run only this seed, and check that it replays exactly.
    #[arg(long)]
    seed: Option<u64>,
    /// Print every event. Requires `--seed`.
    #[arg(long, requires = "seed")]
    trace: bool,
    /// Number of threads. Defaults to the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Run only worlds of this kind: leases, shards, dense, static, two-groups,
    /// bus, votes, live, weighted, semaphore, rw-lock, multi-lock, items, operator or
    /// schedules.
    #[arg(long)]
    only: Option<Kind>,
    /// Inject only the faults with these numbers. Requires `--seed`.
    #[arg(long, requires = "seed", value_delimiter = ',')]
    keep: Option<Vec<usize>>,
    /// Inject only these fault classes, such as `Crash,HalfOpen`. Requires `--seed`.
    #[arg(long, requires = "seed", value_delimiter = ',')]
    classes: Option<Vec<Class>>,
    /// Minimum and maximum fault duration in seconds, such as `0.5,5`. Requires `--seed`.
    #[arg(long, requires = "seed", value_parser = seconds)]
    lasting: Option<(Duration, Duration)>,
    /// Stop at the first violation without shrinking its schedule.
    #[arg(long)]
    until_violation: bool,
    /// Print only the result line.
    #[arg(long)]
    quiet: bool,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let outcome = match options.seed {
        Some(seed) => one(&options, seed),
        None => all(&options),
    };
    match outcome {
        Ok((Some(failure), tried)) => {
            println!(
                "violated {} seed={} tried={tried}",
                failure.violation.invariant, failure.seed
            );
            ExitCode::from(1)
        }
        Ok((None, 0)) => {
            eprintln!("sim: no seeds were run");
            ExitCode::from(2)
        }
        Ok((None, tried)) => {
            println!("clean seeds={tried}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("sim: {error}");
            ExitCode::from(2)
        }
    }
}

/// Parses `MIN,MAX`, in seconds.
fn seconds(text: &str) -> std::result::Result<(Duration, Duration), String> {
    let duration = |text: &str| {
        let seconds: f64 = text.parse().map_err(|_| format!("`{text}` is not a number"))?;
        Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string())
    };
    let (min, max) = text.split_once(',').ok_or("expected two numbers, separated by a comma")?;
    let (min, max) = (duration(min)?, duration(max)?);
    if min > max {
        return Err("the minimum must not exceed the maximum".to_owned());
    }
    Ok((min, max))
}

/// The failure, if any, and the number of seeds that were run.
type Outcome = io::Result<(Option<Failure>, u64)>;

fn one(options: &Options, seed: u64) -> Outcome {
    let plan = Plan {
        seed,
        only: options.only,
        classes: options.classes.clone(),
        lasting: options.lasting,
        keep: options.keep.clone(),
        trace: if options.trace { Keep::All } else { Keep::Last },
    };
    let result = run(&plan)?;
    if options.trace && !options.quiet && result.violation.is_none() {
        for line in &result.history.lines {
            println!("{line}");
        }
    }
    if !options.quiet {
        println!(
            "world `{}`, {} faults, {} lines, trace {:016x}",
            plan.kind(),
            plan.schedule().len(),
            result.history.count,
            result.history.digest.unwrap_or(0)
        );
    }
    let violation = match result.violation {
        Some(violation) => violation,
        None => match compare(&plan)? {
            Some(difference) => difference,
            None => return Ok((None, 1)),
        },
    };
    let failure = Failure { seed, violation };
    print_report(options, &plan, &failure)?;
    Ok((Some(failure), 1))
}

/// Returns the current time in milliseconds, for use as the first seed. The simulator runs fewer
/// than 1,000 seeds per second, so consecutive runs never reuse a seed.
fn fresh() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

fn all(options: &Options) -> Outcome {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let first = options.first.unwrap_or_else(fresh);
    let limit = options.minutes.map(|minutes| Duration::from_secs(60 * minutes));
    let seeds = limit.map_or(options.seeds, |_| u64::MAX);
    let job = Job {
        seeds: first..first.saturating_add(seeds),
        limit,
        only: options.only,
        jobs: options.jobs.unwrap_or(cores),
        sample: SAMPLE,
    };
    if !options.quiet {
        println!("$ {}", batch_command(&job));
    }
    let began = Instant::now();
    let result = watched(options, &job, began)?;
    if !options.quiet {
        let took = began.elapsed();
        println!("{}", Summary { result: &result, took });
    }
    let Some(failure) = result.failure else {
        return Ok((None, result.tried));
    };
    let plan = Plan { only: options.only, ..Plan::new(failure.seed) };
    print_report(options, &plan, &failure)?;
    Ok((Some(failure), result.tried))
}

/// Runs all seeds, and prints progress periodically.
fn watched(options: &Options, job: &Job, began: Instant) -> io::Result<Result> {
    let (progress, done) = (&Progress::default(), &AtomicBool::new(false));
    thread::scope(|scope| {
        if !options.quiet {
            let seeds = options.minutes.is_none().then_some(options.seeds);
            scope.spawn(move || show(progress, done, seeds, began));
        }
        let result = run_all(job, progress);
        done.store(true, Ordering::Release);
        result
    })
}

fn show(progress: &Progress, done: &AtomicBool, seeds: Option<u64>, began: Instant) {
    let terminal = io::stderr().is_terminal();
    let every = if terminal { REDRAW_EVERY } else { LINE_EVERY };
    let mut next = began + every;
    while !done.load(Ordering::Acquire) {
        thread::sleep(Duration::from_millis(50));
        if Instant::now() < next {
            continue;
        }
        next += every;
        let (tried, simulated) = progress.so_far();
        let line = progress_line(tried, seeds, simulated, began.elapsed());
        if terminal {
            eprint!("\r{line}\x1b[K");
            // A failure to show progress must not stop the run.
            drop(io::stderr().flush());
        } else {
            eprintln!("{line}");
        }
    }
    if terminal {
        eprint!("\r\x1b[K");
    }
}

/// Prints a failure report and shrinks the schedule.
fn print_report(options: &Options, plan: &Plan, failure: &Failure) -> io::Result<()> {
    if options.quiet {
        return Ok(());
    }
    // Rerun the seed with tracing enabled.
    let plan = Plan { trace: if options.trace { Keep::All } else { Keep::Last }, ..plan.clone() };
    let history = run(&plan)?.history;
    println!("{}", FailureReport { plan: &plan, failure, history: &history });
    if options.until_violation || plan.keep.is_some() {
        return Ok(());
    }
    let unwritten = Plan { trace: Keep::Nothing, ..plan };
    let shrunk = shrink(&unwritten, &failure.violation, SHRINK_FOR)?;
    println!("{}", ShrunkReport { plan: &unwritten, shrunk: &shrunk });
    Ok(())
}
