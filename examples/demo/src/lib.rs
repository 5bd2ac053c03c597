//! Runs a sharded workload while nodes join, leave, crash, pause and disconnect, then checks that
//! the result matches a single-process run.
//!
//! Run it with `cargo run -p coordinator-demo`. Add `-- --help` for the options. The `servers`
//! feature adds Postgres and Redis, and the `mysql` and `kubernetes` features add those stores.
//!
//! | module | purpose |
//! |---|---|
//! | `work` | the application code, as you would write it |
//! | `memory` | runs nodes as tasks in virtual time |
//! | `on_store` | runs nodes as processes against a real store |
//! | `postgres`, `redis`, `mysql`, `kubernetes` | store-specific application code (`projection`) and storage |
//! | `faults`, `chaos` | schedules and injects faults |
//! | `observer`, `moves`, `watch`, `checkpoints` | monitors the fleet |
//! | `verdict` | checks the result |
//! | `state`, `view`, `screen`, `terminal` | draws the display |
//! | `failover`, `picture` | draws the README's picture |

#![cfg_attr(
    not(all(unix, feature = "servers")),
    allow(dead_code, reason = "some items are only used by a fleet of processes")
)]

mod chaos;
mod checkpoints;
#[cfg(test)]
mod dependency_tests;
mod director;
mod failover;
mod faults;
mod fleet;
mod input;
#[cfg(all(unix, feature = "kubernetes"))]
mod kubernetes;
mod ledger;
mod memory;
mod moves;
#[cfg(all(unix, feature = "mysql"))]
mod mysql;
mod observer;
#[cfg(all(unix, feature = "servers"))]
mod on_store;
mod options;
mod picture;
#[cfg(all(unix, feature = "servers"))]
mod postgres;
#[cfg(all(unix, feature = "servers"))]
mod redis;
mod run;
mod sampler;
mod screen;
mod source;
mod state;
mod terminal;
mod verdict;
mod view;
mod watch;
mod work;
mod world;

use std::io::{self, IsTerminal, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::mpsc;

use anyhow::Context;
use clap::Parser;
use coordinator_node::signal;

use crate::failover::Failover;
use crate::options::{Options, Speed, StoreUrl};
use crate::picture::Picture;
use crate::run::{Ended, Run};
use crate::screen::Screen;

/// Exit code if verification fails.
const UNEQUAL: u8 = 1;
/// Exit code if the flags or the input are invalid, or the store is not available.
const UNUSABLE: u8 = 2;
/// Exit code if the user or a signal interrupted the run.
const INTERRUPTED: u8 = 130;

/// The default speed of virtual time on a terminal.
const LIVE_SPEED: Speed = Speed::Times(10.0);

/// Runs the demo with the command-line arguments and returns its exit code.
pub fn main() -> ExitCode {
    let options = Options::parse();
    #[cfg(all(unix, feature = "servers"))]
    if let Some(name) = &options.as_node {
        return on_store::run_node(name, &options);
    }
    match demonstrate(&options) {
        Ok(code) => code,
        Err(error) if is_closed_pipe(&error) => ExitCode::from(INTERRUPTED),
        Err(error) => {
            // If this write fails too, the exit code still reports the error.
            writeln!(io::stderr(), "error: {error:#}").ok();
            ExitCode::from(UNUSABLE)
        }
    }
}

fn demonstrate(options: &Options) -> anyhow::Result<ExitCode> {
    let store = options.store()?;
    let run = Run::prepare(options)?;
    let ended = match store {
        StoreUrl::Memory => match &options.svg {
            Some(file) => draw(run, file)?,
            None => play_in_memory(run, options)?,
        },
        #[cfg(all(unix, feature = "servers"))]
        StoreUrl::Postgres(url) => play_on::<postgres::Schema>(run, url, options)?,
        #[cfg(all(unix, feature = "servers"))]
        StoreUrl::Redis(url) => play_on::<redis::Namespace>(run, url, options)?,
        #[cfg(all(unix, feature = "mysql"))]
        StoreUrl::MySql(url) => play_on::<mysql::Tables>(run, url, options)?,
        #[cfg(all(unix, feature = "kubernetes"))]
        StoreUrl::Kubernetes(url) => {
            run.check_checkpoints()?;
            play_on::<kubernetes::Prefix>(run, url, options)?
        }
        #[cfg(not(all(unix, feature = "servers")))]
        StoreUrl::Postgres(_) | StoreUrl::Redis(_) => return Err(unsupported("servers")),
        #[cfg(not(all(unix, feature = "mysql")))]
        StoreUrl::MySql(_) => return Err(unsupported("mysql")),
        #[cfg(not(all(unix, feature = "kubernetes")))]
        StoreUrl::Kubernetes(_) => return Err(unsupported("kubernetes")),
    };
    let mut out = io::stdout().lock();
    Ok(match ended {
        Ended::Interrupted => {
            writeln!(out, "interrupted before the result could be checked")?;
            ExitCode::from(INTERRUPTED)
        }
        Ended::Judged(verdict) => {
            write!(out, "{verdict}")?;
            if verdict.is_equal() { ExitCode::SUCCESS } else { ExitCode::from(UNEQUAL) }
        }
    })
}

/// Explains why this build can't use a store. The URL is omitted because it may contain a password.
#[cfg(not(all(unix, feature = "kubernetes", feature = "mysql")))]
fn unsupported(feature: &str) -> anyhow::Error {
    if !cfg!(unix) {
        return anyhow::anyhow!(
            "the demo needs Unix signals to use a real store; omit --backend to run it in memory"
        );
    }
    anyhow::anyhow!(
        "this build of the demo doesn't include that store; run\n\n    \
         cargo run -p coordinator-demo --features {feature} -- --backend URL"
    )
}

fn play_in_memory(run: Run, options: &Options) -> anyhow::Result<Ended> {
    let default_speed = if is_live(options) { LIVE_SPEED } else { Speed::Max };
    let speed = options.speed.unwrap_or(default_speed);
    // The run handles signals itself, so that the terminal is restored.
    let playing = run.play(screen(options, speed)?, speed, signal::terminate());
    virtual_time()?.block_on(playing)
}

/// Runs in memory, and writes a picture of the first failover to `file`.
fn draw(run: Run, file: &Path) -> anyhow::Result<Ended> {
    let (sender, receiver) = mpsc::channel();
    let playing = run.play(Screen::recording(sender), Speed::Max, std::future::pending());
    let ended = virtual_time()?.block_on(playing)?;
    let states: Vec<_> = receiver.try_iter().collect();
    let failover =
        Failover::find(&states).context("no leader crashed in this run; try another --seed")?;
    std::fs::write(file, Picture(failover).to_string())
        .with_context(|| format!("cannot write {}", file.display()))?;
    Ok(ended)
}

fn virtual_time() -> io::Result<tokio::runtime::Runtime> {
    // Everything runs on this thread in virtual time, so the same seed replays the same run.
    tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build()
}

#[cfg(all(unix, feature = "servers"))]
fn play_on<S: on_store::Sandbox>(run: Run, url: &str, options: &Options) -> anyhow::Result<Ended> {
    // On Linux, nodes are killed when the thread that spawned them exits, so stay on this thread.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let screen = || screen(options, Speed::Times(1.0));
    let playing = on_store::play::<S>(run, url, options, screen, signal::terminate());
    runtime.block_on(playing)
}

fn screen(options: &Options, speed: Speed) -> io::Result<Screen> {
    if is_live(options) { Screen::live(speed) } else { Ok(Screen::lines(speed, io::stdout())) }
}

/// Returns whether to draw the live view, which requires a capable terminal.
fn is_live(options: &Options) -> bool {
    let can_draw =
        io::stdout().is_terminal() && std::env::var_os("TERM").is_none_or(|term| term != "dumb");
    can_draw && !options.plain
}

/// Returns whether stdout was closed early, for example by `head`.
fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<io::Error>()
        .is_some_and(|source| source.kind() == io::ErrorKind::BrokenPipe)
}
