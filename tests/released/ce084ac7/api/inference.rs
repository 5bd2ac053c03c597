//! Calls to this release's new items that compiled only because of type inference or coercion. A new
//! impl, method or name can break them without changing any signature. This file is only compiled.

use std::fs::File;
use std::io;

use coordinator_core::{CheckpointKeyspaces, CheckpointStore};
use coordinator_node::export::{ExportFile, GroupState, Outcome, StateError};
use coordinator_node::{Operator, ScheduleReport};

/// The closure's parameter is inferred.
pub fn progress(operator: &Operator) -> GroupState {
    operator.state().force(true).on_progress(|progress| {
        if !progress.step.is_wait() {
            println!("{}: {} left", progress.step, progress.total - progress.done);
        }
    })
}

/// Readers and writers can be owned or borrowed.
pub async fn files(state: &GroupState) -> anyhow::Result<impl serde::Serialize + use<>> {
    let mut bytes = Vec::new();
    state.export(&mut bytes).await?;
    state.export(io::stdout()).await?;
    state.export(File::create("backup.jsonl")?).await?;
    ExportFile::read(io::stdin().lock())?;
    let mut file = ExportFile::read(&bytes[..])?;
    state.import(&mut file).await?;
    Ok(file.summary().clone())
}

/// `Outcome` is exhaustive, and `?` converts an I/O error.
pub async fn moved(old: &Operator, new: &Operator) -> Result<u64, StateError> {
    let url = std::fs::read_to_string("url")?;
    match old.state().move_to(new, url.as_ref()).await? {
        Outcome::Copied(summary) => Ok(summary.checkpoints),
        Outcome::AlreadyDone => Ok(0),
    }
}

/// A backend collects its keyspaces without naming their type.
pub fn keyspaces(names: &[&str]) -> CheckpointKeyspaces {
    names.iter().map(|&name| name.into()).collect()
}

pub async fn arguments(store: &dyn CheckpointStore, report: &ScheduleReport) -> Option<usize> {
    let keyspaces = store.checkpoint_keyspaces(&"shop".into()).await.ok()?;
    keyspaces.names.contains(&"orders".into());
    report.crontab_line
}

/// This handle clones itself, and not a reference or a value that it dereferences to.
pub fn clones(state: &GroupState) -> GroupState {
    state.clone()
}
