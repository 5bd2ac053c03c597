//! Spawns, tracks and cancels a node's tasks. A panic is reported through the task's handle, or as
//! failed work if the handle was dropped.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use coordinator_core::{Executor, Task};
use futures_util::{FutureExt, TryFutureExt};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::runtime::failures::{Failures, Listed, panic_message};

/// Runs tasks on the tokio runtime that started the node.
#[derive(Debug)]
pub(crate) struct TokioExecutor(tokio::runtime::Handle);

impl TokioExecutor {
    pub(crate) fn current() -> Self {
        Self(tokio::runtime::Handle::current())
    }
}

impl Executor for TokioExecutor {
    fn spawn(&self, task: Task) {
        drop(self.0.spawn(task));
    }
}

#[derive(Clone)]
pub(crate) struct Tasks {
    executor: Arc<dyn Executor>,
    tracker: TaskTracker,
    failures: Arc<Failures>,
}

impl Tasks {
    pub(crate) fn new(executor: Arc<dyn Executor>, failures: Arc<Failures>) -> Self {
        Self { executor, tracker: TaskTracker::new(), failures }
    }

    /// Spawns a future. Dropping the handle detaches the task, and [`Handle::abort`] cancels it.
    pub(crate) fn spawn<F>(&self, future: F) -> Handle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let (sender, done) = oneshot::channel();
        let cancel = CancellationToken::new();
        let cancelled = cancel.clone();
        let failures = self.failures.clone();
        let task = async move {
            let ended = match catch_panic(cancelled.run_until_cancelled_owned(future)).await {
                Ok(Some(output)) => Ended::Done(output),
                Ok(None) => Ended::Cancelled,
                Err(message) => Ended::Panicked(message),
            };
            if let Err(Ended::Panicked(message)) = sender.send(ended) {
                let error = format!("panicked: {message}");
                failures.report("background task", &error, Listed::UntilRestart);
            }
        };
        self.executor.spawn(Box::pin(self.tracker.track_future(task)));
        Handle { cancel, done }
    }

    /// Spawns a task that [`Self::idle`] doesn't wait for.
    pub(crate) fn spawn_untracked(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.executor.spawn(Box::pin(task));
    }

    /// Waits until every task has finished. New tasks may still be spawned.
    pub(crate) async fn idle(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }
}

/// How a task ended.
#[derive(Debug)]
pub(crate) enum Ended<T> {
    /// The future completed.
    Done(T),
    /// [`Handle::abort`] was called, or the runtime was shut down.
    Cancelled,
    /// The task panicked with this message.
    Panicked(String),
}

/// A handle for awaiting or aborting a task.
#[derive(Debug)]
pub(crate) struct Handle<T> {
    cancel: CancellationToken,
    done: oneshot::Receiver<Ended<T>>,
}

impl<T> Handle<T> {
    /// Cancels the task at its next await point. Await the handle to wait for the cancellation.
    pub(crate) fn abort(&self) {
        self.cancel.cancel();
    }
}

impl<T> Future for Handle<T> {
    type Output = Ended<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Ended<T>> {
        Poll::Ready(ready!(Pin::new(&mut self.done).poll(cx)).unwrap_or(Ended::Cancelled))
    }
}

/// Awaits `future`, returning the panic message as an error if it panics.
pub(crate) fn catch_panic<F: Future>(future: F) -> impl Future<Output = Result<F::Output, String>> {
    AssertUnwindSafe(future).catch_unwind().map_err(|panic| panic_message(&*panic))
}
