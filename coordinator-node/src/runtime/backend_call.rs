//! Protects the node's tasks from backend calls that hang or panic.

use std::fmt::Display;
use std::future::Future;
use std::time::Duration;

use tracing::{debug, warn};

use crate::runtime::portable::{portable, timeout};
use crate::runtime::tasks::catch_panic;

/// Timeout for calls that don't affect a lease. The backends' default timeouts produce more useful
/// errors, so this one is long enough for them to fire first.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_mins(1);

/// Awaits a backend call. Fails if the call times out or panics, in which case its outcome is
/// unknown.
pub(crate) async fn call_within<F: Future>(limit: Duration, call: F) -> Result<F::Output, String> {
    timeout(limit, catch_backend_panic(portable(call)))
        .await
        .unwrap_or_else(|_| Err(format!("timed out after {limit:?}")))
}

/// Waits for a change hint from the store. Returns `false` if hints are unavailable and the caller
/// must poll.
pub(crate) async fn hint<E: Display>(wait: impl Future<Output = Result<(), E>>) -> bool {
    match catch_backend_panic(wait).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => debug!(%error, "change notifications are unavailable"),
        Err(_) => {}
    }
    false
}

/// Like [`hint`], but never returns if hints are unavailable.
pub(crate) async fn hint_or_never<E: Display>(wait: impl Future<Output = Result<(), E>>) {
    if !hint(portable(wait)).await {
        std::future::pending::<()>().await;
    }
}

/// Catches a backend panic, logs it and returns it as an error.
pub(crate) async fn catch_backend_panic<F: Future>(call: F) -> Result<F::Output, String> {
    catch_panic(call).await.map_err(|panic| {
        warn!(error = panic, "the backend panicked");
        format!("the backend panicked: {panic}")
    })
}
