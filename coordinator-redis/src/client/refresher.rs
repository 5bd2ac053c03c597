//! Schedules the refreshes of a client whose servers may change their roles.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The minimum pause between two refreshes, whatever fails.
const MIN_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Refresher(Arc<Notify>);

impl Refresher {
    /// Calls `refresh` after each `interval`, and soon after a request, until the client is dropped.
    pub(super) fn start<C, F>(&self, client: &Arc<C>, interval: Duration, refresh: fn(Arc<C>) -> F)
    where
        C: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let (client, requested) = (Arc::downgrade(client), self.0.clone());
        tokio::spawn(async move {
            loop {
                drop(timeout(interval, requested.notified()).await);
                let Some(client) = client.upgrade() else {
                    return;
                };
                refresh(client).await;
                sleep(MIN_PAUSE).await;
            }
        });
    }

    pub(super) fn request(&self) {
        self.0.notify_one();
    }

    /// Requests a refresh if a call has failed, because another server may have taken over.
    pub(super) fn observe<T>(&self, answer: Result<T, StoreError>) -> Result<T, StoreError> {
        let kind = answer.as_ref().map_err(StoreError::kind);
        if let Err(ErrorKind::Unavailable | ErrorKind::Indeterminate) = kind {
            self.request();
        }
        answer
    }
}
