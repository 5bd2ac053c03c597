//! The `coordinator_fleet._native` module, a thin wrapper around [`coordinator_bridge::Bridge`].

#[cfg(unix)]
mod fork;
mod wakeups;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinator_bridge::{Error, Event, Handle};
use pyo3::exceptions::PyException;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict};
use pyo3::{create_exception, intern};

use crate::wakeups::{Descriptor, Wakeups};

/// Signal handlers can't run during a native wait, so it must be short.
const MAX_DIRECT_WAIT: std::time::Duration = std::time::Duration::from_millis(5);

create_exception!(_native, BridgeError, PyException, "An error whose message is JSON.");

#[expect(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn raise(error: Error) -> PyErr {
    BridgeError::new_err(error.to_string())
}

/// An event's JSON and payloads.
type PyEvent<'py> = (String, Vec<Bound<'py, PyBytes>>);

/// One node and its thread. Native threads never take the GIL, so holding it here can't deadlock.
#[pyclass(frozen, module = "coordinator_fleet._native")]
struct Bridge {
    shared: Arc<Shared>,
    is_stopped: AtomicBool,
}

struct Shared {
    bridge: coordinator_bridge::Bridge,
    wakeups: Arc<Wakeups>,
}

#[pymethods]
impl Bridge {
    #[new]
    fn new() -> PyResult<Self> {
        let wakeups = Arc::new(Wakeups::new()?);
        let sender = wakeups.clone();
        let bridge = coordinator_bridge::Bridge::new(move || sender.wake()).map_err(raise)?;
        Ok(Self {
            shared: Arc::new(Shared { bridge, wakeups }),
            is_stopped: AtomicBool::new(false),
        })
    }

    /// Validates a request without starting it.
    #[staticmethod]
    fn check(request: &str) -> PyResult<()> {
        coordinator_bridge::Bridge::check(request).map_err(raise)
    }

    /// Returns a descriptor that is readable when `take_events` is due, and after `stop`.
    fn fileno(&self) -> Descriptor {
        self.shared.wakeups.descriptor()
    }

    /// Starts a request, sets `operation.id`, and adds the operation to `pending`. Doing all three
    /// here means that no Python thread or signal handler can run in between.
    fn start(
        &self,
        request: &str,
        payload: &[u8],
        operation: &Bound<'_, PyAny>,
        pending: &Bound<'_, PyDict>,
    ) -> PyResult<()> {
        // Interning releases the GIL the first time.
        let attribute = intern!(operation.py(), "id");
        let id = self.shared.bridge.start(request, payload.to_vec()).map_err(raise)?;
        operation.setattr(attribute, id)?;
        pending.set_item(id, operation)
    }

    /// Like `start`, but blocks briefly. Returns the final event if it arrives in that time.
    fn start_and_wait(
        &self,
        request: &str,
        operation: &Bound<'_, PyAny>,
        pending: &Bound<'_, PyDict>,
    ) -> PyResult<Option<String>> {
        let py = operation.py();
        let attribute = intern!(py, "id");
        let (id, result) = self.shared.bridge.start_direct(request, Vec::new()).map_err(raise)?;
        operation.setattr(attribute, id)?;
        pending.set_item(id, operation)?;
        let event = py.detach(move || result.recv_timeout(MAX_DIRECT_WAIT));
        Ok(event.ok().map(|event| event.json))
    }

    /// Makes a request that needs no I/O.
    fn call(&self, request: &str) -> PyResult<String> {
        self.shared.bridge.call(request).map_err(raise)
    }

    /// Checks a lease against the clock, and returns its fencing token.
    fn token(&self, lease: Handle) -> PyResult<u64> {
        self.shared.bridge.token(lease).map_err(raise)
    }

    /// Returns whether the next buffered item of a stream may start under a lease.
    fn advance(&self, stream: Handle, lease: Handle, unread: usize) -> PyResult<bool> {
        self.shared.bridge.advance(stream, lease, unread).map_err(raise)
    }

    /// Returns the queued events. A forked child must not call this, because it would consume the
    /// parent's wakeup.
    fn take_events<'py>(&self, py: Python<'py>) -> PyResult<Vec<PyEvent<'py>>> {
        // Read first, or we could discard the wakeup for a later event.
        self.shared.wakeups.clear();
        let events = self.shared.bridge.take_events().map_err(raise)?;
        Ok(events
            .into_iter()
            .map(|Event { json, payloads }| {
                (json, payloads.iter().map(|payload| PyBytes::new(py, payload)).collect())
            })
            .collect())
    }

    /// Releases every lease and joins the thread. No work may still be running, and a forked child
    /// must not call this.
    fn stop(&self, py: Python<'_>) {
        // If the interpreter finalizes meanwhile, PyO3 parks a daemon thread instead of unwinding.
        py.detach(|| self.shared.bridge.stop());
        self.is_stopped.store(true, Ordering::Relaxed);
        self.shared.wakeups.close();
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        // Dropping a running bridge would block the interpreter's finalization, and release leases
        // that daemon threads may still be using.
        if !*self.is_stopped.get_mut() {
            mem::forget(self.shared.clone());
        }
    }
}

#[pymodule(name = "_native", gil_used = true)]
fn native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    #[cfg(unix)]
    fork::install_handlers()?;
    module.add("__version__", env!("CARGO_PKG_VERSION"))?;
    module.add("BridgeError", module.py().get_type::<BridgeError>())?;
    module.add_class::<Bridge>()
}
