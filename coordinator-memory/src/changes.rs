//! Tells nodes when polling could find something new, so that idle virtual time passes quickly.

use std::sync::{Arc, OnceLock};

use coordinator_backend_kit::__private::is_time_virtual;
use coordinator_backend_kit::Mutex;
use coordinator_core::NextChange;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Reports a store's injected faults, clock adjustments and checkpoint writes.
#[derive(Debug, Default)]
pub(crate) struct Changes(Mutex<Option<Arc<Change>>>);

#[derive(Debug, Default)]
struct Change {
    at: OnceLock<Instant>,
    happened: Notify,
}

impl Changes {
    pub(crate) fn notify(&self) {
        let change = self.0.lock().take();
        if let Some(change) = change {
            change.at.get_or_init(Instant::now);
            change.happened.notify_waiters();
        }
    }

    /// Returns `None` in real time, where polls are cheap and also detect a blocked runtime.
    pub(crate) fn next(&self) -> Option<NextChange> {
        if !is_time_virtual() {
            return None;
        }
        let change = self.0.lock().get_or_insert_default().clone();
        let since = Instant::now();
        Some(Box::pin(async move {
            loop {
                let happened = change.happened.notified();
                if let Some(at) = change.at.get() {
                    return at.duration_since(since);
                }
                happened.await;
            }
        }))
    }
}
