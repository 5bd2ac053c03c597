//! A simulated process whose tasks can be paused and killed.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use coordinator_backend_kit::Mutex;
use coordinator_core::{Executor, Task};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::home_runtime::HomeRuntime;

/// Tasks are polled normally.
const RUNNING: u8 = 0;
/// Tasks are kept, but not polled.
const PAUSED: u8 = 1;
/// Tasks were dropped.
const CRASHED: u8 = 2;

/// The minimum number of task handles before finished ones are pruned.
const MIN_SWEEP: usize = 32;

/// Pauses, resumes and kills a process's tasks.
#[derive(Debug)]
pub(crate) struct PauseSwitch {
    state: AtomicU8,
    /// Tasks to wake when the process resumes.
    waiting: Mutex<Vec<Waker>>,
    crashed: Notify,
}

impl PauseSwitch {
    pub(crate) fn new(paused: bool) -> Self {
        Self {
            state: AtomicU8::new(if paused { PAUSED } else { RUNNING }),
            waiting: Mutex::default(),
            crashed: Notify::new(),
        }
    }

    pub(crate) fn is_crashed(&self) -> bool {
        self.state.load(Ordering::Acquire) == CRASHED
    }

    pub(crate) fn is_running(&self) -> bool {
        self.state.load(Ordering::Acquire) == RUNNING
    }

    pub(crate) fn pause(&self) {
        self.transition(RUNNING, PAUSED);
    }

    pub(crate) fn resume(&self) {
        self.transition(PAUSED, RUNNING);
    }

    fn transition(&self, from: u8, to: u8) {
        // Change the state under the lock to avoid a lost wakeup.
        let mut waiting = self.waiting.lock();
        if self.state.load(Ordering::Acquire) != from {
            return;
        }
        self.state.store(to, Ordering::Release);
        // There are only tasks to wake if the process was paused.
        let woken = std::mem::take(&mut *waiting);
        drop(waiting);
        for waker in woken {
            waker.wake();
        }
    }

    fn crash(&self) {
        let waiting = {
            let mut waiting = self.waiting.lock();
            self.state.store(CRASHED, Ordering::Release);
            std::mem::take(&mut *waiting)
        };
        self.crashed.notify_waiters();
        for waker in waiting {
            waker.wake();
        }
    }

    /// Returns `Ready` if the process is running. If it is paused, registers the task to be woken
    /// when it resumes or crashes.
    fn poll_running(&self, cx: &Context<'_>) -> Poll<()> {
        if self.state.load(Ordering::Acquire) == RUNNING {
            return Poll::Ready(());
        }
        let mut waiting = self.waiting.lock();
        if self.state.load(Ordering::Acquire) == RUNNING {
            return Poll::Ready(());
        }
        if self.is_crashed() {
            return Poll::Pending;
        }
        // Don't register the same task twice.
        if !waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
            waiting.push(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Waits while the process is paused. Returns immediately if it has crashed.
    pub(crate) async fn until_running(&self) {
        std::future::poll_fn(|cx| {
            // Register before checking for a crash, so a concurrent one isn't missed.
            let running = self.poll_running(cx);
            if self.is_crashed() { Poll::Ready(()) } else { running }
        })
        .await;
    }

    /// Waits until the process crashes.
    async fn until_crashed(&self) {
        let crashed = self.crashed.notified();
        if !self.is_crashed() {
            crashed.await;
        }
    }

    /// Runs a future that can be paused. If the process crashes, this drops the future and returns
    /// `None`.
    pub(crate) async fn run<F: Future>(&self, future: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.until_crashed() => None,
            output = self.pausable(Box::pin(future)) => Some(output),
        }
    }

    /// Polls a future only while the process is running.
    async fn pausable<F: Future + ?Sized>(&self, mut future: Pin<Box<F>>) -> F::Output {
        std::future::poll_fn(|cx| {
            std::task::ready!(self.poll_running(cx));
            future.as_mut().poll(cx)
        })
        .await
    }
}

/// A member's simulated process.
#[derive(Debug)]
pub(crate) struct SimProcess {
    pub(crate) pause_switch: Arc<PauseSwitch>,
    /// Weak because the store outlives its nodes, and a task handle keeps its runtime's file
    /// descriptors open.
    tasks: Mutex<Weak<Mutex<Tasks>>>,
}

/// Spawns a node's tasks in its simulated process.
pub(crate) struct SimExecutor {
    pause_switch: Arc<PauseSwitch>,
    tasks: Arc<Mutex<Tasks>>,
    runtime: HomeRuntime,
    /// The runtime to fall back on if the first task is spawned from outside a runtime.
    connected_on: Option<Handle>,
}

/// The tasks to abort on a crash.
#[derive(Default)]
struct Tasks {
    handles: Vec<AbortHandle>,
    sweep_at: usize,
}

impl Tasks {
    /// Adds a task, pruning finished ones whenever the list has doubled in size.
    fn add(&mut self, handle: AbortHandle) {
        if self.handles.len() >= self.sweep_at {
            self.handles.retain(|handle| !handle.is_finished());
            self.sweep_at = (self.handles.len() * 2).max(MIN_SWEEP);
        }
        self.handles.push(handle);
    }
}

impl SimProcess {
    pub(crate) fn new(paused: bool) -> Self {
        Self { pause_switch: Arc::new(PauseSwitch::new(paused)), tasks: Mutex::default() }
    }

    /// Creates the process's only executor.
    pub(crate) fn executor(&self) -> SimExecutor {
        let tasks = Arc::default();
        *self.tasks.lock() = Arc::downgrade(&tasks);
        SimExecutor {
            pause_switch: self.pause_switch.clone(),
            tasks,
            runtime: HomeRuntime::default(),
            connected_on: Handle::try_current().ok(),
        }
    }

    /// Drops all tasks without any cleanup, like `kill -9`.
    pub(crate) fn crash(&self) {
        self.pause_switch.crash();
        let Some(tasks) = self.tasks.lock().upgrade() else {
            return;
        };
        let handles = std::mem::take(&mut tasks.lock().handles);
        for task in handles {
            task.abort();
        }
    }
}

impl Executor for SimExecutor {
    fn spawn(&self, task: Task) {
        // Without a runtime, or after a crash, the task is dropped.
        let Some(runtime) = self.runtime.handle().or_else(|| self.connected_on.clone()) else {
            return;
        };
        if self.pause_switch.is_crashed() {
            return;
        }
        let pause_switch = self.pause_switch.clone();
        let tasks = self.tasks.clone();
        let task = async move {
            // A crash must also find the tasks that outlive the executor.
            let _tasks = tasks;
            pause_switch.pausable(task).await;
        };
        // Don't hold the lock while spawning. A runtime that is shutting down drops the task
        // immediately, and the task's destructor may call `spawn`.
        let handle = runtime.spawn(task).abort_handle();
        self.tasks.lock().add(handle.clone());
        if self.pause_switch.is_crashed() {
            handle.abort();
        }
    }
}

impl fmt::Debug for SimExecutor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Process").field("pause_switch", &self.pause_switch).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::thread;

    use super::*;

    #[test]
    fn a_crash_on_another_thread_never_leaves_a_caller_waiting() {
        let mut context = Context::from_waker(Waker::noop());
        for _ in 0..200 {
            let switch = PauseSwitch::new(false);
            thread::scope(|scope| {
                scope.spawn(|| switch.crash());
                while !switch.is_crashed() {
                    assert!(pin!(switch.until_running()).poll(&mut context).is_ready());
                }
            });
        }
    }
}
