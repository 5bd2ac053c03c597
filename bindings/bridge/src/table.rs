//! Objects that the host refers to by number.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Identifies an operation, lease, stream or callback. Handles are never reused.
pub type Handle = u64;

pub(crate) fn new_handle() -> Handle {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Locks a mutex even if it is poisoned, because a panic here would take down the host.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Table<T>(Mutex<BTreeMap<Handle, T>>);

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Table<T> {
    pub(crate) fn insert(&self, handle: Handle, value: T) {
        lock(&self.0).insert(handle, value);
    }

    pub(crate) fn get(&self, handle: Handle) -> Option<T>
    where
        T: Clone,
    {
        lock(&self.0).get(&handle).cloned()
    }

    pub(crate) fn values(&self) -> Vec<T>
    where
        T: Clone,
    {
        lock(&self.0).values().cloned().collect()
    }

    pub(crate) fn remove(&self, handle: Handle) -> Option<T> {
        lock(&self.0).remove(&handle)
    }

    pub(crate) fn take_all(&self) -> impl Iterator<Item = T> + use<T> {
        mem::take(&mut *lock(&self.0)).into_values()
    }
}
