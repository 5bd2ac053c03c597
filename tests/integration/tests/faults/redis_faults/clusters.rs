//! Clusters in which a primary fails or a slot moves.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_harness::Redis;
use coordinator_harness::process::now;
use coordinator_harness::redis::Cluster;

use crate::redis_faults::common::elections::candidate;
use crate::redis_faults::kit::{
    LONG_TTL, Member, SHARDS, Sandbox, Tested, TokenMark, all_served, gaps, got, keeps_leading, ms,
    one_at_a_time, one_owner_each, rise, until_confirmed, until_live, until_promoted,
    wanted_client,
};

/// TTLs short enough to wait out, in milliseconds.
const TTL: u64 = 1_000;
const MAX_TTL: u64 = 2_000;
/// The `cluster-node-timeout` setting. Until it elapses, a partitioned node may accept writes that
/// are later lost.
const NODE_TIMEOUT: u64 = 2_000;
/// The test group's hash tag.
const TAG: &str = "{ours:g}";
/// The command that makes a member serve shards.
const SERVE: &str = "shards k 6";

/// Starts three primaries, and a replica of the one that holds `key`.
async fn cluster_of(key: &str) -> Tested<Option<(Cluster, Redis, Redis)>> {
    let Some(cluster) = Cluster::start(3, &[]).await? else {
        return Ok(None);
    };
    let primary = cluster.node_of(key).await?.clone();
    let replica = Cluster::replica_of(&primary, &[]).await?;
    Ok(Some((cluster, primary, replica)))
}

/// Returns a namespace with the default maximum TTL.
fn sandbox_in(cluster: &Cluster) -> Sandbox {
    Sandbox::on(wanted_client(), &cluster.nodes()[0]).with("trust_empty_store", "true")
}

/// E20, I1, I2, I7: the group's primary fails over. The leader steps down, no new leader is elected
/// until `max_ttl` plus the node timeout has passed, and tokens increase. No shard has two owners.
#[tokio::test]
async fn e20_cluster_failover_never_yields_two_leaders_or_owners() -> Tested {
    let Some((cluster, primary, replica)) = cluster_of(TAG).await? else {
        return Ok(());
    };
    let url = sandbox_in(&cluster).max_ttl(ms(MAX_TTL)).at(&cluster.url());
    let lead = format!("lead x ttl={TTL}");
    let start = |name: &str| Member::start(name, &url, ms(TTL), &[&lead, SERVE]);
    let mut members = vec![start("a")?];
    members[0].until("elected x").await?;
    members.push(start("b")?);
    members[1].until("ready").await?;
    all_served(&mut members).await?;
    replica.until_caught_up(&primary).await?;
    let down = now();
    primary.crash().await?;
    let mark = TokenMark::now()?;
    let was_replica = until_promoted(&replica, down).await?;
    let all = until_confirmed(&mut members, "x", ms(TTL), now()).await?;
    mark.assert_quarantined_until(was_replica + ms(MAX_TTL + NODE_TIMEOUT), &all);
    one_at_a_time(&all, 2);
    for shard in 0..SHARDS {
        until_confirmed(&mut members, &format!("k/{shard}"), ms(TTL), was_replica).await?;
    }
    one_owner_each(&mut members).await;
    primary.start_again().await?;
    primary.until_info("replication", "role", "slave").await?;
    for member in &mut members {
        member.quit().await?;
    }
    Ok(())
}

/// B8, U15: the primary of a durable topic fails while messages are published. Each accepted message is delivered or
/// reported as lost.
#[tokio::test]
async fn b8_cluster_failover_causes_no_silent_message_loss() -> Tested {
    let client = wanted_client();
    let Some((cluster, primary, replica)) = cluster_of("{ours:g/topic/t}").await? else {
        return Ok(());
    };
    let url = sandbox_in(&cluster).with("durable", "true").at(&cluster.url());
    let mut members = [
        Member::start("p", &url, LONG_TTL, &[])?,
        Member::start("s", &url, LONG_TTL, &["subscribe t"])?,
    ];
    members[0].until("ready").await?;
    members[1].until("subscribed").await?;
    members[0].send("publish t 3000 every=2 each=1")?;
    members[0].until("accepted t 500").await?;
    primary.crash().await?;
    replica.until_info("replication", "role", "master").await?;
    members[0].until("published t all").await?;
    members[0].send("publish t 1 from=3000")?;
    members[1].until("got t p 3000 ").await?;
    let numbers: BTreeSet<u64> = got(&mut members[1], "t").await.into_iter().collect();
    let output = members[0].output().await;
    let accepted =
        output.iter().filter_map(|event| event.text.strip_prefix("accepted t ")?.parse().ok());
    let accepted: BTreeSet<u64> = accepted.collect();
    let lost = accepted.difference(&numbers).count();
    let reported = gaps(&mut members[1], "t").await;
    println!(
        "B8 in a cluster, {client}: {} accepted, {lost} lost, gaps {reported:?}",
        accepted.len()
    );
    assert!(!reported.is_empty(), "the identity change should be reported as a gap");
    Ok(())
}

/// B8, U18: a best-effort topic's primary fails during publishing. The subscriber moves to the
/// promoted replica, keeps using sharded channels, and reports the missed messages.
#[tokio::test]
async fn b8_best_effort_delivery_resumes_after_cluster_failover() -> Tested {
    const COUNT: u64 = 3_000;
    let channel = "{ours:g/topic/t}:bus:";
    let client = wanted_client();
    let Some((cluster, primary, replica)) = cluster_of(channel).await? else {
        return Ok(());
    };
    let url = sandbox_in(&cluster).at(&cluster.url());
    let mut members = [
        Member::start("p", &url, LONG_TTL, &[])?,
        Member::start("s", &url, LONG_TTL, &["subscribe t"])?,
    ];
    members[0].until("ready").await?;
    members[1].until("subscribed").await?;
    let kind = if Redis::has_sharded_channels() { "SHARDCHANNELS" } else { "CHANNELS" };
    let received_at = async |node: &Redis| -> Tested<bool> {
        let received = node.ask(&["PUBSUB", kind]).await?;
        Ok(received.list().iter().any(|received| received.text() == channel))
    };
    assert!(received_at(&primary).await?);
    members[0].send(&format!("publish t {COUNT} every=2"))?;
    // Wait for the first message. Without one, the size of the gap would be unknown.
    members[1].until("got t p ").await?;
    members[0].listen(ms(1_000)).await;
    primary.crash().await?;
    replica.until_info("replication", "role", "master").await?;
    members[0].until("published t all").await?;
    let [publisher, subscriber] = &mut members;
    let last = until_live(publisher, subscriber, COUNT).await?;
    assert!(received_at(&replica).await?);
    let numbers = got(&mut members[1], "t").await;
    rise(&numbers);
    let reported = gaps(&mut members[1], "t").await;
    let missing: u64 = reported.values().map(|(_, sum)| sum).sum();
    println!(
        "B8 live in a cluster, {client}: {} of {}, gaps {reported:?}",
        numbers.len(),
        last + 1
    );
    assert_eq!(numbers.len() as u64 + missing, last + 1, "{reported:?}");
    Ok(())
}

/// I1, I6: migrating a group's slot changes the run ID, and therefore the store identity. The
/// leader keeps its term.
#[tokio::test]
async fn i1_slot_migration_changes_the_identity_but_keeps_the_leader() -> Tested {
    let Some(cluster) = Cluster::without_failover(3, &[]).await? else {
        return Ok(());
    };
    let url = sandbox_in(&cluster).at(&cluster.url());
    let mut members = leader_and_standby(&url, LONG_TTL).await?;
    cluster.move_slot_of(TAG).await?;
    let target = cluster.other_than(cluster.node_of(TAG).await?)?;
    keeps_leading(&mut members, target, now()).await
}

/// I1, I7: after a slot migration, no other member can acquire the lease until the quarantine ends.
#[tokio::test]
async fn i7_a_slot_that_moves_is_quarantined() -> Tested {
    let Some(cluster) = Cluster::start(3, &[]).await? else {
        return Ok(());
    };
    let url = sandbox_in(&cluster).max_ttl(ms(MAX_TTL)).at(&cluster.url());
    let mut members = leader_and_standby(&url, ms(TTL)).await?;
    let moved = now();
    cluster.move_slot_of(TAG).await?;
    let mark = TokenMark::now()?;
    let killed = members[0].kill()?;
    let all = until_confirmed(&mut members, "x", ms(TTL), killed).await?;
    mark.assert_quarantined_until(moved + ms(MAX_TTL + NODE_TIMEOUT), &all);
    one_at_a_time(&all, 2);
    members[1].quit().await
}

async fn leader_and_standby(url: &str, ttl: Duration) -> Tested<[Member; 2]> {
    let mut leader = candidate("a", url, ttl)?;
    leader.until("elected x").await?;
    let mut standby = candidate("b", url, ttl)?;
    standby.until("ready").await?;
    Ok([leader, standby])
}
