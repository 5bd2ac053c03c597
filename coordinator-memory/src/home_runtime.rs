//! Keeps background tasks off short-lived worker runtimes.

use coordinator_backend_kit::Mutex;
use tokio::runtime::Handle;

/// The Tokio runtime that a process's tasks are spawned on. This is the first runtime that uses the
/// process.
///
/// Spawning on the caller's runtime isn't safe. If that is a current-thread runtime and it goes
/// idle, the task stalls along with everything waiting on it.
#[derive(Debug, Default)]
pub(crate) struct HomeRuntime(Mutex<Option<Handle>>);

impl HomeRuntime {
    /// Returns the home runtime. If it isn't set yet or has shut down, the current runtime becomes
    /// the home runtime. Returns `None` if there is neither.
    pub(crate) fn handle(&self) -> Option<Handle> {
        let mut home = self.0.lock();
        if let Ok(current) = Handle::try_current() {
            let needs_home =
                home.as_ref().is_none_or(|home| home.id() != current.id() && has_shut_down(home));
            if needs_home {
                *home = Some(current);
            }
        }
        home.clone()
    }
}

/// Detects shutdown by spawning a task, since a runtime that has shut down cancels new tasks
/// immediately.
fn has_shut_down(runtime: &Handle) -> bool {
    let probe = runtime.spawn(std::future::pending::<()>());
    let was_canceled = probe.is_finished();
    probe.abort();
    was_canceled
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Builder;

    use super::*;

    #[test]
    fn the_first_runtime_stays_home_until_it_shuts_down() {
        let [first, second] = [(); 2].map(|()| Builder::new_current_thread().build().unwrap());
        let home = HomeRuntime::default();
        assert!(home.handle().is_none());
        let id = || home.handle().unwrap().id();
        assert_eq!(first.block_on(async { id() }), first.handle().id());
        assert_eq!(second.block_on(async { id() }), first.handle().id());
        drop(first);
        assert_eq!(second.block_on(async { id() }), second.handle().id());
    }
}
