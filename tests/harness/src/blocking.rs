//! Runs blocking work on a blocking thread.

use coordinator_servers::Error;
use tokio::task::{self, JoinError};

/// Runs `work` on a blocking thread. If the caller is dropped, the work still completes.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    unpanicked(task::spawn_blocking(work).await)
}

/// Propagates a task's panic to the caller.
pub(crate) fn unpanicked<T>(joined: Result<T, JoinError>) -> T {
    joined.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}
