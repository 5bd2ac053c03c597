//! Slots that move between nodes while subscriptions are active.

use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, Group, Heartbeat, HeartbeatOutcome, Instance, Join,
    Joined, Key, MemberId, Renewal, Start, Topic,
};
use coordinator_harness::Redis;
use coordinator_harness::redis::Cluster;
use coordinator_redis::{ClientKind, RedisBackend, RedisConfig};
use tokio::time::{Instant, sleep};

use crate::fixture::client;
use crate::messages::{LONG, bus, bus_of, config, subscribe, until_received};

const ROUNDS: usize = 12;
const TTL: Duration = LONG;

fn key(topic: &Topic) -> String {
    format!("{{ours:{topic}}}:bus:")
}

/// Both kinds of channels.
fn kinds(client: ClientKind, cluster: &Cluster) -> [RedisConfig; 2] {
    let url = cluster.url();
    [("sharded", true), ("plain", false)]
        .map(|(namespace, is_sharded)| config(client, &url, namespace).sharded(is_sharded))
}

/// U17: a slot moves at any point during `subscribe`. The call fails, or the feed is live or reports when it
/// is. Nothing hangs.
#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_whose_slot_moves_meanwhile_is_refused_or_live() {
    let client = client();
    let started = Cluster::without_failover(3, &[]).await.expect("a cluster");
    let Some(cluster) = started else { return };
    let (publisher, subscriber) = (
        bus(client, &cluster.url(), "ours").await,
        bus(client, &cluster.url(), "ours").await,
    );
    for round in 0..ROUNDS {
        let topic = Topic::named(format!("t{round}"));
        let moved = async {
            sleep(Duration::from_millis(2 * round as u64)).await;
            cluster.move_slot_of(&key(&topic)).await.expect("moved");
        };
        let (mut feed, ()) = tokio::join!(subscribe(subscriber.as_ref(), &topic), moved);
        until_received(publisher.as_ref(), &topic, &mut feed).await;
    }
}

/// The slot of a live subscription moves, and moves back before the client can have noticed. Each loss is reported, and
/// messages arrive again.
#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_moves_under_a_subscription_is_reported_and_followed() {
    let topic = Topic::new("t");
    let client = client();
    let started = Cluster::without_failover(3, &[]).await.expect("a cluster");
    let Some(cluster) = started else { return };
    for kind in kinds(client, &cluster) {
        let is_sharded = kind.sharded && Redis::has_sharded_channels();
        let key = format!("{{{}:{topic}}}:bus:", kind.namespace);
        let (publisher, subscriber) = (bus_of(kind.clone()).await, bus_of(kind).await);
        let subscribed = subscriber.subscribe(std::slice::from_ref(&topic), Start::Now);
        let mut feed = subscribed.await.expect("a feed");
        let received = until_received(publisher.as_ref(), &topic, &mut feed).await;
        assert_eq!(received, 0);
        let here = cluster.node_of(&key).await.expect("its node");
        let there = cluster.other_than(here).expect("another node");
        for ways in [&[(here, there)][..], &[(there, here), (here, there)]] {
            for (from, to) in ways {
                let moved = cluster.move_slot(&key, from, to).await;
                moved.expect("moved");
            }
            let moved = Instant::now();
            let losses = until_received(publisher.as_ref(), &topic, &mut feed).await;
            println!(
                "{client:?}, sharded {is_sharded}, {} moves: {losses} losses reported, received again after {:?}",
                ways.len(),
                moved.elapsed()
            );
            // Nodes forward plain messages to each other, so it does not matter where a client listens.
            assert!(losses > 0 || !is_sharded, "{client:?}: no loss is reported");
        }
    }
}

/// An operator may leave a slot marked as moving for hours, and no script may then name a missing key. Nodes may also
/// redirect without naming a host.
#[tokio::test(flavor = "multi_thread")]
async fn a_slot_that_is_marked_as_moving_costs_neither_leases_nor_members() {
    let (group, member) = (Group::from("g"), MemberId::from("a"));
    let instance = Instance::from_bytes([1; 16]);
    let nameless = ("cluster-preferred-endpoint-type", "unknown-endpoint");
    let client = client();
    // Only `fred` is tested with nameless redirects, which need Redis 7.
    let has_names = client == ClientKind::Redis || !Redis::has_sharded_channels();
    let settings = if has_names { &[][..] } else { &[nameless] };
    let started = Cluster::without_failover(2, settings)
        .await
        .expect("a cluster");
    let Some(cluster) = started else { return };
    let backend = RedisBackend::connect(config(client, &cluster.url(), "ours")).await;
    let backend = Backend::from(backend.expect("a cluster that takes connections"));
    let (locks, members) = (
        backend.locks.expect("locks"),
        backend.members.expect("members"),
    );
    let key = Key::scoped(&group, "lock", "x");
    let claim = Claim::new(key, member.clone(), instance, ClaimId::new(1), TTL);
    let granted = locks.acquire(&claim).await.expect("an answer");
    let Acquisition::Granted(token) = granted else {
        panic!("a free lock is granted: {granted:?}")
    };
    let join = Join::new(group.clone(), member.clone(), instance, TTL);
    let joined = members.join(&join).await.expect("an answer");
    let Joined::Member { incarnation, .. } = joined else {
        panic!("a free name is given: {joined:?}")
    };
    let mut beats = 0;
    let mut go_on = async |when: &str| {
        beats += 1;
        let renewed = locks.renew(&claim, token).await;
        assert!(
            matches!(renewed, Ok(Renewal::Renewed)),
            "{client:?}, {when}: {renewed:?}"
        );
        let beat = Heartbeat::new(group.clone(), member.clone(), incarnation, beats, TTL);
        let beat = members.heartbeat(&beat).await;
        assert!(
            matches!(beat, Ok(HeartbeatOutcome::Alive { .. })),
            "{client:?}, {when}: {beat:?}"
        );
    };
    go_on("before").await;
    let any = "{ours:g}:any:";
    let here = cluster.node_of(any).await.expect("its node");
    let there = cluster.other_than(here).expect("another node");
    cluster.mark_slot(any, here, there).await.expect("marked");
    go_on("marked as moving").await;
    cluster.move_keys(any, here, there).await.expect("moved");
    go_on("on the way").await;
    cluster.move_slot(any, here, there).await.expect("moved");
    go_on("moved").await;
}
