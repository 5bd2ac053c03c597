//! O5: changing the shard count.

use std::time::Duration;

use coordinator_node::{FencingToken, PlacementError, ShardId, StartPositions};
use tokio::time::timeout;

use super::{Fleet, Starts, assert_rejected, at, orders};
use crate::support::fleet::{serve, until};
use crate::support::{node, pass};

const STEP: Duration = Duration::from_millis(100);

/// Returns a stopped fleet whose 12 shards are at position 5.
async fn stopped() -> Fleet {
    let fleet = Fleet::of(&["a"]).await;
    fleet.nodes[0].shutdown().await.unwrap();
    fleet.placement.reset_checkpoints("orders", None, Some(at(5))).await.unwrap();
    fleet
}

#[tokio::test(start_paused = true)]
async fn shards_start_from_the_chosen_positions() {
    for (start, expected) in [
        (StartPositions::Beginning, vec![0; 14]),
        (StartPositions::At(at(3)), vec![3; 14]),
        (StartPositions::Keep, [vec![5; 12], vec![0]].concat()),
        (StartPositions::PerShard(vec![None, Some(at(8))]), vec![0, 8]),
    ] {
        let (fleet, count) = (stopped().await, expected.len().try_into().unwrap());
        let previous = fleet.placement.resize("orders", count, start).await.unwrap();
        assert!(previous.into_values().eq(vec![Some(at(5)); 12]));
        let node = node(&fleet.store, "b").await;
        let error = node.shards(orders()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("has {count} shards")), "{error}");
        let starts = Starts::count(&node, count, Duration::from_secs(60));
        until(|| (0..count).flat_map(|it| starts.of(it)).eq(expected.clone())).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_resize_requires_valid_arguments_and_proof_that_the_owners_are_gone() {
    let fleet = Fleet::of(&["a"]).await;
    let resize =
        |count| fleet.placement.resize("orders", count, StartPositions::PerShard(vec![None; 2]));
    assert_rejected(resize(0).await, "at least 1");
    assert_rejected(resize(3).await, "one start position per shard");
    assert_eq!(
        resize(2).await.unwrap_err().to_string(),
        "cannot resize `orders` while it is in use; first stop a"
    );
    fleet.store.link("a").pause();
    fleet.store.erase_member("test", "a");
    assert!(matches!(resize(2).await, Err(PlacementError::Unavailable { .. })));
    pass(31.0).await;
    resize(2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_whose_fence_is_ahead_of_the_epoch_is_overwritten() {
    let fleet = stopped().await;
    let fence = fleet.placement.checkpoint("orders", 0).await.unwrap().unwrap().fence;
    let store = fleet.operator.backend().checkpoints.clone().unwrap();
    let ahead = FencingToken::new(fence.get() + 3_600_000);
    store.load(&"test".into(), &"orders".into(), ShardId::new(0), ahead).await.unwrap();
    fleet.placement.resize("orders", 1, StartPositions::At(at(3))).await.unwrap();
    let starts = Starts::count(&node(&fleet.store, "b").await, 1, STEP);
    until(|| starts.of(0) == [3]).await;
}

#[tokio::test(start_paused = true)]
async fn either_a_resize_or_a_concurrent_start_fails() {
    let mut outcomes = Vec::new();
    for steps in 0..14 {
        let fleet = stopped().await;
        fleet.store.link("operator").delay(STEP);
        let placement = fleet.placement.clone();
        let resize =
            tokio::spawn(
                async move { placement.resize("orders", 2, StartPositions::At(at(3))).await },
            );
        tokio::time::sleep(STEP * steps).await;
        let node = node(&fleet.store, "b").await;
        let serving = serve(&node, &fleet.log, orders(), Duration::ZERO);
        let is_resized = resize.await.unwrap().is_ok();
        if is_resized {
            serving.await.unwrap().unwrap_err();
            assert!(fleet.log.ownerships().iter().all(|it| it.member != *node.id()));
            assert_eq!(fleet.positions().await, ["3"; 2]);
        } else {
            until(|| fleet.log.held_by("b").len() == 12).await;
            assert_eq!(fleet.positions().await, ["5"; 12]);
        }
        node.shutdown().await.unwrap();
        outcomes.push(is_resized);
    }
    assert!(outcomes.contains(&true) && outcomes.contains(&false));
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_resize_blocks_members_until_it_is_repeated() {
    let fleet = stopped().await;
    fleet.store.link("operator").delay(STEP);
    let resize = || fleet.placement.resize("orders", 200, StartPositions::At(at(3)));
    timeout(STEP * 15, resize()).await.unwrap_err();
    let error = node(&fleet.store, "b").await.shards(orders()).await.unwrap_err();
    assert!(error.to_string().contains("being resized"), "{error}");
    assert_rejected(fleet.placement.checkpoints("orders").await, "being resized");
    resize().await.unwrap();
    assert_eq!(fleet.positions().await, ["3"; 200]);
}
