//! A future whose code is compiled in the crate that creates it.

use std::fmt;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};

/// A boxed future that keeps its code out of the crates that await it.
///
/// The compiler generates the code of an `async fn`, and of everything that it awaits, in each crate
/// that polls it. Awaiting `connect` would therefore compile a whole backend again whenever the
/// application is rebuilt. If a **non-generic**, non-async function returns this type instead, the
/// code is compiled once, with that function.
///
/// It costs one allocation, so use it for calls that are rare or that wait for the store anyway.
/// Unlike a plain boxed future, it is `Sync`, so public futures that await it stay `Sync`.
#[must_use = "futures do nothing unless you await them"]
pub struct Precompiled<'a, T>(Mutex<Pin<Box<dyn Future<Output = T> + Send + 'a>>>);

impl<'a, T> Precompiled<'a, T> {
    /// Boxes `future`.
    // If this were inlined, its caller could become small enough to be inlined into other crates,
    // along with the future's code.
    #[inline(never)]
    pub fn new(future: impl Future<Output = T> + Send + 'a) -> Self {
        Self(Mutex::new(Box::pin(future)))
    }
}

impl<T> Future for Precompiled<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // The mutex is never locked. It only makes the type `Sync`.
        let future = self.0.get_mut().unwrap_or_else(PoisonError::into_inner);
        future.as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Precompiled<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Precompiled").finish_non_exhaustive()
    }
}
