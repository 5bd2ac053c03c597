//! Tracks whether the store is rejecting this node's credentials.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{LoginRefused, Mutex};
use coordinator_core::{Clock, Moment};
use tracing::warn;

/// How long a login failure is reported, unless another request of the same kind refreshes or
/// clears it.
const REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// Kinds of requests that may use different connections. After a password change, open connections
/// keep working, so one kind of request can succeed while another fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Request {
    /// Heartbeats are sent continuously, so their login status is always current and doesn't need
    /// to expire.
    Heartbeat,
    Lease,
    Checkpoint,
    Publish,
    Subscribe,
}

/// The latest login failure for each kind of request.
pub(crate) struct Logins {
    clock: Arc<dyn Clock>,
    refusals: Mutex<BTreeMap<Request, (LoginRefused, Moment)>>,
}

impl Logins {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, refusals: Mutex::default() }
    }

    /// Records the outcome of a request.
    pub(crate) fn observe<T>(&self, request: Request, outcome: &Result<T, impl Error + 'static>) {
        let refusal = outcome.as_ref().err().and_then(|error| LoginRefused::find(error));
        self.record(request, refusal);
    }

    /// Records a login failure, or clears it if `refusal` is `None`.
    pub(crate) fn record(&self, request: Request, refusal: Option<&LoginRefused>) {
        let Some(refusal) = refusal else {
            let mut refusals = self.refusals.lock();
            // The heartbeat had to log in again, so its result supersedes all earlier failures.
            if refusals.remove(&request).is_some() && request == Request::Heartbeat {
                refusals.clear();
            }
            return;
        };
        if self.refused().is_none() {
            warn!(error = %refusal, "the store rejected a login; update this process's credentials");
        }
        let entry = (refusal.clone(), self.clock.now());
        self.refusals.lock().insert(request, entry);
    }

    pub(crate) fn refused(&self) -> Option<LoginRefused> {
        let now = self.clock.now();
        let mut refusals = self.refusals.lock();
        refusals.retain(|request, (_, at)| {
            *request == Request::Heartbeat || now.since(*at) < REMEMBERED_FOR
        });
        refusals.values().next().map(|(refusal, _)| refusal.clone())
    }
}
