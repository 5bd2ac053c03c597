//! Shards, checkpoints, items and operator controls.

use anyhow::{Context as _, Result, ensure};
use coordinator_node::{
    Change, Node, OwnedShard, PinTarget, Position, RunError, SaveError, ShardConfig, Shards,
    StartPositions,
};
use tokio::sync::watch;

use crate::fleet::{Fleet, stop};
use crate::ledger::Ledger;

const KEYSPACE: &str = "orders";

/// A joining member gets its share, and a leaving member hands off the rest.
pub(crate) async fn fixed_shards(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    fleet.spawn(serve(&a, &fleet.ledger));
    fleet.ledger.until_held(2, &["a"]).await?;
    fleet.spawn(serve(&b, &fleet.ledger));
    fleet.ledger.until_held(2, &["a", "b"]).await?;
    stop(&a).await?;
    fleet.ledger.until_held(2, &["b"]).await.map(drop)
}

/// Every key has one owner while the keyspace is repartitioned.
pub(crate) async fn dense_shards(fleet: &Fleet) -> Result<()> {
    const KEYS: usize = 16;
    let serve = |node: &Node| {
        let (member, ledger) = (node.id().clone(), fleet.ledger.clone());
        fleet.spawn(node.sharding(KEYSPACE).run_dense(|part| async move {
            let keys = (0..KEYS).map(|key| key.to_string());
            let owned = keys.filter(|key| part.owns(key)).collect();
            ledger.work(member, part.view(), owned).await
        }));
    };
    let (a, b) = fleet.pair().await?;
    serve(&a);
    fleet.ledger.until_held(KEYS, &["a"]).await?;
    serve(&b);
    fleet.ledger.until_held(KEYS, &["a", "b"]).await?;
    stop(&a).await?;
    fleet.ledger.until_held(KEYS, &["b"]).await.map(drop)
}

/// The next owner resumes from the position saved while draining, and a reset fences that owner.
pub(crate) async fn checkpoints(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let mut on_a = a.shards(ShardConfig::new(KEYSPACE, 1)).await?;
    let first = next(&mut on_a).await?;
    ensure!(first.load::<u64>().await?.is_none());
    first.save(1).await?;

    let mut on_b = b.shards(ShardConfig::new(KEYSPACE, 1)).await?;
    drop(on_a);
    first.draining().await;
    first.save(2).await?;
    drop(first);
    let second = next(&mut on_b).await?;
    ensure!(second.load().await? == Some(2));

    let position = Some(Position::new("7"));
    a.placement().reset_checkpoints(KEYSPACE, None, position).await?;
    let stale = second.save(3).await;
    ensure!(matches!(stale, Err(SaveError::Lost(_))), "a stale save returned {stale:?}");
    drop(second);
    ensure!(next(&mut on_b).await?.load().await? == Some(7));
    Ok(())
}

/// Items are spread across the members, and follow changes to the list.
pub(crate) async fn items(fleet: &Fleet) -> Result<()> {
    let names = |names: [&str; 2]| names.map(str::to_owned).to_vec();
    let list = watch::Sender::new(names(["x", "y"]));
    let serve = |node: &Node| {
        let (member, ledger) = (node.id().clone(), fleet.ledger.clone());
        fleet.spawn(node.items("tenants", list.subscribe()).run(|item| async move {
            item.save(1).await?;
            ledger.work(member, item.view(), vec![item.name().to_owned()]).await
        }));
    };
    let (a, b) = fleet.pair().await?;
    serve(&a);
    fleet.ledger.until_held(2, &["a"]).await?;
    serve(&b);
    fleet.ledger.until_held(2, &["a", "b"]).await?;
    list.send(names(["y", "z"]))?;
    let is_replaced = fleet.ledger.until(|owners| owners.keys().eq(["y", "z"]));
    is_replaced.await?;

    // N5. The removed item stays in the set until its owner's ack has been planned.
    let operator = fleet.builder("operator").operator().await?;
    let placement = operator.placement();
    let deleted = loop {
        match placement.delete_checkpoint("tenants", "x").await {
            Err(error) if error.to_string().contains("still in the set") => {
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
            deleted => break deleted?,
        }
    };
    ensure!(deleted.is_some());
    ensure!(placement.delete_checkpoint("tenants", "x").await?.is_none());
    ensure!(placement.delete_checkpoint("tenants", "y").await.is_err());
    list.send(names(["x", "y"]))?;
    let has_returned = fleet.ledger.until(|owners| owners.keys().eq(["x", "y"]));
    has_returned.await?;
    if let Some(locks) = &operator.backend().locks {
        ensure!(locks.store_status().await?.quarantine.is_none());
    }
    Ok(())
}

/// A cordon and a pin move shards, and a freeze overrides a cordon.
pub(crate) async fn controls(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    fleet.spawn(serve(&a, &fleet.ledger));
    fleet.spawn(serve(&b, &fleet.ledger));
    fleet.ledger.until_held(2, &["a", "b"]).await?;
    let placement = fleet.builder("operator").operator().await?.placement();

    placement.freeze(KEYSPACE).await?;
    placement.cordon("a").await?;
    let held_back = placement.preview(Change::Unfreeze(Some(KEYSPACE.into()))).await?;
    let moves: Vec<_> = held_back.into_values().flatten().map(|it| it.from).collect();
    ensure!(moves == [Some(a.id().clone())], "the freeze holds back shards of {moves:?}");
    placement.unfreeze(KEYSPACE).await?;
    fleet.ledger.until_held(2, &["b"]).await?;

    for shard in 0..2_u16 {
        placement.pin(KEYSPACE, shard, PinTarget::member("a")).await?;
    }
    placement.uncordon("a").await?;
    fleet.ledger.until_held(2, &["a"]).await.map(drop)
}

/// After a resize, every shard starts at the position that the operator chose.
pub(crate) async fn resize(fleet: &Fleet) -> Result<()> {
    let (a, b) = fleet.pair().await?;
    let mut on_a = a.shards(ShardConfig::new(KEYSPACE, 1)).await?;
    next(&mut on_a).await?.save(9).await?;
    stop(&a).await?;
    let mut members = b.members();
    while members.current().iter().any(|it| it.id == *a.id()) {
        ensure!(members.changed().await, "the node has shut down");
    }

    let start = StartPositions::At(Position::new("5"));
    let old = b.placement().resize(KEYSPACE, 2, start).await?;
    ensure!(old.into_values().eq([Some(Position::new("9"))]));
    let mut on_b = b.shards(ShardConfig::new(KEYSPACE, 2)).await?;
    for shard in [next(&mut on_b).await?, next(&mut on_b).await?] {
        ensure!(shard.load().await? == Some(5));
    }
    Ok(())
}

/// Serves a keyspace of two shards until the node shuts down, and records them in the ledger.
pub(super) fn serve(
    node: &Node,
    ledger: &Ledger,
) -> impl Future<Output = Result<(), RunError>> + use<> {
    let (member, ledger) = (node.id().clone(), ledger.clone());
    node.sharding(ShardConfig::new(KEYSPACE, 2)).run(|shard| async move {
        ledger.work(member, shard.view(), vec![format!("shard {}", shard.id())]).await
    })
}

pub(super) async fn next(shards: &mut Shards) -> Result<OwnedShard> {
    shards.next().await.context("the keyspace has stopped")
}
