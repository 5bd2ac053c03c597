//! Watches the Leases that match one selector, and resumes after the server's routine timeouts.

use std::io::BufRead as _;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{BoxError, Bytes};
use http::StatusCode;
use http_body_util::BodyExt as _;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::WatchEvent;
use kube::client::Body;
use tokio::time::{Instant, timeout_at};

use crate::api::Api;

/// The server ends each request after this long, which shows that the connection is alive.
const SERVER_TIMEOUT: Duration = Duration::from_mins(1);
const CLIENT_TIMEOUT: Duration = Duration::from_secs(70);
/// A request that ends sooner isn't resumed, so that the kit's backoff applies.
const MIN_DURATION: Duration = Duration::from_millis(500);

pub(crate) enum Change {
    Written(Lease),
    Deleted(Lease),
}

pub(crate) struct Watch {
    api: Arc<Api>,
    selector: String,
    /// The `resourceVersion` to resume from.
    version: String,
    requested_at: Instant,
    connected_at: Instant,
    body: Body,
    unread: Bytes,
}

impl Watch {
    pub(crate) async fn open(
        api: Arc<Api>,
        selector: String,
        version: String,
    ) -> Result<Self, BoxError> {
        let mut watch = Self {
            api,
            selector,
            version,
            requested_at: Instant::now(),
            connected_at: Instant::now(),
            body: Body::empty(),
            unread: Bytes::new(),
        };
        watch.request().await?;
        Ok(watch)
    }

    /// Returns the next change, or `None` if the caller must list again. Not cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Change>, BoxError> {
        loop {
            let Some(line) = self.next_line().await? else {
                if self.requested_at.elapsed() < MIN_DURATION {
                    return Ok(None);
                }
                self.request().await?;
                continue;
            };
            let change = match serde_json::from_slice(&line)? {
                WatchEvent::Added(lease) | WatchEvent::Modified(lease) => Change::Written(lease),
                WatchEvent::Deleted(lease) => Change::Deleted(lease),
                WatchEvent::Bookmark(bookmark) => {
                    self.version = bookmark.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(status) if status.code == StatusCode::GONE => return Ok(None),
                WatchEvent::Error(status) => return Err(status.message.into()),
            };
            let (Change::Written(lease) | Change::Deleted(lease)) = &change;
            self.version =
                lease.metadata.resource_version.clone().ok_or("a Lease has no resourceVersion")?;
            return Ok(Some(change));
        }
    }

    async fn request(&mut self) -> Result<(), BoxError> {
        let path = format!(
            "{}?{}&watch=true&allowWatchBookmarks=true&timeoutSeconds={}&resourceVersion={}",
            self.api.leases(),
            self.selector,
            SERVER_TIMEOUT.as_secs(),
            self.version,
        );
        self.requested_at = Instant::now();
        self.body = with_timeout(self.requested_at, self.api.stream(&path)).await??;
        // The request may have been repeated on a new connection.
        self.connected_at = Instant::now();
        Ok(())
    }

    /// Returns `None` at the end of the response, or if its connection is suspect (T8). Resuming
    /// repeats an incomplete last line.
    async fn next_line(&mut self) -> Result<Option<Vec<u8>>, BoxError> {
        let mut line = Vec::new();
        loop {
            let count = self.unread.as_ref().read_until(b'\n', &mut line)?;
            self.unread = self.unread.slice(count..);
            if line.ends_with(b"\n") {
                return Ok(Some(line));
            }
            let frame = tokio::select! {
                biased;
                frame = with_timeout(self.requested_at, self.body.frame()) => frame?,
                () = self.api.connection.silence.until_suspect(self.connected_at) => None,
            };
            let Some(frame) = frame else {
                return Ok(None);
            };
            self.unread = frame?.into_data().unwrap_or_default();
        }
    }
}

async fn with_timeout<F: Future>(
    requested_at: Instant,
    step: F,
) -> Result<F::Output, &'static str> {
    timeout_at(requested_at + CLIENT_TIMEOUT, step)
        .await
        .map_err(|_| "the watch's connection stopped responding")
}
