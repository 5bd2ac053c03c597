//! Keeps process-wide state consistent across `fork`, so that the child can start its own nodes.

use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use coordinator_node::sqlite;

use crate::logs;
use crate::table::lock;
use crate::watchdog::Watchdog;

static WATCHDOGS: Mutex<Vec<Weak<Watchdog>>> = Mutex::new(Vec::new());

static GENERATION: AtomicU64 = AtomicU64::new(0);

/// Returns a number that changes in a forked child. Unlike the process ID, it needs no system call.
pub(crate) fn generation() -> u64 {
    GENERATION.load(Ordering::Relaxed)
}

pub(crate) fn register(watchdog: &Arc<Watchdog>) {
    let mut watchdogs = lock(&WATCHDOGS);
    watchdogs.retain(|watchdog| watchdog.strong_count() > 0);
    watchdogs.push(Arc::downgrade(watchdog));
}

/// Keeps every bridge in this process suspended. See [`prepare_fork`].
#[must_use = "call `in_parent` or `in_child` after forking"]
pub struct ForkGuard {
    watchdogs: MutexGuard<'static, Vec<Weak<Watchdog>>>,
    log_sinks: MutexGuard<'static, Vec<logs::Sink>>,
    _sqlite: sqlite::ForkGuard,
}

/// Suspends all native threads at a point where they hold no process-wide locks. Call this
/// immediately before `fork`, because leases aren't renewed in the meantime.
pub fn prepare_fork() -> ForkGuard {
    let sqlite = sqlite::pause_for_fork();
    let watchdogs = lock(&WATCHDOGS);
    for watchdog in watchdogs.iter().filter_map(Weak::upgrade) {
        watchdog.suspend_for_fork();
    }
    // Lock this last, because the threads may log before they are suspended.
    ForkGuard { log_sinks: lock(&logs::SINKS), watchdogs, _sqlite: sqlite }
}

impl ForkGuard {
    /// Resumes the parent's bridges.
    pub fn in_parent(self) {
        for watchdog in self.watchdogs.iter().filter_map(Weak::upgrade) {
            watchdog.resume_after_fork();
        }
    }

    /// Forgets the parent's bridges, whose threads don't exist in the child.
    pub fn in_child(mut self) {
        GENERATION.fetch_add(1, Ordering::Relaxed);
        mem::forget(mem::take(&mut *self.watchdogs));
        mem::forget(mem::take(&mut *self.log_sinks));
    }
}
