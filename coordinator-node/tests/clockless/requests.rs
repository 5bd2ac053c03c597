//! Requests to resign, hand over and drain, which go through the store because there is no bus (Y10).

use coordinator_core::{Holder, Key};
use coordinator_node::__private::instance;
use coordinator_node::{Node, Operator, TransferError};

use super::Cluster;
use crate::support::{lead, pass, within};

fn key() -> Key {
    Key::scoped(&"test".into(), "election", "e")
}

async fn candidate(cluster: &Cluster, name: &str) -> Node {
    let node = cluster.node(name).await;
    tokio::spawn(node.election("e").run(async |term| {
        term.draining().await;
        Ok(())
    }));
    pass(1.0).await;
    node
}

async fn operator(cluster: &Cluster) -> Operator {
    let builder = Node::builder("test").backend(cluster.backend("operator").await);
    builder.operator().await.unwrap()
}

/// Returns the leader once the requests have had time to take effect.
async fn leader(operator: &Operator) -> Holder {
    pass(5.0).await;
    let locks = operator.backend().locks.as_ref().unwrap();
    locks.holder(&key()).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_stored_request_only_ends_the_term_that_it_names() {
    let cluster = Cluster::new();
    let a = candidate(&cluster, "a").await;
    let _b = candidate(&cluster, "b").await;
    let operator = operator(&cluster).await;
    operator.ask_to_hand_over(key(), "b".into()).await.unwrap();
    let second = leader(&operator).await;
    assert_eq!(second.owner.as_str(), "b");

    operator.ask_to_resign(key(), second.token).await.unwrap();
    let third = leader(&operator).await;
    assert_eq!(third.owner, *a.id());
    pass(60.0).await;
    assert_eq!(leader(&operator).await.token, third.token);
}

#[tokio::test(start_paused = true)]
async fn any_member_can_transfer_leadership() {
    let cluster = Cluster::new();
    let mut fleet = Vec::new();
    for name in ["a", "b", "c"] {
        fleet.push(candidate(&cluster, name).await);
    }
    let operator = operator(&cluster).await;
    // The caller is a bystander, the successor, and then the leader.
    for (caller, successor) in [(1, 2), (1, 1), (1, 0)] {
        let (election, successor) = (fleet[caller].election("e"), fleet[successor].id());
        election.transfer_to(successor).await.unwrap();
        assert_eq!(leader(&operator).await.owner, *successor);
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_is_repeated_if_a_third_member_takes_over_first() {
    let cluster = Cluster::new();
    let a = cluster.node("a").await;
    let term = lead(&a.election("e")).await;
    let (b, c) = (candidate(&cluster, "b").await, cluster.node("c").await);
    let (election, successor) = (c.election("e"), b.id().clone());
    let transfer = tokio::spawn(async move { election.transfer_to(&successor).await });
    within(5.0, term.draining()).await;

    // The term ends without a handoff, while the successor isn't looking.
    cluster.hosts.link("b").pause();
    cluster.hosts.link("a").crash();
    let third = within(15.0, c.election("e").campaign()).await.unwrap();
    cluster.hosts.link("b").resume();
    within(5.0, third.draining()).await;
    drop(third);
    transfer.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_not_disturbed_unless_the_successor_can_take_over() {
    let cluster = Cluster::new();
    let _leader = candidate(&cluster, "a").await;
    let (silent, other) = (cluster.node("silent").await, cluster.node("other").await);
    let _term = other.election("unrelated").campaign().await.unwrap();
    let operator = operator(&cluster).await;
    let token = leader(&operator).await.token;
    for (successor, reason) in [
        ("other", "`other` is not a candidate"),
        ("silent", "is not responding"),
        ("absent", "is not a live member"),
    ] {
        let (election, successor) = (silent.election("e"), successor.into());
        let error: TransferError = election.transfer_to(&successor).await.unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(leader(&operator).await.token, token);
}

#[tokio::test(start_paused = true)]
async fn concurrent_drains_stop_their_instances_but_not_a_restarted_one() {
    let cluster = Cluster::new();
    let start = async |name: &str| {
        let builder = Node::builder("test").member(name).drain_on_request();
        let backend = cluster.backend(name).await;
        builder.backend(backend).start().await.unwrap()
    };
    let (a, b) = (start("a").await, start("b").await);
    let operator = operator(&cluster).await;
    let drain = |node| operator.ask_to_drain(instance(node));
    tokio::try_join!(drain(&a), drain(&b)).unwrap();
    within(5.0, async { tokio::join!(a.draining(), b.draining()) }).await;
    a.shutdown().await.unwrap();

    let restarted = start("a").await;
    pass(5.0).await;
    let _term = restarted.election("e").campaign().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_repeated_request_costs_the_members_nothing() {
    let cluster = Cluster::new();
    let mut fleet = Vec::new();
    for name in 0..20 {
        fleet.push(candidate(&cluster, &format!("m{name}")).await);
    }
    let operator = operator(&cluster).await;
    // This member hasn't opted in, so the request stays pending.
    let drain = || operator.ask_to_drain(instance(&fleet[0]));
    let mut costs = Vec::new();
    for _ in 0..2 {
        let before = cluster.store.requests();
        drain().await.unwrap();
        pass(0.01).await;
        costs.push(cluster.store.requests() - before);
    }
    assert!(costs[0] <= 20 * 2 + 10 && costs[1] <= 4, "{costs:?}");
}
