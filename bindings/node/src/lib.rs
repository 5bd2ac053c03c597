//! Exposes [`coordinator_bridge::Bridge`] to the TypeScript code in `lib/`.
//!
//! The addon has no global state, so each worker thread can load it independently.
#![allow(clippy::needless_pass_by_value, reason = "napi passes arguments by value")]
#![allow(missing_docs, reason = "napi generates undocumented functions")]

use std::any::Any;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use napi::bindgen_prelude::{Buffer, Function};
use napi::threadsafe_function::ThreadsafeFunctionCallMode;
use napi::{Env, Error, Result};
use napi_derive::napi;

/// One node and its thread. Handles and tokens are below 2^53, so they cross as numbers.
#[napi]
pub struct Bridge {
    inner: Arc<coordinator_bridge::Bridge>,
    /// A thread-safe function that is never called, but keeps the event loop alive. A timer wouldn't
    /// do, because the application's tests may fake it.
    keep_alive: Rc<Cell<Option<Box<dyn Any>>>>,
}

/// An event as JSON, and the payloads of any messages in it.
#[napi(object, object_from_js = false)]
pub struct Event {
    pub json: String,
    pub payloads: Vec<Buffer>,
}

#[napi]
impl Bridge {
    /// Starts the thread. `wake` runs on the event loop when events are ready. The loop stays alive
    /// until `unref`.
    #[napi(constructor, catch_unwind)]
    pub fn new(env: Env, wake: Function<(), ()>) -> Result<Self> {
        let keep_alive: Box<dyn Any> = Box::new(wake.build_threadsafe_function::<()>().build()?);
        let keep_alive = Rc::new(Cell::new(Some(keep_alive)));
        let wake = wake.build_threadsafe_function().weak::<true>().build()?;
        let bridge = coordinator_bridge::Bridge::new(move || {
            // This only fails while the environment is shutting down.
            wake.call((), ThreadsafeFunctionCallMode::NonBlocking);
        })
        .map_err(to_js)?;
        let inner = Arc::new(bridge);
        // Hooks run in reverse order, so the thread is joined before Node frees `wake`.
        let resources = (Arc::downgrade(&inner), keep_alive.clone());
        env.add_env_cleanup_hook(resources, |(bridge, keep_alive)| {
            keep_alive.take();
            if let Some(bridge) = bridge.upgrade() {
                bridge.stop();
            }
        })?;
        Ok(Self { inner, keep_alive })
    }

    /// Checks an operation without a node.
    #[napi(catch_unwind)]
    pub fn check(operation: String) -> Result<()> {
        coordinator_bridge::Bridge::check(&operation).map_err(to_js)
    }

    /// Starts an operation, and returns its handle.
    #[napi(catch_unwind)]
    pub fn start(&self, operation: String, payload: Option<&[u8]>) -> Result<i64> {
        let payload = payload.unwrap_or_default().to_vec();
        let handle = self.inner.start(&operation, payload).map_err(to_js)?;
        Ok(handle.cast_signed())
    }

    /// Makes a request that needs no I/O.
    #[napi(catch_unwind)]
    pub fn call(&self, call: String) -> Result<String> {
        self.inner.call(&call).map_err(to_js)
    }

    /// Returns a lease's fencing token, after checking the lease against the clock.
    #[napi(catch_unwind)]
    pub fn token(&self, lease: i64) -> Result<i64> {
        let token = self.inner.token(lease.cast_unsigned()).map_err(to_js)?;
        Ok(token.cast_signed())
    }

    /// Returns whether the next buffered item of a stream may start under a lease.
    #[napi(catch_unwind)]
    pub fn advance(&self, stream: i64, lease: i64, unread: u32) -> Result<bool> {
        let (stream, lease) = (stream.cast_unsigned(), lease.cast_unsigned());
        self.inner.advance(stream, lease, unread as usize).map_err(to_js)
    }

    /// Returns the queued events, and resets the stall timer.
    #[napi(catch_unwind)]
    pub fn take_events(&self) -> Result<Vec<Event>> {
        let events = self.inner.take_events().map_err(to_js)?;
        Ok(events
            .into_iter()
            .map(|event| Event {
                json: event.json,
                payloads: event.payloads.iter().map(|payload| payload.to_vec().into()).collect(),
            })
            .collect())
    }

    /// Lets the process exit.
    #[napi(catch_unwind)]
    pub fn unref(&self) {
        self.keep_alive.take();
    }

    /// Releases every lease and joins the thread.
    #[napi(catch_unwind)]
    pub fn stop(&self) {
        self.inner.stop();
    }
}

/// The message is JSON, which `lib/errors.ts` turns into a typed error.
fn to_js(error: coordinator_bridge::Error) -> Error {
    Error::from_reason(error.to_string())
}
