//! A backend wrapper that lets tests observe, delay, fail or alter calls to a store.
//!
//! A hand-written wrapper that omits an optional method silently gets the trait's default, so the
//! test takes a fallback path that no real store takes. This one forwards every method.
//!
//! Use [`intercept`] to count, delay, fail or hang requests. Implement [`Interceptor`] and use
//! [`intercept_with`] to also change arguments, responses, feed events or a store's capabilities.

mod call;
mod forward;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use coordinator_core::Backend;

pub use call::{Action, Call, Failure};
use forward::Intercepted;
pub use forward::Interceptor;

/// Wraps every part of `backend`, and lets `before` decide what happens to each request.
pub fn intercept(
    backend: Backend,
    before: impl Fn(Call<'_>) -> Action + Send + Sync + 'static,
) -> Backend {
    intercept_with(backend, Arc::new(Before(Box::new(before))))
}

/// Wraps every part of `backend`, and passes all calls through `interceptor`.
pub fn intercept_with(backend: Backend, interceptor: Arc<dyn Interceptor>) -> Backend {
    let locks = Intercepted::wrap(backend.locks, &interceptor);
    let members = Intercepted::wrap(backend.members, &interceptor);
    let assignments = Intercepted::wrap(backend.assignments, &interceptor);
    let checkpoints = Intercepted::wrap(backend.checkpoints, &interceptor);
    let bus = backend.bus.map(|store| Intercepted { store, interceptor });
    Backend {
        locks: locks.map(|part| Arc::new(part) as _),
        members: members.map(|part| Arc::new(part) as _),
        assignments: assignments.map(|part| Arc::new(part) as _),
        checkpoints: checkpoints.map(|part| Arc::new(part) as _),
        bus: bus.map(|part| Arc::new(part) as _),
        clock: backend.clock,
        executor: backend.executor,
        seed: backend.seed,
    }
}

/// The closure is boxed so that the default methods are compiled once, instead of once per closure.
struct Before(Box<dyn Fn(Call<'_>) -> Action + Send + Sync>);

impl Interceptor for Before {
    fn before(&self, call: Call<'_>) -> Action {
        (self.0)(call)
    }
}
