//! Marks expired records as free, and deletes the ones that have been free for a while (K3, Y3).
//!
//! The janitor works from the mirror, so it sends no requests unless there is something to do.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::LEASE_RETENTION;
use coordinator_core::{Moment, TOMBSTONE_RETENTION};

use super::name::{Kind, RecordName};
use super::namespace::StoreResult;
use super::record::{Header, Record};
use super::time::{Now, millis};
use super::update::Records;

/// Sweeps are one to two intervals apart, so that processes rarely sweep at the same time.
const INTERVAL: Duration = Duration::from_secs(20);

/// Runs forever. The first sweep starts immediately, so that short-lived processes also clean up.
pub(super) async fn run(records: &Records, cleans_store: bool) {
    let namespace = &records.namespace;
    loop {
        records.prune();
        if cleans_store
            && namespace.is_mirror_current()
            && let Err(error) = sweep(records).await
        {
            tracing::warn!(store = %namespace.id, %error, "cannot delete unused records; will retry");
        }
        namespace.idle(INTERVAL + namespace.jitter(INTERVAL)).await;
    }
}

async fn sweep(records: &Records) -> StoreResult<()> {
    let namespace = &records.namespace;
    let all = namespace.mirror.lock().records("");
    let (identity, now) = (records.identity.last(), namespace.clocks.now());
    // During a quarantine, holders may still restore leases that appear to have expired (I6).
    if identity.quarantine(now).is_some() {
        return Ok(());
    }
    records.identity.end_quarantine(&identity).await?;
    let unconfirmed = all
        .iter()
        .filter(|it| it.1.held_until().is_some() && it.1.is_unconfirmed(now));
    let last_unconfirmed = unconfirmed.map(|it| it.1.header.written()).max();
    let mut removable = Vec::new();
    for (name, record) in all {
        if record.entry.foreign_holder.is_some() || record.header.sequence == 0 {
            continue;
        }
        match record.held_until() {
            Some(until) if until <= now.steady => mark_free(records, &name, &record).await?,
            None if is_removable(&name, &record, now, last_unconfirmed) => {
                removable.push((name, record))
            }
            Some(_) | None => {}
        }
    }
    remove(records, removable).await
}

/// Stores that a record has expired, so that new processes don't have to watch it for a TTL.
async fn mark_free(records: &Records, name: &RecordName, record: &Record) -> StoreResult<()> {
    let now = records.namespace.clocks.now();
    // Fleet time is past every expiry in the body, so the body can stay as it is.
    let header = Header {
        held_for: Duration::ZERO,
        ..record.header.next(now)
    };
    let value = header.encode(record.body.as_deref().unwrap_or_default())?;
    let swap = records
        .namespace
        .swap(name, Some(record), (value, None), now.steady);
    swap.await.map(drop)
}

/// `last_unconfirmed` is the fleet time of the newest write by an unconfirmed holder.
fn is_removable(
    name: &RecordName,
    record: &Record,
    now: Now,
    last_unconfirmed: Option<Moment>,
) -> bool {
    let retention = match name.kind() {
        Some(Kind::Lease | Kind::Probe) => LEASE_RETENTION,
        Some(Kind::Member) => TOMBSTONE_RETENTION,
        Some(Kind::Identity | Kind::Assignment | Kind::Checkpoint) | None => return false,
    };
    // Fleet time can jump, and peers that haven't seen the release mistake a deletion for data loss.
    let has_aged = now.steady.since(record.value_seen) >= retention;
    // A short-lived process has to rely on the timestamp. It doesn't if a holder from the same period
    // looks stale, because that suggests that our clock is wrong.
    let (written, cutoff) = (record.header.written(), now.fleet - retention);
    let is_credible = record.predates_us && last_unconfirmed < Some(written - LEASE_RETENTION);
    let may_be_in_use = name.kind() == Some(Kind::Probe);
    (has_aged || (is_credible && !may_be_in_use))
        && written < cutoff
        && record.header.number < millis(cutoff)
}

async fn remove(records: &Records, removable: Vec<(RecordName, Arc<Record>)>) -> StoreResult<()> {
    let Some(highest) = removable.iter().map(|it| it.1.header.number).max() else {
        return Ok(());
    };
    // Requests fall back to the high-water mark if a record is missing, so raise it first.
    let (namespace, identity) = (&records.namespace, records.identity.read().await?);
    if identity.quarantine(namespace.clocks.now()).is_some()
        || !records
            .identity
            .raise_high_water(&identity, highest)
            .await?
    {
        return Ok(());
    }
    for (name, record) in removable {
        // Another process may have been faster.
        if namespace
            .cached(&name)
            .is_some_and(|it| it.entry == record.entry)
        {
            namespace.delete(&name, &record.entry.revision).await?;
        }
    }
    Ok(())
}
