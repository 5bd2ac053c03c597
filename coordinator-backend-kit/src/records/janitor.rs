//! Deletes released and expired lease records in the background (K3).

use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_core::FencingToken;
use coordinator_core::rules::{LEASE_RETENTION, LeaseRecord};
use tokio::task::JoinHandle;

use super::namespace::{IfEmpty, Namespace, with_timeout};
use super::store::LEASE_PREFIX;
use super::stored_record::decode;
use crate::mutex::Mutex;
use crate::store_error::StoreError;

const INTERVAL: Duration = Duration::from_secs(30);
/// The number of records per page. Pages are small so that cleanup doesn't hold up renewals for
/// long.
const PAGE_SIZE: usize = 512;

/// Owns the cleanup task, and aborts it on drop.
pub(super) struct Janitor {
    namespace: Arc<Namespace>,
    /// `None` if the store can't delete records.
    task: Option<Mutex<JoinHandle<()>>>,
}

impl Janitor {
    /// Starts the cleanup task. The first sweep runs immediately, so that short-lived processes
    /// also clean up.
    pub(super) fn start(namespace: &Arc<Namespace>) -> Self {
        let can_delete = namespace.store.record_cleanup().is_some();
        let task = can_delete.then(|| Mutex::new(tokio::spawn(run(Arc::downgrade(namespace)))));
        Self { namespace: namespace.clone(), task }
    }

    /// Restarts the task if its runtime has shut down. A backend may outlive that runtime.
    pub(super) fn keep_running(&self) {
        if let Some(mut task) = self.task.as_ref().map(Mutex::lock)
            && task.is_finished()
        {
            *task = tokio::spawn(run(Arc::downgrade(&self.namespace)));
        }
    }
}

impl Drop for Janitor {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.lock().abort();
        }
    }
}

async fn run(namespace: Weak<Namespace>) {
    let mut page_size = PAGE_SIZE;
    while let Some(namespace) = namespace.upgrade() {
        page_size = match sweep(&namespace, page_size).await {
            Ok(()) => PAGE_SIZE,
            Err(error) => {
                tracing::warn!(store = %namespace.id, %error, "cannot delete released lock names; will retry");
                // Sweeping a smaller page may succeed even if the disk is full or the store is
                // slow.
                (page_size / 8).max(1)
            }
        };
        drop(namespace);
        tokio::time::sleep(INTERVAL).await;
    }
}

async fn sweep(namespace: &Namespace, page_size: usize) -> Result<(), StoreError> {
    let mut offset = 0;
    while let Some(kept) = with_timeout(sweep_page(namespace, offset, page_size)).await? {
        offset += kept;
    }
    Ok(())
}

/// Returns the number of records kept from this page, or `None` if the sweep is finished.
async fn sweep_page(
    namespace: &Namespace,
    offset: usize,
    page_size: usize,
) -> Result<Option<usize>, StoreError> {
    let Some(cleanup) = namespace.store.record_cleanup() else {
        return Ok(None);
    };
    let page = cleanup
        .idle(LEASE_PREFIX, LEASE_RETENTION, offset, page_size)
        .await
        .map_err(StoreError::from_read)?;
    if page.is_empty() {
        return Ok(None);
    }
    // Bypass the shared read so that requests never wait for cleanup.
    let (identity, now) =
        tokio::try_join!(namespace.identity(IfEmpty::Quarantine), namespace.now())?;
    // During a quarantine, holders may still restore leases that appear to have expired (I6).
    if identity.quarantine(now).is_some() {
        return Ok(None);
    }

    let listed = page.len();
    let mut removable = Vec::new();
    let mut highest_token = FencingToken::default();
    for (name, stored) in page {
        if let Some((_, lease)) = decode::<LeaseRecord>(&stored.value, identity, now)
            && lease.is_removable(now.wall, LEASE_RETENTION)
        {
            highest_token = highest_token.max(lease.token());
            removable.push((name, stored.revision));
        }
    }
    let kept = listed - removable.len();
    if !removable.is_empty() {
        // Raise the high-water mark before deleting, because requests fall back to it when a record
        // is missing.
        if !namespace.raise_high_water(identity, highest_token).await? {
            return Ok(None);
        }
        cleanup.remove(removable).await.map_err(StoreError::from_write)?;
    }
    Ok((listed >= page_size).then_some(kept))
}
