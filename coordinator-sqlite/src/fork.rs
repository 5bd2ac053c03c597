//! Lets a process fork while this crate's threads are running.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static GATE: RwLock<()> = RwLock::new(());

/// Keeps this crate's threads paused until it is dropped. See [`pause_for_fork`].
#[derive(Debug)]
#[must_use = "the threads resume when this is dropped"]
pub struct ForkGuard {
    _gate: RwLockWriteGuard<'static, ()>,
}

/// Waits for the transactions in progress, and blocks new ones until the guard is dropped.
///
/// SQLite tracks its locks in process-wide state, so a child that is forked during a transaction
/// would find the file permanently locked. If a child connects without calling `exec` first, hold
/// this guard across the `fork`, then drop it in both processes. The child must not use or drop the
/// backends that it inherits.
pub fn pause_for_fork() -> ForkGuard {
    ForkGuard { _gate: GATE.write().unwrap_or_else(PoisonError::into_inner) }
}

/// Delays forks while a background thread uses process-wide state.
pub(crate) fn delay_forks() -> RwLockReadGuard<'static, ()> {
    GATE.read().unwrap_or_else(PoisonError::into_inner)
}
