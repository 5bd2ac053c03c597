//! Takeover after a leader resigns or is killed.

use anyhow::Context as _;
use coordinator_node::{ElectionConfig, Node};
use tokio::time::{Instant, timeout};

use super::super::until_one_is_ready;
use super::kit::{
    LONG, LONG_TTL, Member, Sandbox, Store as _, Tested, before_expiry, first_of, holds, ms,
    one_at_a_time,
};
use super::node;

/// E3: resigning notifies the next candidate, so it doesn't have to poll.
#[tokio::test]
async fn e3_resigning_notifies_the_next_candidate() -> Tested {
    for sandbox in Sandbox::each() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        lead_in_turn(&sandbox, &a, &b).await?;
    }
    Ok(())
}

/// Passes leadership back and forth between two nodes, then shuts both down.
pub(crate) async fn lead_in_turn(sandbox: &Sandbox, a: &Node, b: &Node) -> Tested {
    let election = ElectionConfig::new("x").ttl(LONG_TTL);
    sandbox.disable_polling().await?;
    // All handoffs share one timeout. Waiters poll every 4 to 5 s, so 20 handoffs would time out if
    // they relied on polling or lease expiry.
    let mut left = LONG;
    let mut took = Vec::new();
    for _ in 0..10 {
        for (from, to) in [(a, b), (b, a)] {
            let leader = from.election(election.clone()).campaign().await?;
            let next = to.election(election.clone());
            let next =
                tokio::spawn(async move { next.campaign().await.map(|won| (won, Instant::now())) });
            sandbox.until_waiting(1).await?;
            let began = Instant::now();
            leader.resign().await?;
            let next = timeout(left, next).await;
            let (won, at) =
                next.with_context(|| format!("the waiter was not notified, after {took:?}"))???;
            let handoff = at.saturating_duration_since(began);
            left = left.saturating_sub(handoff);
            took.push(handoff);
            won.resign().await?;
        }
    }
    took.sort();
    println!("E3 handoff after resigning, {sandbox}: p50 {:?}, max {:?}", took[10], took[19]);

    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}

/// E4, D2: the leader is killed 100 times, and a successor is elected each time. If the store
/// detects crashes, the takeover happens before the lease can expire. Otherwise, the waiter's timer
/// fires when the lease expires.
#[tokio::test]
async fn e4_a_killed_leader_has_a_successor_each_time() -> Tested {
    const KILLS: usize = 100;
    for sandbox in Sandbox::each() {
        let sandbox = sandbox.with_long_ttl();
        let ttl = if sandbox.sees_deaths() { LONG_TTL } else { ms(500) };
        let command = format!("lead x ttl={} every=2", ttl.as_millis());
        let start = |number: usize| {
            let name = format!("m{number}");
            // Only the lease uses the short TTL, because a join must complete within the member's
            // TTL.
            Member::start(&name, &sandbox.url(), LONG_TTL, &[command.as_str()])
        };
        let mut members: Vec<_> = (0..4).map(start).collect::<Result<_, _>>()?;
        let (mut leader, _) = first_of(&mut members, "elected x").await?;
        let (mut dead, mut took) = (Vec::new(), Vec::new());
        for number in 0..KILLS {
            let mut killed = members.swap_remove(leader);
            // Leaders can be killed faster than new processes start. Don't count startup as
            // takeover time.
            until_one_is_ready(&mut members).await?;
            if sandbox.sees_deaths() {
                sandbox.until_death_is_detectable(&killed.name).await?;
            }
            let at = killed.kill()?;
            dead.push(killed);
            let (next, elected) = first_of(&mut members, "elected x").await?;
            took.push(elected.at.saturating_sub(at));
            leader = next;
            members.push(start(4 + number)?);
        }
        took.sort();
        println!(
            "E4 failover after kill -9 with TTL {ttl:?}, {sandbox}: p50 {:?}, p90 {:?}, max \
             of {KILLS} {:?}",
            took[KILLS / 2],
            took[KILLS * 9 / 10],
            took[KILLS - 1]
        );
        let all = holds(members.iter_mut().chain(&mut dead), "x").await;
        one_at_a_time(&all, KILLS + 1);
        if sandbox.sees_deaths() {
            before_expiry(&all);
        }
    }
    Ok(())
}
