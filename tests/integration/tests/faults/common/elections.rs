//! E: elections.

mod canceled;
pub(crate) mod ends;
mod stalled;

use std::time::Duration;

use coordinator_node::Node;

use super::kit::{
    self, Hold, LONG_TTL, Member, Sandbox, Store as _, Tested, one_at_a_time, until_holds,
};

/// A TTL that is short enough for tests to wait out.
pub(crate) const TTL: Duration = Duration::from_secs(1);

/// The command that makes a member campaign for `x` with a lease duration of `TTL`.
pub(crate) const LEAD: &str = "lead x ttl=1000";

/// A longer TTL that tests can still wait out. It is the maximum TTL on `each_alone`'s private
/// servers.
pub(crate) const KEPT_TTL: Duration = Duration::from_secs(2);

/// Starts members that campaign for `x` with [`TTL`]. Returns once the first is leading and the
/// rest are queued.
pub(crate) async fn campaigning(sandbox: &Sandbox, names: &[&str]) -> Tested<Vec<Member>> {
    let candidates: Vec<_> = names.iter().map(|name| (*name, TTL)).collect();
    campaigning_with(sandbox, &candidates).await
}

/// Like `campaigning`, but with a separate TTL for each member.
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
        // Start them one at a time so that they queue in this order.
        sandbox.until_waiting(number).await?;
        members.push(member);
    }
    Ok(members)
}

/// Starts a member that campaigns for `x` with the given TTL.
pub(crate) fn candidate(name: &str, url: &str, ttl: Duration) -> Tested<Member> {
    let command = format!("lead x ttl={}", ttl.as_millis());
    Ok(Member::start(name, url, ttl, &[command.as_str()])?)
}

/// Starts an in-process node whose TTL outlasts any test.
pub(crate) async fn node(sandbox: &Sandbox, name: &str) -> Tested<Node> {
    let node = Node::builder("g").url(sandbox.url()).member(name);
    Ok(node.ttl(LONG_TTL).start().await?)
}

/// Asserts that `b` took over exactly once and is still the leader.
pub(crate) fn b_leads_on(holds: &[Hold]) {
    one_at_a_time(holds, 2);
    let first = holds.iter().position(|hold| hold.member == "b");
    assert_eq!(first, Some(holds.len() - 1), "{holds:#?}");
    assert_eq!(holds[holds.len() - 1].lost, None, "{holds:#?}");
}

/// Waits until this member has reported the loss of each of its terms, and returns the terms.
pub(crate) async fn until_deposed(member: &mut Member) -> Tested<Vec<Hold>> {
    let all_lost = |all: &[Hold]| all.iter().all(|hold| hold.lost.is_some());
    until_holds(std::slice::from_mut(member), "x", all_lost).await
}
