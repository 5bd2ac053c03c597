//! The supervisor: joins the group, runs the job, handles signals, and leaves.

mod holding;
mod jobs;
mod launcher;
mod program;
mod supervise;
mod terminal;
mod watchdog;

use std::pin::pin;
use std::process::{self, ExitCode};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_node::{Node, StartError};
use futures_util::FutureExt as _;
use nix::sys::signal::Signal;
use tokio::signal::unix::{SignalKind, signal};
use tracing::{info, warn};

use super::options::Options;
use crate::failure::Failure;
use crate::target::{Access, Target};

/// Does the work of the watchdog or the launcher, if this process was started under such a name.
pub(crate) fn run_as_helper() -> Option<anyhow::Result<ExitCode>> {
    let mut arguments = std::env::args_os();
    match arguments.next()?.to_str()? {
        watchdog::NAME => Some(watchdog::main(arguments)),
        launcher::NAME => Some(launcher::main(arguments)),
        _ => None,
    }
}

pub(crate) async fn run(target: &Target, options: &Options) -> anyhow::Result<ExitCode> {
    launcher::check(&options.program[0])?;
    tempfile::tempdir().context("cannot create a temporary folder: set TMPDIR")?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut next_signal = async || {
        tokio::select! {
            _ = interrupt.recv() => Signal::SIGINT,
            _ = terminate.recv() => Signal::SIGTERM,
        }
    };
    let node = tokio::select! {
        node = Box::pin(join(target, options)) => node?,
        signal = next_signal() => return Ok(end_by(signal)),
    };
    let mut received = None;
    let outcome = {
        let mut job = pin!(async {
            let outcome = Box::pin(jobs::run(&node, options)).await;
            // The node logs what it could not finish.
            node.shutdown().await.ok();
            outcome
        });
        loop {
            let signal = tokio::select! {
                biased;
                signal = next_signal() => signal,
                outcome = &mut job => break outcome,
            };
            let is_first = received.replace(signal).is_none();
            if signal == Signal::SIGINT && is_first {
                info!("finishing; a second Ctrl-C ends at once");
            } else if signal == Signal::SIGINT {
                warn!("ending at once; others take over within {:?}", options.ttl);
                break Ok(None);
            }
            // Poll once, so that shutdown starts before the job runs again. It continues in the
            // background.
            drop(node.shutdown().now_or_never());
        }
    };
    let terminated = program::code_of(Signal::SIGTERM);
    match (outcome?, received) {
        (code, Some(signal)) if code.is_none_or(|code| code == terminated) => Ok(end_by(signal)),
        (code, _) => Ok(code.unwrap_or(0).into()),
    }
}

/// Exits by the signal, because only then does a shell leave its loop, and systemd see a clean
/// stop.
fn end_by(signal: Signal) -> ExitCode {
    // The first process of a container cannot signal itself.
    if process::id() != 1 {
        signal_hook::low_level::emulate_default_handler(signal as i32).ok();
    }
    program::code_of(signal).into()
}

async fn join(target: &Target, options: &Options) -> anyhow::Result<Node> {
    let mut backend = target.connect(Access::Own).await?;
    let max_ttl = backend.locks.as_ref().map_or(MAX_TTL, |it| it.ttl_limit());
    ensure!(
        (MIN_TTL..=max_ttl).contains(&options.ttl),
        "--ttl is {:?}, but this store allows {MIN_TTL:?} to {max_ttl:?}; `max_ttl_seconds` in the \
         URL sets the upper limit, and must be the same for all processes",
        options.ttl
    );
    if options.lock.is_some() {
        // The store remembers each member for an hour, and locks are taken in loops.
        // Without members, a node would send heartbeats to all others over the bus.
        (backend.members, backend.bus) = (None, None);
    }
    let member = match &options.member {
        Some(member) => member.clone(),
        None => format!(
            "{}-{}",
            nix::unistd::gethostname()?.display(),
            process::id()
        ),
    };
    let builder = Node::builder(target.group.as_str())
        .backend(backend)
        .member(member)
        // Omit the arguments, which may contain secrets.
        .metadata("program", options.program[0].to_string_lossy())
        .metadata("version", concat!("exec ", env!("CARGO_PKG_VERSION")))
        .keep_history()
        .drain_on_request()
        .ttl(options.ttl)
        .drain_timeout(jobs::drain_timeout(options));
    let mut start = pin!(builder.start());
    let started = tokio::time::timeout(Duration::from_secs(3), &mut start).await;
    let started = if let Ok(started) = started {
        started
    } else {
        info!(
            "waiting to join: a new or restarted store, or a name that is in use, takes up to {max_ttl:?}"
        );
        start.await
    };
    match started {
        Err(error @ StartError::Unavailable { .. }) => Err(error).context(Failure::NoStore),
        started => Ok(started?),
    }
}
