//! Feeds the mirror from the store's watch, and restarts the watch if it ends or stalls.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use coordinator_core::{Backoff, Moment};
use tokio::time::{Instant, sleep};

use super::name::{Kind, RecordName};
use super::namespace::{Namespace, Scope, StoreResult, read};
use super::store::{Changes, Listing};
use super::update::Records;
use crate::store_error::StoreError;

/// A watch that is this far behind a request has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
const STALL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
const FAILURES_BEFORE_WARNING: u32 = 4;

/// Opens the first watch. Its listing is complete unless the store has an identity (Y9).
pub(super) async fn open(namespace: &Namespace) -> StoreResult<(Listing, Changes)> {
    if let Some((listing, changes)) = read(namespace.store.first_watch()).await?
        && listing.iter().any(|(name, _)| *name == RecordName::identity())
    {
        namespace.mirror.lock().partial_since = Some(namespace.clocks.steady());
        return Ok((listing, changes));
    }
    read(namespace.store.watch()).await
}

/// Runs forever, starting with the watch that was opened while connecting.
pub(super) async fn run(records: &Records, mut first_watch: Option<Changes>) {
    let namespace = &records.namespace;
    let mut backoff = Backoff::new(FIRST_BACKOFF, MAX_BACKOFF);
    let mut failures = 0_u32;
    loop {
        let began = Instant::now();
        let outcome = watch(records, first_watch.take()).await;
        namespace.mirror.lock().set_watching(false);
        if began.elapsed() > STALL_TIMEOUT * 2 {
            backoff.reset();
            failures = 0;
        }
        if let Err(error) = outcome {
            failures += 1;
            // One failure is routine. After that, warn less and less often.
            if failures >= FAILURES_BEFORE_WARNING && failures.is_power_of_two() {
                tracing::warn!(store = %namespace.id, %error, "cannot watch the store; handoffs may be slow");
            }
        }
        let delay = backoff.next(&mut *namespace.random.lock());
        sleep(delay).await;
    }
}

async fn watch(records: &Records, opened: Option<Changes>) -> StoreResult<()> {
    let namespace = &records.namespace;
    let (identity, mut changes) = match opened {
        Some(changes) => (records.identity.last().id(), changes),
        None => reopen(records).await?,
    };
    let mut tick = pin!(namespace.idle(STALL_CHECK_INTERVAL));
    let mut quiet_since = namespace.clocks.steady();
    while namespace.mirror.lock().lag(namespace.clocks.steady()) < STALL_TIMEOUT {
        if records.identity.is_suspect() {
            records.identity.read().await?;
        }
        // Restored records look like late events, so only a new listing repairs the mirror.
        if records.identity.last().id() != identity {
            return Ok(());
        }

        let next = poll_fn(|context| changes.as_mut().poll_next(context));
        let (name, entry) = tokio::select! {
            biased;
            change = next => match change {
                Some(change) => change.map_err(StoreError::from_read)?,
                None => return Ok(()),
            },
            () = &mut tick => {
                tick.set(namespace.idle(STALL_CHECK_INTERVAL));
                quiet_since = check_silence(namespace, quiet_since).await?;
                continue;
            }
        };

        quiet_since = namespace.clocks.steady();
        if name.kind() == Some(Kind::Identity) {
            records.identity.read().await?;
        } else if Scope::Watch.includes(&name) {
            let record = entry.map(|entry| namespace.receive(entry));
            let now = namespace.clocks.steady();
            if !namespace.mirror.lock().on_event(&name, record, now) {
                namespace.load(&name).await?;
            }
        }
    }
    Err(StoreError::unavailable("the watch stopped delivering changes"))
}

/// Loads a record that seems to have expired while the watch was silent. A process that only reads
/// has no other way to notice a stall. Returns the start of the next period to check.
async fn check_silence(namespace: &Namespace, since: Moment) -> StoreResult<Moment> {
    let now = namespace.clocks.steady();
    if now.since(since) < STALL_TIMEOUT {
        return Ok(since);
    }
    let mirrored = namespace.mirror.lock().records("");
    let period = Some(since)..Some(now);
    let last_expired = mirrored
        .iter()
        .filter(|(_, record)| period.contains(&record.held_until()))
        .max_by_key(|(_, record)| record.revision_seen);
    if let Some((name, _)) = last_expired {
        namespace.load(name).await?;
    }
    Ok(now)
}

/// Returns a new watch, and the store identity from before its listing.
async fn reopen(records: &Records) -> StoreResult<(u64, Changes)> {
    let namespace = &records.namespace;
    let identity = records.identity.last().id();
    let ticket = namespace.mirror.lock().ticket();
    let (listing, changes) = read(namespace.store.watch()).await?;
    namespace.refresh(listing, ticket, Scope::Watch).await?;
    namespace.mirror.lock().partial_since = None;
    records.identity.read().await?;
    namespace.mirror.lock().set_watching(true);
    Ok((identity, changes))
}
