//! Tasks that belong to a value.

use tokio_util::sync::{CancellationToken, DropGuard};

/// Spawns a task that runs until the returned guard is dropped.
pub(crate) fn spawn_guarded(work: impl Future<Output = ()> + Send + 'static) -> DropGuard {
    let stop = CancellationToken::new();
    tokio::spawn(stop.clone().run_until_cancelled_owned(work));
    stop.drop_guard()
}
