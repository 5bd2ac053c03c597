//! Helpers for in-process nodes and node subprocesses.

use std::io;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use coordinator_harness::Program;
use coordinator_harness::process::Event;
use coordinator_node::Node;
use futures_util::future::select_all;
use tokio::task::JoinSet;

use crate::programs;

/// A generous timeout that only a hung operation should reach.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Shuts down all nodes concurrently.
pub(crate) async fn shut_down(nodes: Vec<Node>) -> anyhow::Result<()> {
    let mut ending = JoinSet::new();
    for node in nodes {
        ending.spawn(async move { node.shutdown().await });
    }
    while let Some(ended) = ending.join_next().await {
        ended??;
    }
    Ok(())
}

/// Starts a node subprocess with the given initial commands.
pub(crate) fn process(url: &str, ttl: Duration, commands: &[&str]) -> anyhow::Result<Program> {
    let mut command = Command::new(programs::test_node()?);
    command.args(["--url", url, "--ttl", &ttl.as_millis().to_string()]);
    let started = Program::start(command.args(commands));
    started.context("cannot start test-node")
}

/// Waits until any process other than `except` prints a line that starts with `prefix`. Returns the
/// index of that process and the event.
pub(crate) async fn first_of(
    programs: &mut [Program],
    except: Option<usize>,
    prefix: &str,
) -> anyhow::Result<(usize, Event)> {
    let others = programs.iter_mut().enumerate().filter(|(which, _)| Some(*which) != except);
    let waiting = others.map(|(which, program)| {
        Box::pin(async move { (which, program.until(prefix, TIMEOUT).await) })
    });
    let ((which, output), ..) = select_all(waiting).await;
    Ok((which, output?))
}

/// Returns the time from `since` to the event.
pub(crate) fn after(event: &Event, since: Duration) -> io::Result<Duration> {
    let early = || {
        io::Error::other(format!(
            "`{}` happened before the event that should have caused it",
            event.text
        ))
    };
    event.at.checked_sub(since).ok_or_else(early)
}
