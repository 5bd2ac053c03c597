//! Lets the node's futures run on any executor.
//!
//! A public future is polled wherever its caller likes, but timers and backend calls need a tokio
//! runtime with its drivers enabled, and tokio can't tell us whether a runtime has them. On any
//! runtime other than a node's own, they therefore use a helper runtime. The node's runtime wouldn't
//! do, because work must be canceled on time even if that runtime is blocked or gone (T5).
//!
//! The application's work is never polled in the helper's context, so it can't block the helper.

use std::future::pending;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak, mpsc};
use std::task::{Context, Poll};
use std::time::Duration;

use coordinator_backend_kit::__private::is_time_virtual;
use coordinator_backend_kit::Mutex;
use tokio::runtime::{Builder, EnterGuard, Handle, Id};
use tokio::time::{Sleep, Timeout};
use tracing::warn;

/// The runtimes that nodes were started on. An entry is stale once its [`Home`]s are dropped.
static HOMES: RwLock<Vec<(Id, Weak<()>)>> = RwLock::new(Vec::new());

/// Marks the current runtime as one that a node runs on, which therefore needs no helper.
pub(crate) struct Home {
    _registered: Arc<()>,
}

impl Home {
    pub(crate) fn register() -> Self {
        let mut homes = HOMES.write().unwrap_or_else(PoisonError::into_inner);
        homes.retain(|(_, home)| home.strong_count() > 0);
        let Ok(id) = Handle::try_current().map(|runtime| runtime.id()) else {
            return Self { _registered: Arc::new(()) };
        };
        let existing =
            homes.iter().filter(|(runtime, _)| *runtime == id).find_map(|(_, home)| home.upgrade());
        if let Some(home) = existing {
            return Self { _registered: home };
        }

        let home = Arc::new(());
        homes.push((id, Arc::downgrade(&home)));
        Self { _registered: home }
    }
}

/// Like [`tokio::time::sleep`], on any thread.
pub(crate) fn sleep(duration: Duration) -> Sleep {
    let _helper = enter_helper_if_needed();
    tokio::time::sleep(duration)
}

/// Like [`tokio::time::timeout`], on any thread. `future` itself is polled in the caller's context.
pub(crate) fn timeout<F: Future>(duration: Duration, future: F) -> Timeout<F> {
    let _helper = enter_helper_if_needed();
    tokio::time::timeout(duration, future)
}

/// Polls and drops `call` in the context of a runtime that has timers and I/O.
pub(crate) async fn portable<F: Future>(call: F) -> F::Output {
    let call = pin!(Some(call));
    Portable(call).await
}

/// Borrows the call, so that it can be dropped in place without being boxed.
struct Portable<'a, F>(Pin<&'a mut Option<F>>);

impl<F: Future> Future for Portable<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let _helper = enter_helper_if_needed();
        self.0.as_mut().as_pin_mut().map_or(Poll::Pending, |call| call.poll(context))
    }
}

impl<F> Drop for Portable<'_, F> {
    fn drop(&mut self) {
        // Entering a runtime panics while the thread's locals are being destroyed.
        if !Handle::try_current().is_err_and(|error| error.is_thread_local_destroyed()) {
            // Canceling a request may spawn a task that cleans up its connection.
            let _helper = enter_helper_if_needed();
            self.0.set(None);
        }
    }
}

fn enter_helper_if_needed() -> Option<EnterGuard<'static>> {
    if let Ok(current) = Handle::try_current() {
        let homes = HOMES.read().unwrap_or_else(PoisonError::into_inner);
        let id = current.id();
        // A test's paused clock only advances for its own timers.
        if homes.iter().any(|(runtime, _)| *runtime == id) || is_time_virtual() {
            return None;
        }
    }
    helper().map(Handle::enter)
}

/// Returns the helper runtime, which starts on first use and runs until the process exits.
fn helper() -> Option<&'static Handle> {
    static HELPER: OnceLock<Handle> = OnceLock::new();
    static STARTING: Mutex<()> = Mutex::new(());
    if let Some(helper) = HELPER.get() {
        return Some(helper);
    }
    let _starting = STARTING.lock();
    if HELPER.get().is_none() {
        match start_helper() {
            Ok(helper) => return Some(HELPER.get_or_init(|| helper)),
            Err(error) => {
                warn!(%error, "cannot start a thread for timers; using the caller's runtime");
            }
        }
    }
    HELPER.get()
}

fn start_helper() -> std::io::Result<Handle> {
    let (sender, started) = mpsc::channel();
    // Build the runtime on its thread, because dropping one in an async context would panic.
    let run = move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => {
            drop(sender.send(Ok(runtime.handle().clone())));
            runtime.block_on(pending::<()>());
        }
        Err(error) => drop(sender.send(Err(error))),
    };
    std::thread::Builder::new().name("coordinator-helper".into()).spawn(run)?;
    started.recv().map_err(std::io::Error::other)?
}
