//! Checks `delete`. It is optional, so a store that rejects it passes.

use coordinator_core::{ErrorKind, FencingToken, ShardId};

use super::client::{Checkpoints, SaveRequest, Worker, loaded, save_fenced};
use crate::report::{Verdict, require_eq};

pub(super) async fn a_deletion_spares_newer_claims(lab: &Checkpoints) -> Verdict {
    let worker = lab.worker().await?;
    let mut neighbor = lab.worker().await?;
    let up_to = FencingToken::new(1);
    let first = worker.store.delete(&worker.group, &worker.keyspace, worker.shard, up_to).await;
    if first.is_err_and(|error| error.kind() == ErrorKind::Rejected) {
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
    let why = "the checkpoint was deleted";
    let save = SaveRequest { token: 10, number: 2, position: "page 2" };
    worker.save_is(save, save_fenced(None), why).await?;
    worker.load_is(11, loaded(None), why).await?;
    neighbor.load_is(10, kept(), "it wasn't deleted").await
}

async fn delete_is(worker: &Worker<'_>, up_to: u64, wanted: bool, why: &str) -> Verdict {
    let token = FencingToken::new(up_to);
    let delete = worker.store.delete(&worker.group, &worker.keyspace, worker.shard, token);
    let is_gone = worker.lab.succeeds("`delete`", delete).await?;
    let what = format!("`delete` up to token {up_to} ({why})");
    require_eq(&what, &is_gone, &wanted)
}
