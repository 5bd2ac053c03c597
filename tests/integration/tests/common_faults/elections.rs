//! E: elections.

mod cancelled;
pub(crate) mod cut_off;
pub(crate) mod cuts;
mod demoted;
pub(crate) mod ends;
mod stalled;

use std::time::Duration;

use coordinator_node::Node;

use crate::kit::{Member, Sandbox, Store as _, Tested};

/// A ttl that is short enough for tests to wait out.
pub(crate) const TTL: Duration = Duration::from_secs(1);

/// The command that makes a member campaign with that ttl.
pub(crate) const LEAD: &str = "lead x ttl=1000";

/// The ttl of a leader that must keep its lease. Its trust outlasts a one-second stall of the leader or the server.
/// With [`TTL`], only 570 ms are left when a renewal is due.
pub(crate) const KEPT_TTL: Duration = Duration::from_secs(2);

/// The bound for replacing a leader that is cut off, or whose death is not detected: its ttl, plus slack for a busy
/// machine.
pub(crate) const CUT_OFF: Duration = Duration::from_millis(1_000 + 1_500);

/// The bound, on a busy machine, for operations that involve no waiting.
pub(crate) const AT_ONCE: Duration = Duration::from_secs(1);

/// Starts members that campaign for `x` with [`TTL`], the first of them first, so that it leads, and
/// waits until the others wait for its lease.
pub(crate) async fn campaigning(sandbox: &Sandbox, names: &[&str]) -> Tested<Vec<Member>> {
    let candidates: Vec<_> = names.iter().map(|name| (*name, TTL)).collect();
    campaigning_with(sandbox, &candidates).await
}

/// The same, each with a ttl of its own.
pub(crate) async fn campaigning_with(
    sandbox: &Sandbox,
    candidates: &[(&str, Duration)],
) -> Tested<Vec<Member>> {
    let mut members = Vec::new();
    for (number, (name, ttl)) in candidates.iter().enumerate() {
        let mut member = candidate(name, &sandbox.url(), *ttl)?;
        if number == 0 {
            member.until("elected x").await?;
        } else {
            member.until("ready").await?;
        }
        // One at a time, so that they wait in this order.
        sandbox.until_waiting(number).await?;
        members.push(member);
    }
    Ok(members)
}

/// Starts a member that campaigns for `x` with this ttl.
pub(crate) fn candidate(name: &str, url: &str, ttl: Duration) -> Tested<Member> {
    let order = format!("lead x ttl={}", ttl.as_millis());
    Ok(Member::start(name, url, ttl, &[order.as_str()])?)
}

/// Starts a node in this process, with a ttl that no test waits out.
async fn node(sandbox: &Sandbox, name: &str) -> Tested<Node> {
    let node = Node::builder("g").url(sandbox.url()).member(name);
    Ok(node.ttl(Duration::from_secs(20)).start().await?)
}
