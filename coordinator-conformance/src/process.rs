//! Simulates a separate client process.

use std::future::{Future, poll_fn};
use std::pin::pin;

use tokio::runtime::{Builder, Runtime};
use tokio::task::spawn_blocking;

use crate::report::{Stop, violation};

/// An async runtime that can be shut down while its clients are still alive. Shutdown drops all
/// tasks and closes their connections without notifying the store.
#[derive(Debug)]
pub(crate) struct Process(Runtime);

impl Process {
    pub(crate) fn start() -> Result<Self, Stop> {
        Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .map(Self)
            .map_err(|error| violation("a second runtime", error))
    }

    /// Polls the future in this runtime's context, so the runtime owns its tasks, timers and
    /// sockets.
    pub(crate) async fn run<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|context| {
            let _inside = self.0.enter();
            future.as_mut().poll(context)
        })
        .await
    }

    /// Spawns a task on this runtime.
    pub(crate) fn spawn<F>(&self, future: F)
    where
        F: Future<Output: Send> + Send + 'static,
    {
        drop(self.0.spawn(future));
    }

    /// Shuts down the runtime and waits for it to stop.
    pub(crate) async fn end(self) -> Result<(), Stop> {
        // Dropping a runtime blocks on its threads, which an async task must not do.
        spawn_blocking(move || drop(self.0))
            .await
            .map_err(|error| violation("the runtime to shut down", error))
    }
}
