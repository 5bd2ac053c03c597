//! Simulates a separate client process.

use std::future::{Future, poll_fn};
use std::pin::pin;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::spawn_blocking;

use crate::report::{Stop, violation};

/// An async runtime that can be shut down while its clients are still alive. Shutdown drops all
/// tasks and closes their connections without notifying the store.
#[derive(Debug)]
pub(crate) struct Process {
    handle: Handle,
    /// `None` once the shutdown has begun.
    runtime: Option<Runtime>,
}

impl Process {
    pub(crate) fn start() -> Result<Self, Stop> {
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .map(|runtime| Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
            .map_err(|error| violation("a second runtime", error))
    }

    /// Polls the future in this runtime's context, so the runtime owns its tasks, timers and
    /// sockets.
    pub(crate) async fn run<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| {
            let _inside = self.handle.enter();
            future.as_mut().poll(context)
        })
        .await
    }

    /// Spawns a task on this runtime.
    pub(crate) fn spawn<F>(&self, future: F)
    where
        F: Future<Output: Send> + Send + 'static,
    {
        drop(self.handle.spawn(future));
    }

    /// Shuts down the runtime and waits for it to stop.
    pub(crate) async fn end(mut self) -> Result<(), Stop> {
        let runtime = self.runtime.take();
        // Dropping a runtime blocks on its threads, which an async task must not do.
        spawn_blocking(move || drop(runtime))
            .await
            .map_err(|error| violation("the runtime to shut down", error))
    }
}

impl Drop for Process {
    /// A check that fails never reaches [`Self::end`]. Dropping the runtime here would panic, which
    /// would hide that failure.
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
