//! Using the backend from a different Tokio runtime.

use tokio::runtime::Builder;
use tokio::task::spawn_blocking;

use super::{backend, round_trip};
use crate::postgres_faults::kit::{Sandbox, Tested};

/// The worker opens the publisher and pool sessions because it is the first to use them. The
/// sessions must keep working after the worker's runtime goes idle.
#[tokio::test]
async fn sessions_that_a_worker_opened_work_while_its_runtime_is_idle() -> Tested {
    let Some(sandbox) = Sandbox::shared() else {
        return Ok(());
    };
    let sandbox = sandbox.with("spill", "always").with("cursors", "counter");
    let sandbox = sandbox.with("cleanup", "false");
    let store = backend(sandbox.url()).await?;
    let lent = store.clone();
    let worker = spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        let result = runtime.block_on(round_trip(&lent, "from the worker"));
        (runtime, result)
    });
    let (runtime, from_worker) = worker.await?;
    let from_main = round_trip(&store, "from main").await;
    runtime.shutdown_background();
    from_worker.and(from_main)
}
