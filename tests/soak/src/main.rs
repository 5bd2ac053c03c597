//! The soak test's command line. Run it with `cargo xtask soak`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this is a command-line tool")]

use std::process::ExitCode;

#[cfg(unix)]
fn main() -> ExitCode {
    unix::main()
}

#[cfg(not(unix))]
fn main() -> ExitCode {
    println!("the soak test requires Unix, because it kills and suspends processes");
    ExitCode::SUCCESS
}

#[cfg(unix)]
mod unix {
    use std::io;
    use std::path::PathBuf;
    use std::process::ExitCode;
    use std::time::{Duration, SystemTime};

    use clap::Parser;
    use coordinator_soak::{Plan, Store, Verdict, run};

    /// Runs node processes against a real server under random faults, and checks their guarantees.
    #[derive(Debug, Parser)]
    #[command(name = "cargo xtask soak")]
    struct Options {
        /// Total run time, including startup and shutdown.
        #[arg(long, default_value_t = 30)]
        minutes: u64,
        /// Store to test: `postgres`, `redis` or `sqlite`.
        #[arg(long, default_value = "postgres")]
        backend: Store,
        /// Seed for the fault schedule. Random by default.
        #[arg(long)]
        seed: Option<u64>,
        /// Path to a `test-node` built from another version. Half of the nodes run it, and each
        /// node switches versions when it restarts.
        #[arg(long, value_name = "PROGRAM")]
        beside: Option<PathBuf>,
        /// Print each fault.
        #[arg(long)]
        trace: bool,
    }

    pub(super) fn main() -> ExitCode {
        match soak(&Options::parse()) {
            Ok(verdict) => print_verdict(&verdict),
            Err(error) => {
                eprintln!("soak: {error}");
                ExitCode::from(2)
            }
        }
    }

    fn soak(options: &Options) -> io::Result<Verdict> {
        let ours = std::env::current_exe()?;
        let program = format!("test-node{}", std::env::consts::EXE_SUFFIX);
        let plan = Plan {
            length: Duration::from_secs(60 * options.minutes),
            store: options.backend,
            seed: options.seed.unwrap_or_else(any_seed),
            program: ours.with_file_name(program),
            other_version: options.beside.clone(),
            trace: options.trace,
        };
        let (store, minutes) = (options.backend, options.minutes);
        println!("soak on {store:?}: {minutes} minutes, seed {}", plan.seed);
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(run(&plan, |line| println!("{line}")))
    }

    fn any_seed() -> u64 {
        let age = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        age.map_or(0, |age| u64::from(age.subsec_micros()))
    }

    fn print_verdict(verdict: &Verdict) -> ExitCode {
        for line in &verdict.findings {
            println!("  {line}");
        }
        for line in &verdict.violations {
            println!("  violated: {line}");
        }
        if verdict.violations.is_empty() {
            println!("clean");
            return ExitCode::SUCCESS;
        }
        println!("{} violations", verdict.violations.len());
        ExitCode::from(1)
    }
}
