//! Writes export files, and the groups that moves and imports leave behind.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use coordinator_core::Backend;
use coordinator_node::export::{ExportFile, Step};
use coordinator_node::{Node, Operator};
use tokio::sync::watch;

use crate::inventory::{
    DEPOT, FINISHED_MOVE, INTERRUPTED_MOVE, LOCATION, OFFICE, PLANT, RESTORED, SHOP, durable,
};
use crate::{Result, start, until_listed};

/// Moves groups within the store, so that it has the marks of both a source and a target. A move
/// waits for half of `max_ttl`, so call this before raising it.
pub(crate) async fn write(backend: &Backend, exports: &Path) -> Result {
    let original = FINISHED_MOVE.0;
    run_and_stop(backend, original).await?;
    run_and_stop(backend, INTERRUPTED_MOVE.0).await?;
    export(backend, original, exports).await?;
    tokio::try_join!(finish_a_move(backend), interrupt_a_move(backend))?;
    // Runs have fallen due since the export, so the import can't know whether they started.
    let mut file = ExportFile::read(File::open(exports.join(format!("{original}.jsonl")))?)?;
    let restored = operator(backend, RESTORED).await?;
    restored.state().import(&mut file).await?;
    Ok(())
}

/// Exports the remaining groups. Returns the inventory of each group that was exported or marked.
pub(crate) async fn write_rest(
    backend: &Backend,
    exports: &Path,
) -> Result<BTreeMap<&'static str, Vec<String>>> {
    let exported = [SHOP, PLANT, DEPOT, OFFICE];
    for group in exported {
        export(backend, group, exports).await?;
    }
    let moved = [FINISHED_MOVE, INTERRUPTED_MOVE].map(<[_; 2]>::from);
    let mut inventories = BTreeMap::new();
    for group in [&exported, moved.as_flattened(), &[RESTORED]].concat() {
        inventories.insert(group, durable(backend, group).await?);
    }
    Ok(inventories)
}

async fn run_and_stop(backend: &Backend, group: &str) -> Result {
    let node = start(backend, group, "ann").await?;
    let schedule = node
        .schedule("report", "* * * * * *")
        .time_zone("Europe/Berlin");
    tokio::spawn(schedule.run(async |_| Ok(())));
    let until =
        async |texts: &[&str]| until_listed(async || durable(backend, group).await, texts).await;
    for shard in 0..4 {
        until(&[&format!("position [order {shard}]")]).await?;
    }
    until(&["keyspace reports"]).await?;
    until(&["run of report", "succeeded"]).await?;
    Ok(node.shutdown().await?)
}

async fn finish_a_move(backend: &Backend) -> Result {
    let source = operator(backend, FINISHED_MOVE.0).await?;
    let target = operator(backend, FINISHED_MOVE.1).await?;
    source.state().move_to(&target, LOCATION).await?;
    Ok(())
}

/// Stops a move while it verifies its copy.
async fn interrupt_a_move(backend: &Backend) -> Result {
    let source = operator(backend, INTERRUPTED_MOVE.0).await?;
    let target = operator(backend, INTERRUPTED_MOVE.1).await?;
    let (sender, mut steps) = watch::channel(Step::Confirming);
    let state = source.state().on_progress(move |progress| {
        sender.send_replace(progress.step);
    });
    tokio::select! {
        biased;
        _ = steps.wait_for(|step| *step == Step::Verifying) => Ok(()),
        ended = state.move_to(&target, LOCATION) => {
            Err(format!("the move wasn't interrupted: {ended:?}").into())
        }
    }
}

async fn export(backend: &Backend, group: &str, exports: &Path) -> Result {
    let file = File::create(exports.join(format!("{group}.jsonl")))?;
    operator(backend, group).await?.state().export(file).await?;
    Ok(())
}

async fn operator(backend: &Backend, group: &str) -> Result<Operator> {
    let builder = Node::builder(group).backend(backend.clone());
    Ok(builder.operator().await?)
}
