//! Lets concurrent lists of a folder share a request. Otherwise, N joins would transfer N² Leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::Listing;
use coordinator_core::BoxError;
use tokio::time::{Instant, timeout};

/// A hung request blocks the others for at most this long (T6).
const MAX_WAIT: Duration = Duration::from_secs(2);

/// A folder's latest listing, and when it was requested. Only callers in progress keep it alive.
type Latest = tokio::sync::Mutex<Option<(Instant, Listing)>>;

#[derive(Default)]
pub(crate) struct SharedLists(Mutex<BTreeMap<String, Weak<Latest>>>);

impl SharedLists {
    /// Returns a listing that was requested after this call began, and so has every earlier write.
    pub(crate) async fn list(
        &self,
        folder: &str,
        request: impl Future<Output = Result<Listing, BoxError>>,
    ) -> Result<Listing, BoxError> {
        let (called_at, latest) = (Instant::now(), self.latest(folder));
        let Ok(mut latest) = timeout(MAX_WAIT, latest.lock()).await else {
            return request.await;
        };
        if let Some((_, listing)) = latest.as_ref().filter(|it| it.0 > called_at) {
            return Ok(listing.clone());
        }
        let requested_at = Instant::now();
        Ok(latest.insert((requested_at, request.await?)).1.clone())
    }

    fn latest(&self, folder: &str) -> Arc<Latest> {
        let mut folders = self.0.lock();
        folders.retain(|_, it| it.strong_count() > 0);
        let latest = folders
            .get(folder)
            .and_then(Weak::upgrade)
            .unwrap_or_default();
        folders.insert(folder.to_owned(), Arc::downgrade(&latest));
        latest
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::try_join_all;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_share_the_next_request_but_not_the_one_in_flight() {
        let (lists, requests) = (SharedLists::default(), Cell::new(0));
        let request = async || {
            requests.set(requests.get() + 1);
            tokio::time::sleep(Duration::from_millis(10)).await;
            Ok(Listing::new())
        };
        try_join_all((0..10).map(|_| lists.list("a.", request())))
            .await
            .unwrap();
        assert_eq!(requests.get(), 2);
    }
}
