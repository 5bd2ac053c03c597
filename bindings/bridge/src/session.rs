//! The state that all of a node's requests share.

use std::sync::{Arc, Mutex, OnceLock};

use futures_util::FutureExt as _;
use tokio::runtime::{self, Runtime};
use tokio_util::sync::CancellationToken;

use crate::callbacks::Callbacks;
use crate::connection::Connection;
use crate::event_tables::EventTables;
use crate::events::Events;
use crate::fence::Fenced;
use crate::leases::Leases;
use crate::metrics::Metrics;
use crate::registry::Registry;
use crate::streams::Stream;
use crate::table::{Table, lock};
use crate::time_slice::Stops;
use crate::watchdog::Watchdog;

pub(crate) struct Session {
    pub(crate) events: Arc<Events>,
    pub(crate) watchdog: Arc<Watchdog>,
    pub(crate) connection: Arc<Connection>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) callbacks: Arc<Callbacks>,
    pub(crate) services: Arc<Registry>,
    pub(crate) fenced: Fenced,
    pub(crate) event_tables: EventTables,
    /// Don't enter this on a host's thread. That panics once the thread's locals are destroyed,
    /// which uWSGI does before it finalizes Python.
    runtime: Mutex<Option<runtime::Handle>>,
    pub(crate) metrics: OnceLock<Metrics>,
    pub(crate) operations: Table<CancellationToken>,
    pub(crate) streams: Table<Arc<Stream>>,
    pub(crate) stops: Stops,
}

impl Session {
    pub(crate) fn new(events: Events, runtime: &Runtime) -> Self {
        let events = Arc::new(events);
        Self {
            leases: Arc::new(Leases::new(events.clone())),
            callbacks: Arc::new(Callbacks::new(events.clone())),
            events,
            watchdog: Arc::default(),
            connection: Arc::new(Connection::new()),
            services: Arc::default(),
            fenced: Fenced::default(),
            event_tables: EventTables::default(),
            runtime: Mutex::new(Some(runtime.handle().clone())),
            metrics: OnceLock::new(),
            operations: Table::default(),
            streams: Table::default(),
            stops: Stops::default(),
        }
    }

    /// Releases everything without waiting for the host's work, and shuts the node down.
    pub(crate) async fn shut_down(&self) {
        let Some(node) = self.connection.stop_connecting() else {
            return;
        };
        self.connection.close();
        // Start draining first, so that no service starts more work.
        node.shutdown().now_or_never();
        for operation in self.operations.take_all() {
            operation.cancel();
        }
        self.streams.take_all().for_each(drop);
        self.leases.interrupt_all();
        // There is no caller to report to, and unreleased leases expire.
        node.shutdown().await.ok();
    }

    /// Drops the handle of a runtime that has shut down, which closes its file descriptors.
    pub(crate) fn forget_runtime(&self) {
        lock(&self.runtime).take();
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let runtime = lock(&self.runtime).clone();
        if let Some(runtime) = runtime {
            runtime.spawn(task);
        }
    }
}
