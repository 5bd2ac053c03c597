//! Connection attempts that survive cancellation.

use std::panic::resume_unwind;

use tokio::runtime::Handle;
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinHandle;

/// Runs connection attempts in a background task, so they continue if the caller is canceled.
///
/// Connecting takes more round trips than a request. If every caller started from scratch, requests
/// with short timeouts, such as renewals and votes, might never get a connection.
///
/// Wrap the `Dial` in an async mutex to allow one attempt at a time. Dropping the `Dial` aborts the
/// attempt.
///
/// Attempts run on the runtime that created the `Dial`, or the one passed to [`Dial::on`]. A socket
/// and its tasks belong to the runtime that opened them, so a shared connection that was opened on
/// a caller's runtime would stall whenever that runtime is idle or blocked.
#[derive(Debug)]
pub struct Dial<T, E> {
    /// `None` if the `Dial` was created outside a runtime. In that case, attempts run on the
    /// caller's runtime.
    runtime: Option<Handle>,
    attempt: Option<JoinHandle<Result<T, E>>>,
}

impl<T, E> Dial<T, E> {
    /// Creates a `Dial` whose attempts run on `runtime`.
    pub fn on(runtime: Handle) -> Self {
        Self { runtime: Some(runtime), attempt: None }
    }
}

impl<T: Send + 'static, E: Send + 'static> Dial<T, E> {
    /// Returns the connection from a previous caller's abandoned attempt. If there is no such
    /// attempt, or it fails, starts a new one with `connect`. This method is cancel safe.
    pub async fn run<F>(&mut self, connect: impl Fn() -> F) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        // Ignore an error from a previous attempt, since it may be stale.
        if let Some(Ok(connection)) = self.finish().await {
            return Ok(connection);
        }
        let runtime = self.runtime.clone().unwrap_or_else(Handle::current);
        self.attempt = Some(runtime.spawn(connect()));
        match self.finish().await {
            Some(outcome) => outcome,
            // The runtime is shutting down and won't run new tasks.
            None => Box::pin(connect()).await,
        }
    }

    async fn finish(&mut self) -> Option<Result<T, E>> {
        let joined = self.attempt.as_mut()?.await;
        self.attempt = None;
        match joined {
            Err(error) if error.is_panic() => resume_unwind(error.into_panic()),
            joined => joined.ok(),
        }
    }
}

impl<T, E> Default for Dial<T, E> {
    fn default() -> Self {
        Self { runtime: Handle::try_current().ok(), attempt: None }
    }
}

impl<T, E> Drop for Dial<T, E> {
    fn drop(&mut self) {
        if let Some(attempt) = &self.attempt {
            attempt.abort();
        }
    }
}

/// A connection that is opened lazily through a [`Dial`] and then cached.
#[derive(Debug)]
pub struct DialOnce<T, E> {
    connection: OnceCell<T>,
    dial: Mutex<Dial<T, E>>,
}

impl<T, E> DialOnce<T, E> {
    /// Creates a `DialOnce` that connects on `runtime`.
    pub fn on(runtime: Handle) -> Self {
        Self { connection: OnceCell::new(), dial: Mutex::new(Dial::on(runtime)) }
    }
}

impl<T: Send + 'static, E: Send + 'static> DialOnce<T, E> {
    /// Returns the connection, opening it with `connect` if necessary. This method is cancel safe.
    pub async fn get<F>(&self, connect: impl Fn() -> F) -> Result<&T, E>
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        let dial = || async { self.dial.lock().await.run(connect).await };
        self.connection.get_or_try_init(dial).await
    }
}

impl<T, E> Default for DialOnce<T, E> {
    fn default() -> Self {
        Self { connection: OnceCell::new(), dial: Mutex::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{sleep, timeout};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(2);

    async fn slowly(outcome: Result<u8, u8>) -> Result<u8, u8> {
        sleep(Duration::from_secs(3)).await;
        outcome
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_caller_reuses_an_abandoned_attempt() {
        let mut dial = Dial::default();
        assert!(timeout(TIMEOUT, dial.run(|| slowly(Ok(1)))).await.is_err());
        let next = timeout(TIMEOUT, dial.run(|| slowly(Ok(2)))).await;
        assert_eq!(next, Ok(Ok(1)));
        assert_eq!(dial.run(|| slowly(Ok(3))).await, Ok(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_lazy_connection_survives_cancellation_and_is_cached() {
        let once = DialOnce::default();
        assert!(timeout(TIMEOUT, once.get(|| slowly(Ok(1)))).await.is_err());
        assert_eq!(once.get(|| slowly(Ok(2))).await, Ok(&1));
        assert_eq!(once.get(|| slowly(Ok(3))).await, Ok(&1));
    }

    #[tokio::test]
    async fn a_caller_on_another_runtime_connects_on_the_runtime_that_created_the_dial() {
        let (mut dial, once) = (Dial::default(), DialOnce::default());
        let connect = || async { Ok::<_, ()>(std::thread::current().id()) };
        let worker = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().build();
            let both = async { (dial.run(connect).await, once.get(connect).await.copied()) };
            runtime.unwrap().block_on(both)
        });
        let here = Ok(std::thread::current().id());
        assert_eq!(worker.await.unwrap(), (here, here));
    }

    #[tokio::test(start_paused = true)]
    async fn errors_from_abandoned_attempts_are_ignored() {
        let mut dial = Dial::default();
        assert!(timeout(TIMEOUT, dial.run(|| slowly(Err(1)))).await.is_err());
        assert_eq!(dial.run(|| slowly(Err(2))).await, Err(2));
    }
}
