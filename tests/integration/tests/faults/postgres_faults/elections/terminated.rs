//! Sessions that an administrator terminates.

use std::time::Duration;

use coordinator_harness::Proxy;
use coordinator_harness::process::now;
use coordinator_integration::postgres::until_terminations_are_known;

use super::TTL;
use crate::postgres_faults::kit::{
    Hold, LONG_TTL, Member, Sandbox, Sessions, Store as _, Tested, before_expiry, holds,
    longest_overlap, one_at_a_time,
};

/// Starts a member that campaigns for `x`, and reports its activity every millisecond.
fn start(name: &str, url: &str, ttl: Duration) -> Tested<Member> {
    let order = format!("lead x every=1 ttl={}", ttl.as_millis());
    Ok(Member::start(name, url, ttl, &[order.as_str()])?)
}

/// E6, P12, P14: an administrator repeatedly terminates the leader's two sessions, one at a time.
/// The leader never pauses, and when it is finally killed, its successor is notified.
#[tokio::test]
async fn e6_a_leader_survives_single_session_losses_and_a_later_crash_is_detected() -> Tested {
    let Some(sandbox) = Sandbox::shared().filter(Sandbox::sees_deaths) else {
        return Ok(());
    };
    let sandbox = sandbox.with_long_ttl();
    let mut members = vec![start("a", &sandbox.url(), LONG_TTL)?];
    members[0].until("elected x").await?;
    sandbox.disable_polling().await?;
    members.push(start("b", &sandbox.url(), LONG_TTL)?);
    let sessions = Sessions::of(&sandbox).await?;
    sandbox.until_waiting(1).await?;
    let mut proof = sessions.proof("a").await?;
    for round in 0..6 {
        let ended = [proof[round % 2]];
        sessions.terminate(&ended).await?;
        proof = sessions.proof_without("a", &ended).await?;
    }
    members[0].listen(TTL).await;
    for ending in ["lost x", "paused x"] {
        assert_eq!(members[0].count(ending).await, 0, "{ending}");
    }
    until_terminations_are_known(&sessions.client, sandbox.name()).await;
    let killed = members[0].kill()?;
    let elected = members[1].until("elected x").await?;
    let took = elected.at.saturating_sub(killed);
    println!("E6 takeover after six terminated sessions and kill -9: {took:?}");
    let all = holds(&mut members, "x").await;
    one_at_a_time(&all, 2);
    before_expiry(&all);
    Ok(())
}

/// E6, P17: a leader whose connections are reset and can't reconnect is replaced exactly once. The
/// terms overlap only until the old leader notices the disconnect.
#[tokio::test]
async fn e6_a_leader_that_is_declared_dead_is_replaced_once() -> Tested {
    let Some(sandbox) = Sandbox::shared().filter(Sandbox::sees_deaths) else {
        return Ok(());
    };
    // Treat the connection as direct because the proxy only closes connections when the test tells
    // it to.
    let sandbox = sandbox.with("direct", "true").with_long_ttl();
    let (mut members, mut proxies) = (Vec::new(), Vec::new());
    for name in ["a", "b"] {
        let proxy = Proxy::before(sandbox.server()).await?;
        members.push(start(name, &sandbox.through(&proxy), LONG_TTL)?);
        proxies.push(proxy);
        if name == "a" {
            members[0].until("elected x").await?;
        }
    }
    let sessions = Sessions::of(&sandbox).await?;
    let mut took = Vec::new();
    for round in 0..10 {
        let (leader, other) = (round % 2, 1 - round % 2);
        sandbox.until_waiting(1).await?;
        sessions.proof(&members[leader].name).await?;
        until_terminations_are_known(&sessions.client, sandbox.name()).await;
        proxies[leader].refuse().await?;
        let ended = now();
        proxies[leader].reset_all().await;
        let elected = members[other].until("elected x").await?;
        took.push(elected.at.saturating_sub(ended));
        // The leader can't reach the server yet, so the pause must come from losing its sessions.
        members[leader].until("paused x").await?;
        proxies[leader].accept().await?;
        members[leader].until("lost x").await?;
    }
    took.sort();
    for member in &mut members {
        assert_eq!(member.count("lost x").await, 5, "expected one loss per term");
    }
    let all = holds(&mut members, "x").await;
    println!(
        "E6 takeover after resetting all connections: p50 {:?}, worst of ten {:?}",
        took[5], took[9]
    );
    before_expiry(&all);
    let resumed = all.iter().flat_map(Hold::paused_for).count();
    assert_eq!(resumed, 0, "a deposed leader acted again: {all:#?}");
    assert_eq!(all.len(), 11);
    all_superseded(&all);
    Ok(())
}

/// E6, P32: an administrator repeatedly terminates all of a running leader's sessions. The leader
/// pauses until it has reconnected, and no other member is elected.
#[tokio::test]
async fn e6_a_leader_whose_sessions_are_terminated_keeps_leading() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let sandbox = sandbox.with_long_ttl();
    let mut members = vec![start("a", &sandbox.url(), LONG_TTL)?];
    members[0].until("elected x").await?;
    members.push(start("b", &sandbox.url(), LONG_TTL)?);
    let sessions = Sessions::of(&sandbox).await?;
    for _ in 0..10 {
        sandbox.until_waiting(1).await?;
        sessions.proof("a").await?;
        sessions.until_watched(&["a"]).await?;
        let all = sessions.all("a").await?;
        sessions.terminate(&all).await?;
        sessions.proof_without("a", &all).await?;
        let back = now();
        while members[0].until("acts x").await?.at < back {}
        assert_eq!(sessions.holder().await?, "a");
    }
    assert_eq!(members[0].count("lost x").await, 0);
    assert_eq!(members[1].count("elected x").await, 0);
    Ok(())
}

/// Asserts that each deposed leader learned of the takeover before its trust window ended, and that
/// tokens increase. Prints the overlap, which depends on scheduling.
fn all_superseded(holds: &[Hold]) {
    let pairs = holds.windows(2);
    let mut all: Vec<_> = pairs.map(|pair| pair[0].overlap(&pair[1])).collect();
    all.sort();
    let middle = all.get(all.len() / 2).copied().unwrap_or_default();
    let worst = longest_overlap(holds);
    println!("E6 overlap after resetting all connections: p50 {middle:?}, worst {worst:?}");
    let mut causes = holds.iter().filter_map(|hold| hold.lost.as_deref());
    assert!(causes.all(|cause| cause == "superseded"), "{holds:#?}");
    let rise = holds.windows(2).all(|pair| pair[0].token < pair[1].token);
    assert!(rise, "tokens must increase: {holds:#?}");
}
