//! Assignments that are lost in a failover.

use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy, Redis};

use crate::redis_faults::common::shards::{SERVE, TTL};
use crate::redis_faults::kit::{
    Hold, Member, SHARDS, Sandbox, Tested, all_served, holds, ms, one_owner_each, owned,
    until_confirmed, wanted_client,
};

/// S12, I2: the promoted replica is missing the latest assignments. Before renewing, a member stops
/// any shards that came from a lost assignment. It then rejoins. No shard ever has two owners.
#[tokio::test]
async fn s12_owners_stop_and_rejoin_when_their_assignment_is_lost() -> Tested {
    let client = wanted_client();
    let Some(primary) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let stream = Proxy::to(primary.address())?;
    let replica = Redis::replica_of(&primary, stream.port(), &[]).await?;
    let front = Proxy::to(primary.address())?;
    let sandbox = Sandbox::on(client, &primary).with("max_ttl_seconds", "2");
    let sandbox = sandbox.initialized().await?;
    let url = sandbox.through(&front);
    let start = |name: &str| Member::start(name, &url, TTL, &[SERVE]);
    let mut members = vec![start("a")?];
    all_served(&mut members).await?;
    replica.until_caught_up(&primary).await?;
    // Stall replication, so that the replica misses later assignments.
    stream.set(Direction::Both, Mode::Hold);
    members.push(start("b")?);
    while owned(&mut members[1]).await < SHARDS / 2 {
        members[1].until("elected k/").await?;
    }
    primary.crash().await?;
    replica.promote().await?;
    let down = now();
    front.lead_to(replica.address());
    // The new primary has no record of `b`'s shards.
    members[1].until("stopped k/").await?;
    for shard in 0..SHARDS {
        let is_kept = |hold: &Hold| hold.from < down && hold.to > now();
        while holds(&mut members[1..], &format!("k/{shard}")).await.iter().any(is_kept) {
            members[1].until("stopped k/").await?;
        }
    }
    for member in &mut members {
        member.skip().await;
    }
    let served = all_served(&mut members).await?;
    while owned(&mut members[1]).await < SHARDS / 2 {
        members[1].until("elected k/").await?;
    }
    members[0].listen(ms(300)).await;
    one_owner_each(&mut members).await;
    let first = holds(&mut members, "k/0").await[0].from;
    println!(
        "S12 lagging replica promoted, {client}: all shards served again {:?} after the \
         first grant",
        served.saturating_sub(first)
    );
    for member in &mut members {
        member.quit().await?;
    }
    Ok(())
}

/// S12, G4, I6: after the server loses all data, members rejoin and no shard has two owners.
#[tokio::test]
async fn s12_after_a_flush_every_shard_has_one_owner_again() -> Tested {
    for (server, sandbox) in Sandbox::each_on(&[]).await? {
        let sandbox = sandbox.with("max_ttl_seconds", "2").initialized().await?;
        let start = |name: &str| Member::start(name, &sandbox.url(), TTL, &[SERVE]);
        let mut members = vec![start("a")?, start("b")?, start("c")?];
        all_served(&mut members).await?;
        for round in 0..2 {
            if round == 0 {
                server.restart().await?;
            } else {
                server.ask(&["FLUSHALL"]).await?;
            }
            let after_quarantine = now() + ms(2_000);
            for shard in 0..SHARDS {
                until_confirmed(&mut members, &format!("k/{shard}"), TTL, after_quarantine).await?;
            }
            one_owner_each(&mut members).await;
        }
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}
