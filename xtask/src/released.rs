//! Runs the programs of past releases, which are named `released_<release>_<program>`.
//!
//! Each release has a `Cargo.toml` in `tests/released`, and its programs are read from git.
//! `cargo xtask released` type-checks them against the workspace and runs a few.
//! `cargo xtask packages` works outside the checkout, against the output of `cargo package`. It
//! type-checks each program with only the features that it needs, and then runs them all.
//!
//! The programs use real Postgres and Redis servers where needed. Most must
//! exit successfully, and [`Run::of`] lists the exceptions. The demos run in memory. The
//! manifests' `example` entries are only compiled.

mod compile;
mod coverage;
mod manifest;
pub(crate) mod sources;

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};
use std::{env, panic, thread};

use coordinator_servers::{Binaries, Folder, Postgres, Template};

pub(crate) use self::compile::{all as compile, list_libraries};
pub(crate) use self::manifest::Release;
use crate::artifacts::Artifact;
use crate::error::Error;
use crate::examples::LIMIT;
use crate::process;
use crate::provision::{Servers, Store};

/// The demo input file, relative to the programs' working directory.
const COMMITS: &str = "tests/released/855debd/examples/data/commits.csv";

/// `cargo xtask released`.
pub(crate) fn check() -> Result<(), Error> {
    if !sources::has_history("the released programs")? {
        return Ok(());
    }
    list_libraries()?;
    compile()?;
    run_linked()
}

/// Runs the programs that [`compile()`] linked.
pub(crate) fn run_linked() -> Result<(), Error> {
    if !sources::has_history("running the released programs")? {
        return Ok(());
    }
    run(&compile::linked()?, Folder::new(None)?.path())
}

/// Runs the programs in the directory `outside`. The demos need their sources in its
/// `tests/released`.
pub(crate) fn run(programs: &[Artifact], outside: &Path) -> Result<(), Error> {
    if programs.is_empty() {
        return Err(Error::Unexpected("no released program was built".into()));
    }
    flush(programs)?;
    let stores = Stores::start()?;
    // The demos saturate the CPU, so they don't run alongside programs that hold real leases.
    let (demos, others): (Vec<_>, Vec<_>) = programs.iter().partition(|it| name(it) == "demo");
    // Programs that use a server may have to join within a 500 ms TTL. Each one runs alone so that
    // it doesn't compete with dozens of other programs that are starting up.
    let (on_servers, others): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|it| name(it).starts_with("postgres_") || name(it).starts_with("redis_"));
    let alone = on_servers.into_iter().map(|program| vec![program]);
    let (mut passed, mut failed) = (0, Vec::new());
    for batch in alone.chain([others, demos]) {
        let runs = batch.into_iter().filter_map(|program| {
            let run = Run::of(program, &stores);
            if run.is_none() {
                println!("skipped {}: its server is not available", program.name);
            }
            run
        });
        for result in concurrently(runs, outside) {
            match result {
                Ok(()) => passed += 1,
                Err(error) => failed.push(error.to_string()),
            }
        }
    }
    let skipped = programs.len() - passed - failed.len();
    println!("released programs: {passed} passed, {} failed, {skipped} skipped", failed.len());
    if failed.is_empty() { Ok(()) } else { Err(Error::Unexpected(failed.join("; "))) }
}

/// Writes the new executables to disk. They total over a gigabyte, and while the kernel writes them
/// in the background, a page fault can stall a program or server for longer than its TTL.
fn flush(programs: &[Artifact]) -> Result<(), Error> {
    programs.iter().try_for_each(|program| {
        let file = File::options().append(true).open(&program.executable);
        let flushed = file.and_then(|file| file.sync_all());
        flushed.map_err(Error::io(format!("flush {}", program.name)))
    })
}

/// Returns a program's name without the release prefix.
fn name(program: &Artifact) -> &str {
    program.name.splitn(3, '_').last().unwrap_or_default()
}

fn concurrently(runs: impl Iterator<Item = Run>, outside: &Path) -> Vec<Result<(), Error>> {
    thread::scope(|scope| {
        let threads: Vec<_> = runs.map(|run| scope.spawn(|| run.check(outside))).collect();
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.map(|result| result.unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    })
}

struct Stores {
    postgres: Option<Servers>,
    redis: Option<Servers>,
    /// The service creates tables and never drops them, so it must not use a developer's server.
    for_service: Option<Postgres>,
}

impl Stores {
    fn start() -> Result<Self, Error> {
        let postgres = Servers::if_available(Store::Postgres)?;
        let for_service = match Binaries::find() {
            Ok(binaries) => Some(Postgres::start(&Template::make(binaries)?, &[])?),
            Err(error) if env::var_os("CI").is_some() => return Err(error.into()),
            Err(_) => None,
        };
        Ok(Self { postgres, redis: Servers::if_available(Store::Redis)?, for_service })
    }

    fn url(&self, store: Store) -> Option<OsString> {
        let servers = match store {
            Store::Postgres => &self.postgres,
            Store::Redis => &self.redis,
        };
        servers.as_ref()?.url(store)
    }
}

enum Expected {
    /// The program exits successfully.
    Success,
    /// The program exits successfully after a long computation.
    SlowSuccess,
    /// The program prints this text, and never exits.
    Prints(&'static str),
    /// The program prints nothing, and exits only on an error.
    KeepsRunning,
}

struct Run {
    name: String,
    command: Command,
    expected: Expected,
}

impl Run {
    /// Determines how to run a program and what to expect from it. Returns `None` if it needs a
    /// server that is not available.
    fn of(program: &Artifact, stores: &Stores) -> Option<Self> {
        let mut command = Command::new(&program.executable);
        let expected = match name(program) {
            "readme_election" => {
                command.env("DATABASE_URL", format!("sqlite:{}.db", program.name));
                Expected::Prints("run the jobs that are due")
            }
            "readme_leader" => {
                command.env("DATABASE_URL", format!("sqlite:{}.db", program.name));
                Expected::Prints("running due jobs")
            }
            "readme_bus" => Expected::Prints("4711 costs 999 cents"),
            "readme_shards" => Expected::KeepsRunning,
            "demo" => {
                command.args(["--input", COMMITS]);
                Expected::SlowSuccess
            }
            "service" => {
                command.env("DATABASE_URL", stores.for_service.as_ref()?.url());
                command.envs([("LISTEN", "127.0.0.1:0"), ("RUST_LOG", "info")]);
                Expected::Prints("cleaned up")
            }
            name if name.starts_with("postgres_") => {
                command.env("COORDINATOR_URL", stores.url(Store::Postgres)?);
                Expected::Success
            }
            name if name.starts_with("redis_") => {
                command.env("COORDINATOR_URL", stores.url(Store::Redis)?);
                Expected::Success
            }
            _ => Expected::Success,
        };
        Some(Self { name: program.name.clone(), command, expected })
    }

    /// Runs the program, and prints its output only if it fails.
    fn check(mut self, outside: &Path) -> Result<(), Error> {
        let log = outside.join(format!("{}.log", self.name));
        let file = File::create(&log).and_then(|file| Ok((file.try_clone()?, file)));
        let (out, err) = file.map_err(Error::io(format!("write {}", log.display())))?;
        let command = self.command.current_dir(outside);
        command.stdin(Stdio::null()).stdout(out).stderr(err);
        let result = match self.expected {
            Expected::Success => process::run_for(command, LIMIT),
            Expected::SlowSuccess => process::run_for(command, 5 * LIMIT),
            Expected::Prints(text) => process::run_until_it_prints(command, text, LIMIT),
            Expected::KeepsRunning => keeps_running(command),
        };
        result.inspect_err(|error| {
            let output = fs::read(&log).unwrap_or_default();
            println!("{error}\n{}", String::from_utf8_lossy(&output));
        })
    }
}

fn keeps_running(command: &mut Command) -> Result<(), Error> {
    match process::run_for(command, LIMIT / 20) {
        Err(Error::TimedOut { .. }) => Ok(()),
        Ok(()) => Err(Error::Unexpected(format!("`{}` exited", process::line(command)))),
        failed => failed,
    }
}
