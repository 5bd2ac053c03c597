//! Spawns the backend's tasks.

use std::sync::Arc;

use coordinator_backend_kit::__private::{Closer, RuntimeShutdown};
use coordinator_backend_kit::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

type Setup = Box<dyn Fn(&Handle, &RuntimeShutdown) + Send>;

/// Spawns tasks on the runtime that connected the backend. A socket belongs to the runtime that
/// opened it, so a connection opened on a caller's runtime would stall whenever that one is idle.
pub(crate) struct Spawner {
    home: Mutex<HomeRuntime>,
    setups: Mutex<Vec<Setup>>,
    pub(crate) closer: Closer,
}

impl Spawner {
    pub(crate) fn new() -> Self {
        Self {
            home: Mutex::new(HomeRuntime::current()),
            setups: Mutex::default(),
            closer: Closer::default(),
        }
    }

    /// Spawns a task. Moves to the caller's runtime if the original one has shut down.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let (handle, _) = self.spawn_watched(task);
        handle
    }

    /// Like `spawn`, but also returns the shutdown of the runtime that was chosen.
    fn spawn_watched(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> (JoinHandle<()>, RuntimeShutdown) {
        let mut home = self.home.lock();
        if home.shutdown.has_begun() {
            *home = HomeRuntime::current();
            for setup in &*self.setups.lock() {
                setup(&home.handle, &home.shutdown);
            }
        }
        (home.handle.spawn(task), home.shutdown.clone())
    }

    /// Calls `setup` now, and again before the first task is spawned on any later runtime. It runs
    /// under the spawner's lock, so it must spawn its tasks through the given handle.
    pub(crate) fn on_each_runtime(
        &self,
        setup: impl Fn(&Handle, &RuntimeShutdown) + Send + 'static,
    ) {
        let home = self.home.lock();
        setup(&home.handle, &home.shutdown);
        self.setups.lock().push(Box::new(setup));
    }
}

struct HomeRuntime {
    handle: Handle,
    shutdown: RuntimeShutdown,
}

impl HomeRuntime {
    fn current() -> Self {
        Self { handle: Handle::current(), shutdown: RuntimeShutdown::of_current() }
    }
}

/// A background task that starts on demand and ends when it is dropped or the backend is closed.
#[derive(Default)]
pub(crate) struct Task(Mutex<Option<(JoinHandle<()>, RuntimeShutdown)>>);

impl Task {
    /// Starts the task unless it is running. A caller that waits for the task's results must also
    /// wait for the returned shutdown, because the task ends with its runtime.
    pub(crate) fn keep_running<F>(
        &self,
        spawner: &Spawner,
        start: impl FnOnce() -> F,
    ) -> RuntimeShutdown
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let mut task = self.0.lock();
        task.take_if(|(task, shutdown)| task.is_finished() || shutdown.has_begun());
        let (_, shutdown) =
            task.get_or_insert_with(|| spawner.spawn_watched(spawner.closer.until_closed(start())));
        shutdown.clone()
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
        let task = Arc::downgrade(self);
        let state = Arc::downgrade(state);
        let closer = spawner.closer.clone();
        spawner.on_each_runtime(move |runtime, shutdown| {
            if let (Some(task), Some(state)) = (task.upgrade(), state.upgrade()) {
                let running = runtime.spawn(closer.while_open(move || run(state.clone())));
                *task.0.lock() = Some((running, shutdown.clone()));
            }
        });
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        if let Some((task, _)) = self.0.lock().take() {
            task.abort();
        }
    }
}
