//! Sentinel failovers.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::redis::{SENTINEL_NAME, Sentinels};
use coordinator_harness::{Direction, Mode, Proxy, Redis};

use super::{LEAD, QUARANTINE, TTL};
use crate::redis_faults::kit::{
    LONG, Member, Sandbox, Store as _, Tested, TokenMark, one_at_a_time, until_confirmed,
    until_promoted, wanted_client,
};

/// E20, E7: members configured with only the Sentinels follow a failover. The old primary rejoins
/// as a replica and isn't mistaken for the primary.
#[tokio::test]
async fn e20_members_follow_sentinels_to_the_promoted_replica() -> Tested {
    let client = wanted_client();
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let replica = Redis::replica_of(&primary, primary.port(), &[]).await?;
    let sentinels = Sentinels::of(&primary, 3, Sentinels::SHORTEST_SILENCE).await?;
    let sandbox =
        Sandbox::on(client, &primary).max_ttl(QUARANTINE).with("trust_empty_store", "true");
    let url = sandbox.at(&sentinels.url(&primary));
    let start = |name: &str| Member::start(name, &url, TTL, &[LEAD]);
    let mut members = vec![start("a")?];
    members[0].until("elected x").await?;
    members.push(start("b")?);
    members[1].until("ready").await?;
    sandbox.until_waiting(1).await?;
    // Wait for replication because an empty replica would be treated as a new store.
    replica.until_caught_up(&primary).await?;

    let down = now();
    primary.crash().await?;
    let mark = TokenMark::now()?;
    let was_replica = until_promoted(&replica, down).await?;
    sentinels.until_primary(replica.port()).await?;
    // The failover takes longer than the TTL, so the term ends.
    members[0].until("lost x").await?;
    until_confirmed(&mut members, "x", TTL, now()).await?;
    primary.start_again().await?;
    primary.until_info("replication", "role", "slave").await?;
    let all = until_confirmed(&mut members, "x", TTL, now()).await?;
    mark.assert_quarantined_until(was_replica + QUARANTINE, &all);
    one_at_a_time(&all, 2);
    for member in &mut members {
        member.quit().await?;
    }
    Ok(())
}

/// E20, I2, I6, I7, K1: the promoted replica is missing the last term. No other member leads until
/// the last leader's trust window has ended. Tokens keep increasing.
#[tokio::test]
async fn e20_sentinels_promote_a_replica_that_lacks_the_last_writes() -> Tested {
    let client = wanted_client();
    for survivor in [true, false] {
        let Some(primary) = Redis::start(&[]).await? else {
            return Ok(());
        };
        let stream = Proxy::to(primary.address())?;
        let replica = Redis::replica_of(&primary, stream.port(), &[]).await?;
        let sandbox =
            Sandbox::on(client, &primary).max_ttl(QUARANTINE).with("trust_empty_store", "true");
        let sentinels = Sentinels::of(&primary, 3, Sentinels::SHORTEST_SILENCE).await?;
        let url = sandbox.at(&sentinels.url(&primary));
        let start = |name: &str| Member::start(name, &url, TTL, &[LEAD]);
        let mut members = vec![start("a")?];
        members[0].until("elected x").await?;
        members.push(start("b")?);
        members[1].until("ready").await?;
        sandbox.until_waiting(1).await?;
        replica.until_caught_up(&primary).await?;
        // Stall replication, so that the replica misses the next term.
        stream.set(Direction::Both, Mode::Hold);
        members[0].kill()?;
        members[1].until("elected x").await?;
        members.push(start("c")?);
        members[2].until("ready").await?;
        if !survivor {
            members[1].kill()?;
        }
        let down = now();
        primary.crash().await?;
        let mark = TokenMark::now()?;
        let was_replica = until_promoted(&replica, down).await?;
        sentinels.until_primary(replica.port()).await?;
        let all = until_confirmed(&mut members, "x", TTL, now()).await?;
        mark.assert_quarantined_until(was_replica + QUARANTINE, &all);
        one_at_a_time(&all, 3);
    }
    Ok(())
}

/// I8: the old primary is still reachable after a failover. Clients disconnect from it as soon as
/// they see the promotion, so there are never two leaders.
#[tokio::test]
async fn i8_members_leave_a_primary_that_sentinels_have_replaced_while_it_runs() -> Tested {
    // I8 assumes that the leader renews on time, which a busy machine can't promise for a short TTL.
    replace_a_running_primary(Standby::Running, TTL * 4).await
}

/// I8: the lease has expired on the old primary by the time the standby next asks the Sentinels.
/// That can happen with any short TTL, but a pause makes it certain.
#[tokio::test]
async fn i8_a_standby_that_missed_the_failover_is_not_elected_by_the_old_primary() -> Tested {
    replace_a_running_primary(Standby::Paused, TTL).await
}

#[derive(PartialEq)]
enum Standby {
    Running,
    Paused,
}

async fn replace_a_running_primary(standby: Standby, ttl: Duration) -> Tested {
    let lead = format!("lead x ttl={}", ttl.as_millis());
    let quarantine = QUARANTINE.max(ttl);
    let client = wanted_client();
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let replica = Redis::replica_of(&primary, primary.port(), &[]).await?;
    let sandbox =
        Sandbox::on(client, &primary).max_ttl(quarantine).with("trust_empty_store", "true");
    let sentinels = Sentinels::of(&primary, 3, LONG).await?;
    let url = sandbox.at(&sentinels.url(&primary));
    let mut members = vec![Member::start("a", &url, ttl, &[&lead])?];
    members[0].until("elected x").await?;
    // The standby hears from the old primary sooner than from its Sentinel.
    let link = Proxy::to(sentinels.all()[0].address())?;
    link.set(Direction::Both, Mode::Delay(Duration::from_millis(50)));
    let (password, address) = (primary.password(), link.address());
    let distant =
        format!("redis-sentinel://:{password}@{address}/{SENTINEL_NAME}?accept_split_brain=true");
    members.push(Member::start("b", &sandbox.at(&distant), ttl, &[&lead])?);
    members[1].until("ready").await?;
    sandbox.until_waiting(1).await?;
    replica.until_caught_up(&primary).await?;
    // Keep the Sentinels from demoting the old primary, which would force the members to leave it.
    let deny = ["ACL", "SETUSER", "default", "-slaveof", "-replicaof"];
    primary.ask(&deny).await?;
    if standby == Standby::Paused {
        members[1].suspend()?;
    }
    // Trigger a manual failover while the primary is still running.
    let command = ["SENTINEL", "FAILOVER", SENTINEL_NAME];
    sentinels.all()[0].ask(&command).await?;
    sentinels.until_primary(replica.port()).await?;
    // Either the leader renews on the new primary and continues (I6), or its term ends. In both cases one member
    // leads.
    replica.until_info("replication", "role", "master").await?;
    // This member only knows the new primary, so it would be elected if the leader stayed behind.
    members.push(Member::start("c", &url, ttl, &[&lead])?);
    members[2].until("ready").await?;
    if standby == Standby::Paused {
        // The leader switches within 2 s, and its old lease expires one TTL later.
        until_confirmed(&mut members, "x", ttl, now() + Duration::from_secs(2) + ttl).await?;
        members[1].resume()?;
    }
    // Watch until well after the quarantine, when the new primary could elect a second leader.
    let all = until_confirmed(&mut members, "x", ttl, now() + quarantine + ttl).await?;
    one_at_a_time(&all, 1);
    for member in &mut members {
        assert_eq!(member.count("error").await, 0);
    }
    let terms = all.len();
    println!("I8 with Sentinel, {client}: {terms} terms across a manual failover");
    for member in &mut members {
        member.quit().await?;
    }
    Ok(())
}

/// I8: waiting for the Sentinels' confirmation must not make them a single point of failure.
#[tokio::test]
async fn i8_a_standby_takes_over_while_every_sentinel_is_frozen() -> Tested {
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let _replica = Redis::replica_of(&primary, primary.port(), &[]).await?;
    let sandbox = Sandbox::on(wanted_client(), &primary).with("trust_empty_store", "true");
    let sentinels = Sentinels::of(&primary, 3, LONG).await?;
    let url = sandbox.at(&sentinels.url(&primary));
    let mut members = vec![Member::start("a", &url, TTL, &[LEAD])?];
    members[0].until("elected x").await?;
    members.push(Member::start("b", &url, TTL, &[LEAD])?);
    sandbox.until_waiting(1).await?;
    for sentinel in sentinels.all() {
        sentinel.freeze().await?;
    }
    // Whichever member leads now, `b` must be elected on a confirmation that has gone stale.
    members[1].suspend()?;
    until_confirmed(&mut members, "x", TTL, now() + TTL).await?;
    members[1].resume()?;
    let killed = members[0].kill()?;
    one_at_a_time(&until_confirmed(&mut members, "x", TTL, killed).await?, 2);
    for sentinel in sentinels.all() {
        sentinel.thaw().await?;
    }
    Ok(())
}
