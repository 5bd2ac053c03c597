//! Schedules topology refreshes for multi-server clients.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Closer;
use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// Minimum delay between refreshes, no matter how many calls fail.
const MIN_DELAY: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Refresher {
    requested: Arc<Notify>,
    /// Has a receiver for as long as the task is running.
    running: watch::Sender<()>,
}

impl Refresher {
    /// Calls `refresh` every `interval` and on request, while the client is open.
    pub(super) fn start<C, F>(
        &self,
        client: &Arc<C>,
        closer: &Closer,
        interval: Duration,
        refresh: fn(Arc<C>) -> F,
    ) where
        C: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let client = Arc::downgrade(client);
        let requested = self.requested.clone();
        let running = self.running.clone();
        tokio::spawn(closer.while_open(move || {
            let client = client.clone();
            let requested = requested.clone();
            let running = running.subscribe();
            async move {
                let _running = running;
                loop {
                    drop(timeout(interval, requested.notified()).await);
                    let Some(client) = client.upgrade() else {
                        return;
                    };
                    refresh(client).await;
                    sleep(MIN_DELAY).await;
                }
            }
        }));
    }

    pub(super) fn request(&self) {
        self.requested.notify_one();
    }

    /// Waits until requests are no longer served, because the client or its runtime has shut down.
    pub(super) async fn stopped(&self) {
        self.running.closed().await;
    }

    /// Requests a refresh if `result` is an error that could indicate a failover.
    pub(super) fn observe<T>(&self, result: Result<T, StoreError>) -> Result<T, StoreError> {
        if let Err(error) = &result
            && matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate)
        {
            self.request();
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn it_is_stopped_once_its_runtime_has_shut_down() {
        let runtime = Builder::new_current_thread().enable_time().build().unwrap();
        let (refresher, closer) = (Refresher::default(), Closer::default());
        let refreshed = Arc::new(Notify::new());
        runtime.block_on(async {
            let refresh = |refreshed: Arc<Notify>| async move { refreshed.notify_one() };
            refresher.start(&refreshed, &closer, Duration::ZERO, refresh);
            refreshed.notified().await;
        });
        assert!(refresher.stopped().now_or_never().is_none());
        drop(runtime);
        assert!(refresher.stopped().now_or_never().is_some());
    }
}
