//! Runs many seeds of the simulation in parallel.

use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::thread;
use std::time::Instant;

use clap::Parser;
use coordinator_backend_kit::Mutex;
use coordinator_clockless_sim::sim::{Counts, Simulation};

/// Later failures are only counted.
const MAX_PRINTED_FAILURES: u64 = 20;

/// Simulates fleets on a store without a clock.
#[derive(Debug, Parser)]
struct Arguments {
    /// The number of consecutive seeds to run
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Print each fault, write and grant of one seed
    #[arg(long, conflicts_with = "seeds")]
    trace: bool,
}

#[derive(Default)]
struct Totals {
    counts: Counts,
    failures: u64,
}

fn main() -> ExitCode {
    let Arguments { seeds, seed, trace } = Arguments::parse();
    let first = seed.unwrap_or_else(|| rand::random_range(0..1 << 40));
    println!("clockless-sim --seeds {seeds} --seed {first}");
    let simulation = Simulation { is_traced: trace, ..Simulation::default() };
    let (began, offsets, totals) = (Instant::now(), Mutex::new(0..seeds), Mutex::default());
    let next = || offsets.lock().next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, NonZeroUsize::get) {
            scope.spawn(|| {
                while let Some(offset) = next() {
                    run(simulation, first.wrapping_add(offset), &totals);
                }
            });
        }
    });
    let Totals { counts, failures } = &*totals.lock();
    for (what, count) in counts {
        println!("{count:>12}  {what}");
    }
    println!("{failures} of {seeds} seeds failed in {:.1?}", began.elapsed());
    ExitCode::from(u8::from(*failures > 0))
}

fn run(simulation: Simulation, seed: u64, totals: &Mutex<Totals>) {
    let outcome = simulation.run(seed);
    let mut totals = totals.lock();
    let failure = match outcome {
        Ok(report) => {
            for (what, count) in report.counts {
                *totals.counts.entry(what).or_default() += count;
            }
            let Some(first) = report.violations.first() else {
                return;
            };
            *totals.counts.entry(first.invariant).or_default() += 1;
            format!("violates {}: {}", first.invariant, first.details)
        }
        Err(error) => format!("cannot start: {error}"),
    };
    totals.failures += 1;
    if totals.failures <= MAX_PRINTED_FAILURES {
        println!("seed {seed} {failure}");
        println!(
            "  replay: cargo run --release -p coordinator-clockless-sim -- --seed {seed} --trace"
        );
    }
}
