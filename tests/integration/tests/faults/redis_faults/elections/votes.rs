//! Vote-based elections.

use super::TTL;
use crate::redis_faults::kit::{
    Member, Sandbox, Store as _, Tested, first_of, holds, one_at_a_time,
};
use crate::redis_faults::on_servers::cuts::of_each;

/// E4: in a lease-backed election where the live members vote, each killed leader is replaced.
#[tokio::test]
async fn e4_a_vote_with_a_lease_replaces_a_killed_leader() -> Tested {
    for sandbox in Sandbox::each() {
        let order = "lead x ttl=1000 voters=live";
        let start = |name: &str| Member::start(name, &sandbox.url(), TTL, &[order]);
        let mut members = vec![start("m0")?, start("m1")?, start("m2")?];
        let mut dead = Vec::new();
        let (mut leader, _) = first_of(&mut members, "elected x").await?;
        for number in 3..8 {
            let mut killed = members.swap_remove(leader);
            let at = killed.kill()?;
            dead.push(killed);
            let (next, elected) = first_of(&mut members, "elected x").await?;
            let took = elected.at.saturating_sub(at);
            println!("E4 vote with a lease, time from kill -9 to next leader, {sandbox}: {took:?}");
            leader = next;
            members.push(start(&format!("m{number}"))?);
            members[2].until("ready").await?;
            members[leader].listen(TTL).await;
        }
        let all = holds(members.iter_mut().chain(&mut dead), "x").await;
        one_at_a_time(&all, 6);
    }
    Ok(())
}

/// E8: runs the partition test with a fixed list of voters.
#[tokio::test]
async fn e8_fixed_voters_keep_a_single_leader_across_partitions() -> Tested {
    of_each("lead x ttl=1000 voters=a,b,c").await
}

/// E8: runs the partition test on a lease-backed election where the live members vote.
#[tokio::test]
async fn e8_live_voters_keep_a_single_leader_across_partitions() -> Tested {
    of_each("lead x ttl=1000 voters=live").await
}
