//! Lets a node close the connections of a backend that it opened, although handles to it remain.
//!
//! A closed backend runs no background tasks and keeps no connection open. A later request, such as
//! an operator's query, opens a connection that lasts only as long as the request. If the application
//! gives the backend to another node, it reopens and is never closed again.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};

use tokio::sync::watch;

/// Signals that a backend is closed. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Closer {
    state: watch::Sender<State>,
    /// Each [`InUse`] is one receiver.
    in_use: watch::Sender<()>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    Closed,
    /// The application has taken the backend, so it stays open.
    Shared,
}

/// Makes [`Closer::close`] wait until this is dropped.
#[derive(Debug)]
pub struct InUse {
    _receiver: watch::Receiver<()>,
}

impl Closer {
    /// Closes the backend unless it is shared, and waits until its tasks and connections have ended.
    pub async fn close(&self) {
        self.state.send_modify(|state| {
            if *state == State::Open {
                *state = State::Closed;
            }
        });
        if self.is_closed() {
            self.in_use.closed().await;
        }
    }

    /// Waits until the backend isn't closed. Returns `false` if it is dropped instead.
    pub fn reopened(&self) -> impl Future<Output = bool> + use<> {
        let mut state = self.state.subscribe();
        async move { state.wait_for(|state| *state != State::Closed).await.is_ok() }
    }

    /// Returns whether the backend is closed.
    pub fn is_closed(&self) -> bool {
        *self.state.borrow() == State::Closed
    }

    /// Registers something that closing has to wait for.
    pub fn track(&self) -> InUse {
        InUse { _receiver: self.in_use.subscribe() }
    }

    /// Runs a background task until the backend is closed or dropped.
    pub fn until_closed<F: Future<Output = ()>>(
        &self,
        task: F,
    ) -> impl Future<Output = ()> + use<F> {
        let mut state = self.state.subscribe();
        let in_use = self.track();
        async move {
            tokio::select! {
                biased;
                _ = state.wait_for(|state| *state == State::Closed) => {}
                () = task => {}
            }
            drop(in_use);
        }
    }

    /// Like [`until_closed`](Self::until_closed), but starts the task again if the backend is
    /// reopened.
    pub fn while_open<F: Future<Output = ()>, S: Fn() -> F>(
        &self,
        start: S,
    ) -> impl Future<Output = ()> + use<F, S> {
        let mut state = self.state.subscribe();
        let in_use = self.track();
        async move {
            let mut in_use = Some(in_use);
            loop {
                let closed =
                    async { state.wait_for(|state| *state == State::Closed).await.is_ok() };
                let was_closed = tokio::select! {
                    biased;
                    was_closed = closed => was_closed,
                    () = start() => false,
                };
                drop(in_use.take());
                if !was_closed || state.wait_for(|state| *state != State::Closed).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Runs `cleanup` when the backend is closed. If it is dropped instead, this just returns.
    pub fn on_close<F: Future<Output = ()>>(
        &self,
        cleanup: F,
    ) -> impl Future<Output = ()> + use<F> {
        let mut state = self.state.subscribe();
        let in_use = self.track();
        async move {
            if state.wait_for(|state| *state == State::Closed).await.is_ok() {
                cleanup.await;
            }
            drop(in_use);
        }
    }
}

/// A node's handle to a backend that it opened.
pub trait Closable: Any + Send + Sync {
    /// Returns the closer, unless the application may be using the backend elsewhere.
    fn closer(&self) -> Option<Closer>;
}

/// For backends that a node doesn't expose to the application.
impl Closable for Closer {
    fn closer(&self) -> Option<Closer> {
        Some(self.clone())
    }
}

/// Detects that the application has taken a backend from a node. Another node's leases may then
/// depend on its connections. Each clone of the backend has a clone of this.
// See P16.
#[derive(Debug, Clone, Default)]
pub struct Sharing {
    conversions: Arc<AtomicUsize>,
}

impl Sharing {
    /// Records a conversion to a `Backend`. The first is the node's own, and any other reopens the
    /// backend permanently.
    pub fn converted(self, closer: &Closer) {
        if self.conversions.fetch_add(1, Ordering::SeqCst) > 0 {
            closer.state.send_replace(State::Shared);
        }
    }

    /// Returns whether the backend has no other clone, and no other node can be using it.
    pub fn is_exclusive(&self) -> bool {
        let is_only_clone = Arc::strong_count(&self.conversions) == 1;
        // This synchronizes with the drop of a clone that has just been converted.
        fence(Ordering::Acquire);
        is_only_clone && self.conversions.load(Ordering::SeqCst) <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_backend_that_is_shared_just_before_it_is_closed_stays_open() {
        let (closer, sharing) = (Closer::default(), Sharing::default());
        sharing.clone().converted(&closer);
        assert!(sharing.is_exclusive());
        sharing.clone().converted(&closer);
        closer.close().await;
        assert!(!closer.is_closed());
    }
}
