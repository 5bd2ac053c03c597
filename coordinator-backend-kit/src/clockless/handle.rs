//! The handle that the backend's parts share. It owns the background task.

use std::sync::Arc;

use coordinator_core::{Executor, Task};
use tokio::sync::oneshot;

use super::store::Changes;
use super::update::Records;
use super::{janitor, watcher};
use crate::closer::Closer;
use crate::mutex::Mutex;

pub(super) struct Handle {
    records: Arc<Records>,
    executor: Option<Arc<dyn Executor>>,
    cleans_store: bool,
    closer: Closer,
    /// Stops the background task when dropped.
    stop: Mutex<Option<oneshot::Sender<()>>>,
}

impl Handle {
    pub(super) fn start(
        records: Arc<Records>,
        changes: Changes,
        executor: Option<Arc<dyn Executor>>,
        cleans_store: bool,
        closer: Closer,
    ) -> Arc<Self> {
        let handle = Self { records, executor, cleans_store, closer, stop: Mutex::default() };
        *handle.stop.lock() = Some(handle.spawn(Some(changes)));
        Arc::new(handle)
    }

    /// Returns the records, after restarting the background task if its runtime has shut down.
    pub(super) fn records(&self) -> &Records {
        let mut stop = self.stop.lock();
        if stop.as_ref().is_none_or(oneshot::Sender::is_closed) {
            if self.closer.is_closed() {
                self.records.namespace.mirror.lock().set_watching(false);
            } else {
                *stop = Some(self.spawn(None));
            }
        }
        &self.records
    }

    fn spawn(&self, changes: Option<Changes>) -> oneshot::Sender<()> {
        let records = self.records.clone();
        let cleans_store = self.cleans_store;
        records.namespace.mirror.lock().set_watching(changes.is_some());
        let (stop, stopped) = oneshot::channel();
        let task: Task = Box::pin(self.closer.until_closed(async move {
            tokio::select! {
                biased;
                _ = stopped => {}
                () = janitor::run(&records, cleans_store) => {}
                () = watcher::run(&records, changes) => {}
            }
        }));
        if let Some(executor) = &self.executor {
            executor.spawn(task);
        } else {
            tokio::spawn(task);
        }
        stop
    }
}
