//! N4: `stall_limit`, for items and shards.

use std::time::Duration;

use coordinator_memory::MemoryStore;
use coordinator_node::{ItemConfig, LostCause, ShardConfig};
use tokio::sync::mpsc;

use super::fleet::{Fleet, numbered};
use crate::support::fleet::until;
use crate::support::{node, pass, within};

/// Shorter than both the tick period and the drain of a [`Fleet`]'s work.
const LIMIT: Duration = Duration::from_secs(1);
const ITEM: &str = "item-00000";

async fn fleet_of(members: &[&'static str]) -> Fleet {
    let fleet = Fleet::new();
    for member in members {
        let config = ItemConfig::new("set").stall_limit(LIMIT);
        fleet.serve(&node(&fleet.store, member).await, member, config, numbered(6));
    }
    until(|| fleet.counts() == vec![6 / members.len(); members.len()]).await;
    fleet
}

/// N4.
#[tokio::test(start_paused = true)]
async fn only_the_stalled_item_moves_even_if_it_stalls_everywhere() {
    let fleet = fleet_of(&["a", "b"]).await;
    for _ in 0..3 {
        let (owner, starts) = (fleet.owner(ITEM), fleet.starts());
        fleet.hang(ITEM);
        until(|| fleet.starts() > starts).await;
        pass(15.0).await;
        assert_ne!(fleet.owner(ITEM), owner);
        assert_eq!((fleet.items().len(), fleet.starts()), (6, starts + 1));
    }
    // The penalty expires.
    until(|| fleet.counts() == [3, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn stalled_work_restarts_in_place_if_there_is_no_other_member() {
    let fleet = fleet_of(&["a"]).await;
    fleet.hang(ITEM);
    until(|| fleet.counts() == [5]).await;
    until(|| fleet.counts() == [6]).await;
    assert_eq!(fleet.starts(), 7);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_dense_shard_restarts() {
    let node = node(&MemoryStore::new(), "a").await;
    let (started, mut starts) = mpsc::unbounded_channel();
    let sharding = node.sharding(ShardConfig::from("k").stall_limit(LIMIT));
    tokio::spawn(sharding.run_dense(async move |shard| Ok(started.send(shard)?)));
    for _ in 0..2 {
        let shard = within(60.0, starts.recv()).await.unwrap();
        assert_eq!(within(60.0, shard.lost()).await.cause, LostCause::Stalled);
    }
}

#[tokio::test(start_paused = true)]
async fn work_that_saves_reports_progress_or_finishes_has_not_stalled() {
    let node = node(&MemoryStore::new(), "a").await;
    let items = node.items(
        ItemConfig::new("set").stall_limit(LIMIT),
        ["saves", "reports", "finishes", "hangs"],
    );
    tokio::spawn(items.run(async |item| {
        loop {
            match item.name() {
                "saves" => item.save(1).await?,
                "reports" => item.progress(),
                "finishes" => return Ok(()),
                _ => {}
            }
            pass(0.9).await;
        }
    }));
    pass(30.0).await;
    let failed: Vec<_> = node.health().failures.into_iter().map(|it| it.name).collect();
    assert_eq!(failed, ["item set/hangs"]);
}

/// N4, S4.
#[tokio::test(start_paused = true)]
async fn a_stalled_shard_whose_guard_is_never_dropped_moves_after_an_eviction() {
    let store = MemoryStore::new();
    let config = ShardConfig::new("k", 1).stall_limit(LIMIT);
    let mut a = node(&store, "a").await.shards(config.clone()).await.unwrap();
    let stuck = a.next().await.unwrap();
    let token = stuck.token().unwrap();
    assert_eq!(within(60.0, stuck.lost()).await.cause, LostCause::Stalled);
    let mut b = node(&store, "b").await.shards(config).await.unwrap();
    assert!(tokio::time::timeout(Duration::from_secs(20), b.next()).await.is_err());
    assert!(within(60.0, b.next()).await.unwrap().token().unwrap() > token);
}

/// N4.
#[tokio::test(start_paused = true)]
async fn an_item_that_hangs_everywhere_leaves_most_members_free_to_receive_work() {
    let fleet = Fleet::new();
    let (list, source) = tokio::sync::watch::channel(numbered(1));
    for member in ["a", "b", "c", "d", "e", "f", "g"] {
        let config = ItemConfig::new("set").stall_limit(LIMIT);
        fleet.serve(&node(&fleet.store, member).await, member, config, source.clone());
    }
    for starts in 1..=6 {
        fleet.hang(ITEM);
        until(|| fleet.starts() > starts).await;
    }
    list.send_replace(numbered(40));
    until(|| fleet.items().len() == 40).await;
    assert_eq!(fleet.counts(), [10; 4]);
}

#[tokio::test(start_paused = true)]
async fn queuing_behind_the_checkpoints_of_other_items_is_not_a_stall() {
    let store = MemoryStore::new();
    let node = node(&store, "a").await;
    store.link("a").delay(LIMIT / 10);
    let items = node.items(ItemConfig::new("set").stall_limit(LIMIT), numbered(640));
    tokio::spawn(items.run(async |item| Ok(item.save(1).await?)));
    pass(30.0).await;
    assert_eq!(node.health().failures, []);
    assert_eq!(node.placement().checkpoints("set").await.unwrap().len(), 640);
}

#[tokio::test(start_paused = true)]
async fn a_stall_is_reported_for_as_long_as_the_work_keeps_its_guard() {
    let node = node(&MemoryStore::new(), "a").await;
    let config = ShardConfig::new("k", 1).stall_limit(LIMIT);
    let mut shards = node.shards(config).await.unwrap();
    let stuck = shards.next().await;
    pass(300.0).await;
    assert_eq!(node.health().failures.len(), 1);
    drop((stuck, shards));
    pass(130.0).await;
    assert_eq!(node.health().failures, []);
}
