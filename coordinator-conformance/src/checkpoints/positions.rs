//! Checks position contents, isolation and retention.

use std::time::Duration;

use coordinator_core::{
    CheckpointError, FencingToken, MAX_NAME_BYTES, MAX_POSITION_BYTES, ShardId,
};
use tokio::time::sleep;

use super::client::{Checkpoints, SaveRequest, load_fenced, loaded, save_fenced};
use crate::lab::SHORT;
use crate::probe::odd_names;
use crate::report::{Verdict, require, require_eq};

pub(super) async fn shards_do_not_touch_each_other(lab: &Checkpoints) -> Verdict {
    let mut worker = lab.worker().await?;
    let names = odd_names(MAX_NAME_BYTES);
    let as_keyspaces = names.iter().map(|name| ("fleet", name.as_str(), 7));
    let as_groups = names.iter().map(|name| (name.as_str(), "orders", 7));
    let shards = [0, 1, 10, 255, 256, 32_768, u16::MAX].map(|shard| ("fleet", "orders", shard));
    let split = [("x/y", "z", 1), ("x", "y/z", 1), ("k", "1", 11), ("k", "11", 1)];
    let all: Vec<_> = as_keyspaces.chain(as_groups).chain(shards).chain(split).collect();
    // Each shard gets a lower token than the previous ones.
    for ((group, keyspace, shard), token) in all.iter().zip((1..10_000).rev()) {
        worker.group = (*group).into();
        worker.keyspace = (*keyspace).into();
        worker.shard = ShardId::new(*shard);
        let position = format!("of {group} {keyspace} {shard}");
        let save = SaveRequest { token, number: 1, position: &position };
        worker.save_is(save, save_fenced(None), "the shard is new").await?;
        worker.load_is(token, loaded(None), "nothing has been saved").await?;
        worker.saved(token, 1, &position).await?;
    }
    for ((group, keyspace, shard), token) in all.iter().zip((1..10_000).rev()) {
        worker.group = (*group).into();
        worker.keyspace = (*keyspace).into();
        worker.shard = ShardId::new(*shard);
        let position = format!("of {group} {keyspace} {shard}");
        worker.load_is(token, loaded(Some(&position)), "this position was saved last").await?;
    }
    Ok(())
}

pub(super) async fn namespaces_do_not_touch_each_other(lab: &Checkpoints) -> Verdict {
    let here = lab.worker().await?;
    let there = lab.worker_on(lab.connect_elsewhere().await?);
    here.load(9).await?;
    here.saved(9, 1, "here").await?;
    let save = SaveRequest { token: 9, number: 2, position: "there" };
    there.save_is(save, save_fenced(None), "the namespace is new").await?;
    there.load_is(5, loaded(None), "the namespace is new").await?;
    there.saved(5, 1, "there").await?;
    here.load_is(9, loaded(Some("here")), "only another namespace changed").await
}

pub(super) async fn positions_outlast_leases(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 2, "page 2").await?;
    // In virtual time, sleep for a year, which completes instantly. In real time, sleep for the
    // shortest lease TTL.
    sleep(if lab.settings().virtual_time { Duration::from_hours(24 * 365) } else { SHORT }).await;
    worker.load_is(4, load_fenced(5), "the shard was loaded with a higher token").await?;
    worker.load_is(5, loaded(Some("page 2")), "this position was saved last").await?;
    worker.saved(5, 3, "page 3").await
}

pub(super) async fn positions_survive_a_restart(lab: &Checkpoints) -> Verdict {
    lab.prepare_restart().await;
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 2, "page 2").await?;
    lab.restart().await?;

    let late = worker.checkpoint(4, 9, "page 9");
    let save = async || worker.store.save(&late).await;
    let response = lab.retry_after_restart("`save`", save, CheckpointError::kind).await?;
    let what = "`save` with stale token 4 after a restart";
    require_eq(what, &response, &save_fenced(Some(5)))?;

    let token = FencingToken::new(5);
    let load =
        async || worker.store.load(&worker.group, &worker.keyspace, worker.shard, token).await;
    let response = lab.retry_after_restart("`load`", load, CheckpointError::kind).await?;
    require_eq("`load` after a restart", &response, &loaded(Some("page 2")))
}

pub(super) async fn too_long_a_position_is_rejected(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    worker.saved(5, 1, "page 1").await?;
    let half = MAX_POSITION_BYTES / 2;
    // The limit counts bytes, not characters.
    for text in ["x".repeat(MAX_POSITION_BYTES + 1), "é".repeat(half + 1)] {
        let checkpoint = worker.checkpoint(5, 2, &text);
        let call = worker.store.save(&checkpoint);
        let what = format!("a position of {} bytes", text.len());
        lab.rejected(&what, call, CheckpointError::kind).await?;
        worker.load_is(5, loaded(Some("page 1")), "a rejected save changes nothing").await?;
    }
    for (number, text) in [(2, "x".repeat(MAX_POSITION_BYTES)), (3, "é".repeat(half))] {
        worker.saved(5, number, &text).await?;
        worker.load_is(5, loaded(Some(&text)), "this position was saved last").await?;
    }
    Ok(())
}

pub(super) async fn a_position_is_kept_as_it_is(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    worker.load(5).await?;
    let texts = [String::new()].into_iter().chain(odd_names(9_000));
    for (text, number) in texts.zip(1..) {
        worker.saved(5, number, &text).await?;
        worker.load_is(5, loaded(Some(&text)), "this position was saved last").await?;
    }
    Ok(())
}

pub(super) async fn connections_name_their_store(lab: &Checkpoints) -> Verdict {
    let ids = [
        lab.connect().await?.store(),
        lab.connect().await?.store(),
        lab.connect_elsewhere().await?.store(),
    ];
    let [first, second, other_namespace] = &ids;
    require(
        first == second && first != other_namespace,
        "the same store ID for both connections to a namespace, and a different ID in \
         another namespace",
        ids,
    )
}
