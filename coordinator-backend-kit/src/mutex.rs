//! A mutex that ignores poisoning.

use std::sync::{self, MutexGuard, PoisonError};

/// A mutex for data that tasks share. If one task panics, as a user's test may want it to, the others
/// must not panic as well. So every change must be complete before anything that can panic: then the
/// data is valid.
#[derive(Debug, Default)]
pub struct Mutex<T>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// A mutex with this data.
    pub const fn new(data: T) -> Self {
        Self(sync::Mutex::new(data))
    }

    /// Waits for the lock. A panic of an earlier holder is ignored.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
