//! Failover to a lagging replica.

use std::time::Duration;

use coordinator_harness::process::now;
use coordinator_harness::{Direction, Mode, Proxy, Redis};

use super::{LEAD, QUARANTINE, TTL};
use crate::redis_faults::common::elections::candidate;
use crate::redis_faults::kit::{
    LONG_TTL, Member, Sandbox, Store as _, Tested, TokenMark, holds, keeps_leading, one_at_a_time,
    until_confirmed, wanted_client,
};

/// A fleet in which `b` has succeeded `a` and `c` is on standby. The replica is missing `b`'s term.
struct Lagging {
    members: [Member; 3],
    url: String,
    primary: Redis,
    replica: Redis,
    /// The proxy that members connect through. It is redirected to the replica on failover.
    front: Proxy,
    _stream: Proxy,
}

impl Lagging {
    async fn start(ttl: Duration, max_ttl: Duration) -> Tested<Option<Self>> {
        let Some(primary) = Redis::start(&[]).await? else {
            return Ok(None);
        };
        let stream = Proxy::to(primary.address())?;
        let replica = Redis::replica_of(&primary, stream.port(), &[]).await?;
        let front = Proxy::to(primary.address())?;
        let sandbox = Sandbox::on(wanted_client(), &primary).max_ttl(max_ttl);
        let sandbox = sandbox.initialized().await?;
        let url = sandbox.through(&front);
        let start = |name: &str| candidate(name, &url, ttl);
        let mut a = start("a")?;
        a.until("elected x").await?;
        let mut b = start("b")?;
        sandbox.until_waiting(1).await?;
        replica.until_caught_up(&primary).await?;
        stream.set(Direction::Both, Mode::Hold);
        a.send("resign x")?;
        b.until("elected x").await?;
        let mut c = start("c")?;
        c.until("ready").await?;
        Ok(Some(Self { members: [a, b, c], url, primary, replica, front, _stream: stream }))
    }

    /// Fails over to the replica. Returns a time at which neither server was reachable.
    async fn fail_over(&self) -> Tested<Duration> {
        self.primary.crash().await?;
        self.replica.promote().await?;
        let down = now();
        self.front.lead_to(self.replica.address());
        Ok(down)
    }
}

/// E20, I2, I7, K1: the promoted replica is missing the last term. No other member leads until
/// `max_ttl` has passed, and tokens increase.
#[tokio::test]
async fn e20_a_lagging_replica_is_quarantined_after_promotion() -> Tested {
    let Some(mut fleet) = Lagging::start(TTL, QUARANTINE).await? else {
        return Ok(());
    };
    let down = fleet.fail_over().await?;
    let mark = TokenMark::now()?;
    let killed = fleet.members[1].kill()?;
    let all = until_confirmed(&mut fleet.members, "x", TTL, killed).await?;
    mark.assert_quarantined_until(down + QUARANTINE, &all);
    one_at_a_time(&all, 3);
    Ok(())
}

/// E20, I6, K1: the promoted replica has no record of a later holder, so a leader that still trusts
/// its lease keeps leading. Its successor gets a higher token.
#[tokio::test]
async fn e20_a_leader_keeps_a_term_that_the_promoted_replica_lacks() -> Tested {
    let Some(mut fleet) = Lagging::start(LONG_TTL, LONG_TTL).await? else {
        return Ok(());
    };
    let down = fleet.fail_over().await?;
    keeps_leading(&mut fleet.members, &fleet.replica, down).await?;
    // Replace `c` because it may be sleeping until the quarantine's original end time.
    fleet.members[2] = candidate("d", &fleet.url, LONG_TTL)?;
    fleet.members[1].send("resign x")?;
    fleet.members[2].until("elected x").await?;
    one_at_a_time(&holds(&mut fleet.members, "x").await, 3);
    Ok(())
}

/// I8, D3: a primary with `min-replicas-to-write` loses its replica but stays reachable. Renewals
/// fail, so the leader steps down before a new one is elected on the promoted replica.
#[tokio::test]
async fn i8_a_primary_below_min_replicas_rejects_renewals() -> Tested {
    let client = wanted_client();
    // Promotion disconnects a server's replicas, and it takes a moment before they count as
    // healthy.
    let takes_writes = async |server: &Redis| {
        let counted = server.until_info("replication", "min_slaves_good_slaves", "1");
        counted.await
    };
    let must = [("min-replicas-to-write", "1"), ("min-replicas-max-lag", "1")];
    let Some(primary) = Redis::start(&must).await? else {
        return Ok(());
    };
    let stream = Proxy::to(primary.address())?;
    let replica = Redis::replica_of(&primary, stream.port(), &must).await?;
    // The new primary also requires a replica.
    let _second_replica = Redis::replica_of(&replica, replica.port(), &[]).await?;
    let sandbox = Sandbox::on(client, &primary)
        .with("trust_empty_store", "true")
        .with("max_ttl_seconds", "2");
    takes_writes(&primary).await?;
    let mut a = Member::start("a", &sandbox.url(), TTL, &[LEAD])?;
    a.until("elected x").await?;
    // Wait for replication because an empty replica would be treated as a new store.
    replica.until_caught_up(&primary).await?;
    let cut = now();
    stream.set(Direction::Both, Mode::Hold);
    replica.promote().await?;
    takes_writes(&replica).await?;
    let url = sandbox.at(&replica.url());
    let mut b = Member::start("b", &url, TTL, &[LEAD])?;
    primary.until_info("replication", "min_slaves_good_slaves", "0").await?;
    let read_only = now();
    a.until("lost x").await?;
    let elected = b.until("elected x").await?;
    let took = elected.at.saturating_sub(cut);
    println!("I8 time from partition to new leader, {client}: {took:?}");
    let of_a = holds([&mut a], "x").await;
    assert!(of_a.iter().all(|hold| hold.to < read_only + TTL), "{of_a:#?}");
    one_at_a_time(&holds([&mut a, &mut b], "x").await, 2);
    Ok(())
}
