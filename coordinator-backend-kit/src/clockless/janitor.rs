//! Marks expired records as free, and deletes the ones that have been free for a while (K3, Y3).
//!
//! The janitor works from the mirror, so it sends no requests unless there is something to do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::LEASE_RETENTION;
use coordinator_core::{Moment, TOMBSTONE_RETENTION};
use tokio::time::sleep;

use super::mirror::CLEANUP_DELAY;
use super::name::{Kind, RecordName};
use super::namespace::{Namespace, StoreResult};
use super::record::{Header, Record};
use super::store::{Revision, Write};
use super::time::{Now, millis};
use super::update::Records;

/// Sweeps are one to two intervals apart, so that processes rarely sweep at the same time.
const INTERVAL: Duration = Duration::from_secs(20);
/// The minimum time between sweeps while the store is full.
const FULL_INTERVAL: Duration = Duration::from_secs(1);
/// How late a process may see a record without mistaking its cleanup for data loss.
const LAG_ALLOWANCE: Duration = Duration::from_secs(30);

/// The revisions that the store declined to delete, such as leases shared with another program.
type Kept = BTreeMap<RecordName, Revision>;

/// Runs forever. The first sweep starts immediately, so that short-lived processes also clean up.
pub(super) async fn run(records: &Records, cleans_store: bool) {
    let namespace = &records.namespace;
    let mut kept = Kept::new();
    let mut is_full = false;
    loop {
        records.prune();
        if cleans_store
            && namespace.is_mirror_current()
            && let Err(error) = sweep(records, &mut kept, is_full).await
        {
            tracing::warn!(store = %namespace.id, %error, "cannot delete unused records; will retry");
        }
        if is_full {
            sleep(FULL_INTERVAL).await;
        }
        is_full = tokio::select! {
            biased;
            () = namespace.full.notified() => true,
            () = namespace.idle(INTERVAL + namespace.jitter(INTERVAL)) => false,
        };
    }
}

async fn sweep(records: &Records, kept: &mut Kept, is_full: bool) -> StoreResult<()> {
    let namespace = &records.namespace;
    let mirrored = namespace.mirror.lock().records("");
    let identity = records.identity.last();
    let now = namespace.clocks.now();
    // During a quarantine, holders may still restore leases that appear to have expired (I6).
    if identity.quarantine(now).is_some() {
        return Ok(());
    }
    records.identity.end_quarantine(&identity).await?;
    records.identity.record_age(&identity).await?;

    let last_unconfirmed = mirrored
        .iter()
        .filter(|(_, record)| record.held_until().is_some() && record.is_unconfirmed(now))
        .map(|(_, record)| record.header.written_at)
        .max();
    kept.retain(|name, revision| {
        namespace.cached(name).is_some_and(|cached| cached.entry.revision == *revision)
    });

    // A lease can be released right after its renewal, and peers expect it to last its whole TTL.
    let min_retention = records.identity.longest_ttl() + CLEANUP_DELAY + LAG_ALLOWANCE;
    let mut removable = Vec::new();
    let mut outcome = list_omitted(namespace).await;
    for (name, record) in mirrored {
        let is_shared = record.entry.foreign_holder.is_some() && name.kind() == Some(Kind::Lease);
        if is_shared || record.header.sequence == 0 || kept.contains_key(&name) {
            continue;
        }
        let is_due = |retention: Duration| {
            let is_credible = is_credible(&name, &record, last_unconfirmed);
            is_removable(&record, retention.max(min_retention), now, is_credible)
        };
        match record.held_until() {
            Some(until) if until <= now.steady => {
                outcome = outcome.and(mark_free(records, &name, &record).await);
            }
            None if retention(&name, is_full).is_some_and(is_due) => removable.push((name, record)),
            Some(_) | None => {}
        }
    }
    outcome.and(remove(records, removable, kept).await)
}

/// Finds the leases that the first listing left out and no other process has deleted since (Y9).
async fn list_omitted(namespace: &Namespace) -> StoreResult<()> {
    let since = namespace.mirror.lock().partial_since;
    if since.is_some_and(|since| since + LEASE_RETENTION <= namespace.clocks.steady()) {
        namespace.list(&Kind::Lease.folder(&[])).await?;
        namespace.mirror.lock().partial_since = None;
    }
    Ok(())
}

/// Marks a record as expired, so that new processes don't have to watch it for a TTL.
async fn mark_free(records: &Records, name: &RecordName, record: &Record) -> StoreResult<()> {
    let now = records.namespace.clocks.now();
    // Fleet time is past every expiry in the body, so the body can stay as it is.
    let header = Header { held_for: Duration::ZERO, ..record.header.next(now) };
    let value = header.encode(record.body.as_deref().unwrap_or_default())?;
    records
        .namespace
        .swap(name, Some(record), Write { value, holder: None }, now.steady)
        .await
        .map(drop)
}

fn retention(name: &RecordName, is_full: bool) -> Option<Duration> {
    match name.kind()? {
        Kind::Lease | Kind::Probe => Some(LEASE_RETENTION),
        // Deleting a tombstone early can delay a takeover (G7), but nobody can join a full store.
        Kind::Member if is_full => Some(LEASE_RETENTION),
        Kind::Member => Some(TOMBSTONE_RETENTION),
        Kind::Identity | Kind::Assignment | Kind::Checkpoint => None,
    }
}

/// Returns whether to believe a record's timestamp, which is all that a short-lived process has. An
/// unconfirmed holder from the same period suggests that our clock is wrong.
fn is_credible(name: &RecordName, record: &Record, last_unconfirmed: Option<Moment>) -> bool {
    let may_be_in_use = name.kind() == Some(Kind::Probe);
    record.predates_process
        && !may_be_in_use
        && last_unconfirmed < Some(record.header.written_at - LEASE_RETENTION)
}

fn is_removable(record: &Record, retention: Duration, now: Now, is_credible: bool) -> bool {
    // Fleet time can jump, and peers that haven't seen the release mistake a deletion for data loss.
    let has_aged = now.steady.since(record.value_seen) >= retention;
    let cutoff = now.fleet - retention;
    let predates_cutoff =
        record.header.written_at < cutoff && record.header.highest_number < millis(cutoff);
    (has_aged || is_credible) && predates_cutoff
}

async fn remove(
    records: &Records,
    removable: Vec<(RecordName, Arc<Record>)>,
    kept: &mut Kept,
) -> StoreResult<()> {
    let Some(highest) = removable.iter().map(|(_, record)| record.header.highest_number).max()
    else {
        return Ok(());
    };
    // Requests fall back to the high-water mark if a record is missing, so raise it first.
    let namespace = &records.namespace;
    let identity = records.identity.read().await?;
    if identity.quarantine(namespace.clocks.now()).is_some() {
        return Ok(());
    }
    if !records.identity.raise_high_water(&identity, highest).await? {
        return Ok(());
    }

    let mut outcome = Ok(());
    for (name, record) in removable {
        // Another process may have been faster.
        if namespace.cached(&name).is_some_and(|cached| cached.entry == record.entry) {
            match namespace.delete(&name, &record.entry.revision).await {
                Ok(true) => {}
                Ok(false) => {
                    kept.insert(name, record.entry.revision.clone());
                }
                Err(error) => outcome = outcome.and(Err(error)),
            }
        }
    }
    outcome
}
