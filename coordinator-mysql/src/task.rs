//! Spawns the backend's tasks.

use std::sync::Arc;

use coordinator_backend_kit::__private::Closer;
use coordinator_backend_kit::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

type Setup = Box<dyn Fn(&Handle) + Send>;

/// Spawns tasks on the runtime that connected the backend. A socket belongs to the runtime that
/// opened it, so a connection opened on a caller's runtime would stall whenever that one is idle.
pub(crate) struct Spawner {
    home: Mutex<(Handle, JoinHandle<()>)>,
    setups: Mutex<Vec<Setup>>,
    pub(crate) closer: Closer,
}

impl Spawner {
    pub(crate) fn new() -> Self {
        Self {
            home: Mutex::new(Self::current()),
            setups: Mutex::default(),
            closer: Closer::default(),
        }
    }

    /// Spawns a task. Moves to the caller's runtime if the original one has shut down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let mut home = self.home.lock();
        if home.1.is_finished() {
            *home = Self::current();
            for setup in &*self.setups.lock() {
                setup(&home.0);
            }
        }
        home.0.spawn(task)
    }

    /// Calls `setup` now, and again before the first task is spawned on any later runtime. It runs
    /// under the spawner's lock, so it must spawn its tasks through the given handle.
    pub(crate) fn on_each_runtime(&self, setup: impl Fn(&Handle) + Send + 'static) {
        let home = self.home.lock();
        setup(&home.0);
        self.setups.lock().push(Box::new(setup));
    }

    /// Returns the current runtime, and a task that only finishes when it shuts down.
    fn current() -> (Handle, JoinHandle<()>) {
        (Handle::current(), tokio::spawn(std::future::pending()))
    }
}

impl Drop for Spawner {
    fn drop(&mut self) {
        self.home.lock().1.abort();
    }
}

/// A background task that starts on demand and ends when it is dropped or the backend is closed.
#[derive(Default)]
pub(crate) struct Task(Mutex<Option<JoinHandle<()>>>);

impl Task {
    pub(crate) fn keep_running<F>(&self, spawner: &Spawner, start: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut task = self.0.lock();
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(spawner.spawn(spawner.closer.until_closed(start())));
        }
    }

    /// Starts a task that no request would restart after the backend is reopened or its runtime
    /// shuts down.
    pub(crate) fn run_while_open<T, F>(
        self: &Arc<Self>,
        spawner: &Spawner,
        state: &Arc<T>,
        run: fn(Arc<T>) -> F,
    ) where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        // The state may own the spawner, so a strong reference would be a cycle.
        let (task, state) = (Arc::downgrade(self), Arc::downgrade(state));
        let closer = spawner.closer.clone();
        spawner.on_each_runtime(move |runtime| {
            if let (Some(task), Some(state)) = (task.upgrade(), state.upgrade()) {
                let running = runtime.spawn(closer.while_open(move || run(state.clone())));
                *task.0.lock() = Some(running);
            }
        });
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Some(task) = self.0.lock().take() {
            task.abort();
        }
    }
}
