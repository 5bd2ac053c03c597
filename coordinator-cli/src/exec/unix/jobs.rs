//! The five jobs of `exec`. Each acquires leases differently, and runs the program under them.

use std::cell::Cell;
use std::future::ready;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use coordinator_node::{AcquireError, Lock, LockGuard, Node, ShardConfig};
use futures_util::FutureExt as _;
use nix::sys::signal::Signal;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tracing::info;

use super::holding::{Grant, Holding, Subject};
use super::program::code_of;
use super::supervise::{End, supervise};
use crate::exec::options::Options;
use crate::failure::Failure;

/// The exit code of the program. `None` if the node shut down, and no program had a code of its own.
type Outcome = anyhow::Result<Option<u8>>;

/// The node's drain timeout: longer than the program's, so that the supervisor acts first.
pub(super) fn drain_timeout(options: &Options) -> Duration {
    options.drain_timeout + Duration::from_secs(2)
}

pub(super) async fn run(node: &Node, options: &Options) -> Outcome {
    if let Some(name) = &options.elect {
        elect(node, options, name).await
    } else if let Some(name) = &options.lock {
        lock(node, options, name).await
    } else if let Some(name) = options.shards.as_ref().or(options.dense.as_ref()) {
        shards(node, options, name).await
    } else if let (Some(cron), Some(name)) = (&options.every, &options.name) {
        every(node, options, name, cron).await
    } else {
        bail!("name a job, such as --elect NAME")
    }
}

async fn elect(node: &Node, options: &Options, name: &str) -> Outcome {
    let election = node.election(name);
    loop {
        info!("{} stands by for `{name}`", node.id());
        let term = match election.campaign().await {
            Err(AcquireError::ShuttingDown { .. }) => return Ok(None),
            term => term?,
        };
        info!(
            "{} leads `{name}` with token {}",
            node.id(),
            term.term().token
        );
        let mut holding = Holding::of(term.view(), Subject::Whole);
        let end = supervise(node, options, &mut holding).await?;
        if let ControlFlow::Break(code) = final_code(node, end) {
            return Ok(code);
        }
        // A lease that is not released expires.
        term.resign().await.ok();
        if let End::Lost = end {
            // Give another member the chance to take over first.
            timeout(options.ttl / 10, node.draining()).await.ok();
        }
    }
}

async fn lock(node: &Node, options: &Options, name: &str) -> Outcome {
    let guard = match acquire(&node.lock(name), options, name).await {
        Ok(Some(guard)) => guard,
        Ok(None) => {
            let reason = match (node.health().quarantine, options.wait) {
                (Some(left), _) => anyhow!("the store grants nothing for another {left:.0?}"),
                (None, Some(wait)) => anyhow!("the lock `{name}` was not free within {wait:?}"),
                (None, None) => anyhow!("another process holds the lock `{name}`"),
            };
            return Err(reason.context(Failure::NotAcquired));
        }
        Err(AcquireError::ShuttingDown { .. }) => return Ok(None),
        Err(error @ AcquireError::Unavailable { .. }) => {
            return Err(error).context(Failure::NoStore);
        }
        Err(error) => return Err(error.into()),
    };
    match supervise(
        node,
        options,
        &mut Holding::of(guard.view(), Subject::Whole),
    )
    .await?
    {
        End::Exited(code) | End::Drained(code) => Ok(Some(code)),
        End::Lost => {
            let reason = anyhow!("the program may not have finished under the lock `{name}`");
            Err(reason.context(Failure::Lost))
        }
    }
}

async fn acquire(
    lock: &Lock,
    options: &Options,
    name: &str,
) -> Result<Option<LockGuard>, AcquireError> {
    let waits = !options.try_once && options.wait != Some(Duration::ZERO);
    match lock.try_acquire().await {
        Ok(None) if waits => info!("waiting for the lock `{name}`"),
        Err(error @ AcquireError::Unavailable { .. }) if waits => info!("waiting: {error}"),
        answer => return answer,
    }
    let wait = options.wait.unwrap_or(Duration::MAX);
    timeout(wait, lock.acquire()).await.ok().transpose()
}

async fn shards(node: &Node, options: &Options, name: &str) -> Outcome {
    let config = ShardConfig::from(name).drain_timeout(drain_timeout(options));
    // Bounded by the number of shards.
    let (sender, arrivals) = mpsc::unbounded_channel();
    let pass_on = move |grant: Grant| {
        sender.send(grant).ok();
        ready(Ok(()))
    };
    let serve = async {
        match options.count {
            Some(count) => {
                node.run_shards(config.shards(count), move |shard| pass_on(shard.into()))
                    .await?;
            }
            None => {
                node.run_dense(config, move |part| pass_on(part.into()))
                    .await?;
            }
        }
        anyhow::Ok(())
    };
    let work = async {
        let mut holding = Holding::fed_by(arrivals);
        info!("{} waits for its share of `{name}`", node.id());
        loop {
            tokio::select! {
                biased;
                () = node.draining() => return anyhow::Ok(None),
                () = holding.until_any() => {}
            }
            if let ControlFlow::Break(code) =
                final_code(node, supervise(node, options, &mut holding).await?)
            {
                drop(holding);
                node.shutdown().await.ok();
                return Ok(code);
            }
        }
    };
    Ok(tokio::try_join!(work, serve)?.0)
}

async fn every(node: &Node, options: &Options, name: &str, cron: &str) -> Outcome {
    info!(
        "{} stands by for `{name}`: {cron} in {}",
        node.id(),
        options.time_zone
    );
    let outcome = Cell::new(Ok(None));
    node.schedule(name, cron)
        .time_zone(&options.time_zone)
        .skip_after(options.skip_after.unwrap_or(Duration::MAX))
        .run(async |run| {
            let mut holding = Holding::of(run.lease, Subject::Due(run.due));
            let code = match supervise(node, options, &mut holding).await {
                Ok(End::Exited(code) | End::Drained(code)) => code,
                Ok(End::Lost) => return Err("the lease was lost".into()),
                Err(error) => {
                    // A member that cannot run programs must not use up all due times.
                    let (node, text) = (node.clone(), format!("{error:#}"));
                    outcome.set(Err(error));
                    tokio::spawn(async move { node.shutdown().await });
                    return Err(text.into());
                }
            };
            if is_shutting_down(node) {
                outcome.set(Ok(unless_terminated(code)));
            }
            match code {
                0 => Ok(()),
                code => Err(format!("exit code {code}").into()),
            }
        })
        .await?;
    outcome.into_inner()
}

/// The code with which `exec` ends, unless the program is to be started again.
fn final_code(node: &Node, end: End) -> ControlFlow<Option<u8>> {
    match end {
        End::Exited(code) => ControlFlow::Break(Some(code)),
        End::Drained(code) if is_shutting_down(node) => ControlFlow::Break(unless_terminated(code)),
        End::Drained(_) | End::Lost => ControlFlow::Continue(()),
    }
}

/// Dying of our own SIGTERM is not a failure. A service manager would restart us after a failure,
/// which would undo a `drain`.
fn unless_terminated(code: u8) -> Option<u8> {
    (code != code_of(Signal::SIGTERM)).then_some(code)
}

fn is_shutting_down(node: &Node) -> bool {
    node.draining().now_or_never().is_some()
}
