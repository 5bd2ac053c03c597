//! Leaders that resign, and leaders that are killed.

use std::time::{Duration, Instant};

use coordinator_node::{ElectionConfig, Node};
use tokio::time::timeout;

use super::{AT_ONCE, node};
use crate::common::until_one_is_ready;
use crate::kit::{LONG, Member, Sandbox, Store as _, Tested, first_of, holds, ms, one_at_a_time};

/// E3: a clean resign hands over by push.
#[tokio::test]
async fn e3_a_resign_is_pushed_to_the_next() -> Tested {
    for sandbox in Sandbox::each() {
        let (a, b) = (node(&sandbox, "a").await?, node(&sandbox, "b").await?);
        lead_in_turn(&sandbox, &a, &b).await?;
    }
    Ok(())
}

/// Two nodes lead in turn, each as soon as the other resigns. Shuts both down.
pub(crate) async fn lead_in_turn(sandbox: &Sandbox, a: &Node, b: &Node) -> Tested {
    // The long ttl keeps renewals and polls out of the measurement.
    let election = ElectionConfig::new("x").ttl(Duration::from_secs(20));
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
            let (won, at) = timeout(LONG, next).await???;
            took.push(at.saturating_duration_since(began));
            won.resign().await?;
        }
    }
    took.sort();
    println!(
        "E3 resign to next, {sandbox}: p50 {:?}, worst {:?}",
        took[10], took[19]
    );
    assert!(took[19] < AT_ONCE, "{took:?}");
    a.shutdown().await?;
    b.shutdown().await?;
    Ok(())
}

/// E4, D2: each of a hundred killed leaders gets a successor. If the store detects deaths, that happens at once, and
/// the ttl is so long that only the closed connections can explain it. Otherwise the waiter's timer fires when the
/// lease expires.
#[tokio::test]
async fn e4_a_killed_leader_has_a_successor_each_time() -> Tested {
    const KILLS: usize = 100;
    for sandbox in Sandbox::each() {
        // These limits allow for a machine that is busy with other tests. The benchmark checks the strict one.
        let (ttl, limit) = if sandbox.sees_deaths() {
            (10_000, ms(3_000))
        } else {
            (500, ms(500 + 1_500))
        };
        let order = format!("lead x ttl={ttl} every=2");
        let start = |number: usize| {
            let name = format!("m{number}");
            Member::start(&name, &sandbox.url(), ms(ttl), &[order.as_str()])
        };
        let mut members: Vec<_> = (0..4).map(start).collect::<Result<_, _>>()?;
        let (mut leader, _) = first_of(&mut members, "elected x").await?;
        let (mut dead, mut took) = (Vec::new(), Vec::new());
        for number in 0..KILLS {
            let mut killed = members.swap_remove(leader);
            // Kills can follow each other faster than processes start, and start-up time must not count towards a
            // take-over.
            until_one_is_ready(&mut members).await?;
            let at = killed.kill()?;
            dead.push(killed);
            let (next, elected) = first_of(&mut members, "elected x").await?;
            took.push(elected.at.saturating_sub(at));
            leader = next;
            members.push(start(4 + number)?);
        }
        took.sort();
        println!(
            "E4 kill -9 to next with a lease of {ttl} ms, {sandbox}: p50 {:?}, p90 {:?}, worst of {KILLS} {:?}",
            took[KILLS / 2],
            took[KILLS * 9 / 10],
            took[KILLS - 1]
        );
        let all = holds(members.iter_mut().chain(&mut dead), "x").await;
        one_at_a_time(&all, KILLS + 1);
        assert!(took[KILLS - 1] < limit, "{took:?}");
    }
    Ok(())
}
