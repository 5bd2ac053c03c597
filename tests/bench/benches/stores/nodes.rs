//! Nodes in this process, and nodes as processes of their own.

use std::env;
use std::io;
use std::process::Command;
use std::time::Duration;

use anyhow::Context;
use coordinator_harness::Program;
use coordinator_harness::process::Event;
use coordinator_node::Node;
use futures_util::future::select_all;
use tokio::task::JoinSet;

/// A timeout that no working operation reaches.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Ends all of them at once.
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

/// The variable in which `cargo xtask bench` passes the path of `test-node`.
const TEST_NODE: &str = "COORDINATOR_TEST_NODE";

/// A node in a process of its own, with its first orders.
pub(crate) fn process(url: &str, ttl: Duration, orders: &[&str]) -> anyhow::Result<Program> {
    let mut command = Command::new(env::var_os(TEST_NODE).with_context(|| {
        format!("{TEST_NODE} is not set; run this benchmark with `cargo xtask bench`")
    })?);
    command.args(["--url", url, "--ttl", &ttl.as_millis().to_string()]);
    let started = Program::start(command.args(orders));
    started.context("start a node as a process")
}

/// Waits until one of the processes, except the excluded one, prints a line with this prefix. Returns its index.
pub(crate) async fn first_of(
    programs: &mut [Program],
    but: Option<usize>,
    beginning: &str,
) -> anyhow::Result<(usize, Event)> {
    let others = programs
        .iter_mut()
        .enumerate()
        .filter(|(which, _)| Some(*which) != but);
    let waiting = others.map(|(which, program)| {
        Box::pin(async move { (which, program.until(beginning, PATIENCE).await) })
    });
    let ((which, said), ..) = select_all(waiting).await;
    Ok((which, said?))
}

/// The time from `since` to the event.
pub(crate) fn after(event: &Event, since: Duration) -> io::Result<Duration> {
    let early = || io::Error::other(format!("`{}` came before its cause", event.text));
    event.at.checked_sub(since).ok_or_else(early)
}
