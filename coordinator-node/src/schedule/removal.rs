//! Deletes the schedules of a set's removed rows, including paused ones that are in the way (J9).

use std::collections::BTreeSet;

use coordinator_core::__private::{SCHEDULE_PREFIX, excerpt};
use coordinator_core::{
    CheckpointError, CheckpointStore, FencingToken, Group, Keyspace, StoredCheckpoint,
};
use tracing::warn;

use crate::runtime::context::Context;
use crate::schedule::catalog::{Listing, PageFull, Requests, Row as _, SHARD, Table};

/// A paused row takes at least this much more than its name, in either table.
const MIN_ROW_BYTES: usize = 32;
/// Bounds one call to [`make_room`], which can delay the poller.
const MAX_DROPPED: usize = 64;

/// Empties a schedule's record. Returns `false` if a new leader has loaded it since it had this fence.
pub(crate) async fn clear_record(
    store: &dyn CheckpointStore,
    group: &Group,
    keyspace: &Keyspace,
    fence: FencingToken,
) -> Result<bool, CheckpointError> {
    let cleared = StoredCheckpoint { fence: FencingToken::new(fence.get() + 1), position: None };
    store.replace(group, keyspace, SHARD, &cleared).await
}

/// Removes the schedules from the tables.
pub(crate) async fn unlist(
    context: &Context,
    store: &dyn CheckpointStore,
    names: &BTreeSet<String>,
) -> Result<(), CheckpointError> {
    if names.is_empty() {
        return Ok(());
    }
    // The catalog comes last, so that an interrupted removal is repeated.
    let is_kept = |name: &String| !names.contains(name);
    Table::<Requests>::edit(context, store, |rows| rows.retain(|name, _| is_kept(name))).await?;
    Table::<Listing>::edit(context, store, |rows| rows.retain(|name, _| is_kept(name))).await
}

/// If `error` is due to a full page, deletes the oldest of its schedules that are only kept because
/// they are paused, other than `except`. Returns whether the write is worth repeating.
pub(crate) async fn make_room(
    context: &Context,
    store: &dyn CheckpointStore,
    error: &CheckpointError,
    except: Option<&str>,
) -> Result<bool, CheckpointError> {
    let tables = [Listing::KEYSPACE, Requests::KEYSPACE];
    let Some(page) = PageFull::find(error).filter(|page| tables.contains(&page.table)) else {
        return Ok(false);
    };
    let group = &context.group;
    let mut candidates: Vec<_> = Table::<Listing>::read(store, group)
        .await?
        .rows
        .into_iter()
        .filter(|(name, row)| row.paused && page.covers(name) && except != Some(name))
        .map(|(name, row)| (row.removed_at(), name))
        .collect();
    candidates.sort();

    let mut dropped = BTreeSet::new();
    let mut freed = 0;
    for (_, name) in candidates.into_iter().take(MAX_DROPPED) {
        if freed >= page.excess {
            break;
        }
        let keyspace = format!("{SCHEDULE_PREFIX}{name}").into();
        let is_cleared = match store.peek(group, &keyspace, SHARD).await? {
            Some(StoredCheckpoint { fence, position: Some(_) }) => {
                clear_record(store, group, &keyspace, fence).await?
            }
            Some(_) | None => true,
        };
        if is_cleared {
            freed += name.len() + MIN_ROW_BYTES;
            dropped.insert(name);
        }
    }
    unlist(context, store, &dropped).await?;
    warn_of_lost_pauses(&dropped, "the group has too many schedules");
    Ok(!dropped.is_empty())
}

pub(crate) fn warn_of_lost_pauses(names: &BTreeSet<String>, reason: &str) {
    if !names.is_empty() {
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        warn!(
            count = names.len(),
            schedules = %excerpt(&names.join(", ")),
            "deleted the paused schedules of removed rows because {reason}; a row that comes back \
             will run again"
        );
    }
}
