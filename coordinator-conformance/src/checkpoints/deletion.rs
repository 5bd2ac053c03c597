//! Checks `delete`. It is optional, so a store that rejects it passes.

use coordinator_core::{ErrorKind, FencingToken, ShardId};

use super::client::{Checkpoints, Worker, loaded, save_fenced};
use crate::report::{Verdict, require_eq};

pub(super) async fn a_deletion_spares_newer_claims(lab: &Checkpoints) -> Verdict {
    let (worker, mut neighbor) = (lab.worker().await?, lab.worker().await?);
    let (store, up_to) = (&worker.store, FencingToken::new(1));
    let first = store.delete(&worker.group, &worker.keyspace, worker.shard, up_to);
    if first.await.is_err_and(|it| it.kind() == ErrorKind::Rejected) {
        return Ok(());
    }
    delete_is(&worker, 1, true, "there is no checkpoint").await?;
    neighbor.shard = ShardId::new(8);
    for worker in [&worker, &neighbor] {
        worker.load(10).await?;
        worker.saved(10, 1, "page 1").await?;
    }
    let kept = || loaded(Some("page 1"));
    delete_is(&worker, 9, false, "the fence is 10").await?;
    worker.load_is(10, kept(), "it wasn't deleted").await?;
    delete_is(&worker, 10, true, "the fence is 10").await?;
    let (save, why) = ((10, 2, "page 2"), "the checkpoint was deleted");
    worker.save_is(save, save_fenced(None), why).await?;
    worker.load_is(11, loaded(None), why).await?;
    neighbor.load_is(10, kept(), "it wasn't deleted").await
}

async fn delete_is(worker: &Worker<'_>, up_to: u64, wanted: bool, why: &str) -> Verdict {
    let (store, token) = (&worker.store, FencingToken::new(up_to));
    let delete = store.delete(&worker.group, &worker.keyspace, worker.shard, token);
    let is_gone = worker.lab.succeeds("`delete`", delete).await?;
    let what = format!("`delete` up to token {up_to} ({why})");
    require_eq(&what, &is_gone, &wanted)
}
