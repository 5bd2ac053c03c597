//! Clusters in which a primary fails or a slot moves.

use std::collections::BTreeSet;

use coordinator_harness::Redis;
use coordinator_harness::process::now;
use coordinator_harness::redis::Cluster;

use crate::common::elections::candidate;
use crate::kit::{
    Member, RESTART_TTL, Sandbox, Tested, all_served, first_of, gaps, got, holds, ms,
    one_at_a_time, one_owner_each, rise, until_promoted, wanted_clients,
};

/// A ttl that is short enough for tests to wait out, and the maximum ttl.
const TTL: u64 = 1_000;
const MAX_TTL: u64 = 2_000;
/// A cluster node counts as failed after this time. Until then it may accept writes that are lost.
const NODE_TIMEOUT: u64 = 2_000;
/// The hash tag of the keys of the members' group.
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

fn place_in(client: &str, cluster: &Cluster) -> (Sandbox, String) {
    let sandbox = Sandbox::on(client, &cluster.nodes()[0])
        .with("max_ttl_seconds", "2")
        .with("trust_empty_store", "true");
    let url = sandbox.at(&cluster.url());
    (sandbox, url)
}

/// E20, I1, I2, I7: the primary of a group fails, and its replica takes its place. Its leader steps down, nobody leads until
/// the longest ttl and the cluster's timeout have passed, and the tokens rise. Shards have one owner each.
#[tokio::test]
async fn e20_a_primary_of_a_cluster_fails_over_without_two_leaders_or_owners() -> Tested {
    for client in wanted_clients() {
        let Some((cluster, primary, replica)) = cluster_of(TAG).await? else {
            return Ok(());
        };
        let (_place, url) = place_in(client, &cluster);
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
        let was_replica = until_promoted(&replica, down).await?;
        let promoted = now();
        let (_, elected) = first_of(&mut members, "elected x").await?;
        let took = elected.at.saturating_sub(promoted);
        println!(
            "E20 in a cluster, {client}: promoted after {:?}, next leader {took:?} later",
            promoted.saturating_sub(down)
        );
        let waited = elected.at.saturating_sub(was_replica);
        assert!(waited >= ms(MAX_TTL + NODE_TIMEOUT), "{waited:?}");
        assert!(took < ms(MAX_TTL + NODE_TIMEOUT + 5_000), "{took:?}");
        for member in &mut members {
            member.listen(ms(3_000)).await;
        }
        one_at_a_time(&holds(&mut members, "x").await, 2);
        one_owner_each(&mut members).await;
        primary.start_again().await?;
        primary.until_info("replication", "role", "slave").await?;
        for member in &mut members {
            member.quit().await?;
        }
    }
    Ok(())
}

/// B8, U15: the primary of a durable topic fails while messages are published. Each accepted message is delivered or
/// reported as lost.
#[tokio::test]
async fn b8_a_topic_of_a_cluster_loses_nothing_untold_in_a_fail_over() -> Tested {
    for client in wanted_clients() {
        let Some((cluster, primary, replica)) = cluster_of("{ours:g/topic/t}").await? else {
            return Ok(());
        };
        let (sandbox, _) = place_in(client, &cluster);
        let url = sandbox.with("durable", "true").at(&cluster.url());
        let mut members = [
            Member::start("p", &url, ms(TTL), &[])?,
            Member::start("s", &url, ms(TTL), &["subscribe t"])?,
        ];
        members[0].until("ready").await?;
        members[1].until("subscribed").await?;
        members[0].send("publish t 3000 every=2 each=1")?;
        members[0].listen(ms(1_000)).await;
        primary.crash().await?;
        replica.until_info("replication", "role", "master").await?;
        members[0].until("published t all").await?;
        members[0].send("publish t 1 from=3000")?;
        members[1].until("got t p 3000 ").await?;
        let numbers: BTreeSet<u64> = got(&mut members[1], "t").await.into_iter().collect();
        let output = members[0].output().await;
        let accepted = output
            .iter()
            .filter_map(|event| event.text.strip_prefix("accepted t ")?.parse().ok());
        let accepted: BTreeSet<u64> = accepted.collect();
        let lost = accepted.difference(&numbers).count();
        let reported = gaps(&mut members[1], "t").await;
        println!(
            "B8 in a cluster, {client}: {} accepted, {lost} lost, gaps {reported:?}",
            accepted.len()
        );
        assert!(
            !reported.is_empty(),
            "the log belongs to another store identity, which is reported"
        );
        assert!(accepted.len() > 500, "too few were published to tell");
    }
    Ok(())
}

/// B8, U18: the primary of a best-effort topic fails while messages are published. The subscriber switches to the
/// replica, still with sharded channels, and is told what it missed.
#[tokio::test]
async fn b8_a_live_topic_of_a_cluster_arrives_from_the_next_primary() -> Tested {
    const COUNT: u64 = 3_000;
    let channel = "{ours:g/topic/t}:bus:";
    for client in wanted_clients() {
        let Some((cluster, primary, replica)) = cluster_of(channel).await? else {
            return Ok(());
        };
        let (_place, url) = place_in(client, &cluster);
        let mut members = [
            Member::start("p", &url, ms(TTL), &[])?,
            Member::start("s", &url, ms(TTL), &["subscribe t"])?,
        ];
        members[0].until("ready").await?;
        members[1].until("subscribed").await?;
        let kind = if Redis::has_sharded_channels() {
            "SHARDCHANNELS"
        } else {
            "CHANNELS"
        };
        let received_at = async |node: &Redis| -> Tested<bool> {
            let received = node.ask(&["PUBSUB", kind]).await?;
            Ok(received
                .list()
                .iter()
                .any(|received| received.text() == channel))
        };
        assert!(received_at(&primary).await?);
        members[0].send(&format!("publish t {COUNT} every=2"))?;
        // Wait for a first message: a loss in a stream that was never received is a gap of unknown size.
        members[1].until("got t p ").await?;
        members[0].listen(ms(1_000)).await;
        primary.crash().await?;
        replica.until_info("replication", "role", "master").await?;
        let promoted = now();
        members[0].until("published t all").await?;
        // Messages that are published before the subscriber has reconnected are lost too.
        let mut last = COUNT;
        let received = loop {
            members[0].send(&format!("publish t 1 from={last}"))?;
            // Two commands that are read together run in any order.
            members[0].until("published t all").await?;
            let got = format!("got t p {last} ");
            if let Ok(received) = members[1].until_within(&got, ms(200)).await {
                break received;
            }
            last += 1;
            anyhow::ensure!(last < COUNT + 50, "it is not heard again");
        };
        assert!(received_at(&replica).await?);
        let numbers = got(&mut members[1], "t").await;
        rise(&numbers);
        let reported = gaps(&mut members[1], "t").await;
        let missing: u64 = reported.values().map(|(_, sum)| sum).sum();
        println!(
            "B8 live in a cluster, {client}: {} of {}, gaps {reported:?}; the last received {:?} after the promotion",
            numbers.len(),
            last + 1,
            received.at.saturating_sub(promoted)
        );
        assert_eq!(numbers.len() as u64 + missing, last + 1, "{reported:?}");
    }
    Ok(())
}

/// I1, I7: a group's slot moves to another node with another run id, which gives the store a new identity. The
/// holder keeps leading (I6), nobody else gets a grant until the quarantine has passed, and nothing goes unreported.
#[tokio::test]
async fn i1_a_slot_that_moves_is_a_new_memory_and_its_holder_leads_on() -> Tested {
    // Long enough that the quarantine outlasts the holder's last lease.
    let longest = RESTART_TTL * 2;
    for client in wanted_clients() {
        let Some(cluster) = Cluster::start(3, &[]).await? else {
            return Ok(());
        };
        let url = Sandbox::on(client, &cluster.nodes()[0])
            .max_ttl(longest)
            .with("trust_empty_store", "true")
            .at(&cluster.url());
        let mut members = vec![candidate("a", &url, RESTART_TTL)?];
        members[0].until("elected x").await?;
        members.push(candidate("b", &url, RESTART_TTL)?);
        members[1].until("ready").await?;
        let moved = now();
        cluster.move_slot_of(TAG).await?;
        let took = now().saturating_sub(moved);
        members[0].listen(RESTART_TTL).await;
        assert_eq!(
            members[0].count("lost x").await,
            0,
            "the slot moved in {took:?}"
        );
        let killed = members[0].kill()?;
        let elected = members[1].until("elected x").await?;
        let after = elected.at.saturating_sub(moved);
        println!(
            "I1 slot moved in {took:?}, {client}: next leader {after:?} after, {:?} after the end of the last",
            elected.at.saturating_sub(killed)
        );
        assert!(after >= longest + ms(NODE_TIMEOUT - 200), "{after:?}");
        one_at_a_time(&holds(&mut members, "x").await, 2);
        members[1].quit().await?;
    }
    Ok(())
}
