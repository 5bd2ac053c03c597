//! Lets concurrent lists of a folder share a request. Otherwise, N joins would transfer N² Leases.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::Listing;
use coordinator_core::BoxError;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tracing::Instrument as _;

/// A hung request delays the next one by this long (T6). The waiting callers share that one too,
/// because a request from each of them would overload a server that is already slow.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// An error only goes to the caller that sent the request. After seeing this many failures, a caller
/// waits for at most `MAX_WAIT` in total. If requests fail quickly, that leaves it time to get its
/// own error. Otherwise, it times out.
const MAX_FAILURES: u64 = 2;

/// Delivers a listing to a caller. The channel closes when the call returns or is canceled.
type Caller = mpsc::Sender<Arc<Listing>>;

#[derive(Default)]
pub(crate) struct SharedLists(Mutex<BTreeMap<String, Weak<Mutex<Queue>>>>);

impl SharedLists {
    /// Returns a listing that was requested after this call began, and so has every earlier write.
    pub(crate) async fn list(
        &self,
        folder: &str,
        runtime: impl FnOnce() -> Handle,
        request: impl Future<Output = Result<Listing, BoxError>> + Send + 'static,
    ) -> Result<Listing, BoxError> {
        let queue = self.queue(folder);
        let (caller, mut listings) = mpsc::channel(1);
        queue.lock().callers.push(caller);
        let send = async {
            let turn = Turn::wait(&queue).await;
            // The request has its own task, so that canceling this call doesn't affect the others.
            runtime().spawn(turn.send(request).in_current_span()).await?
        };
        let listing = tokio::select! {
            biased;
            Some(listing) = listings.recv() => listing,
            response = send => response?,
        };
        Ok(Arc::unwrap_or_clone(listing))
    }

    fn queue(&self, folder: &str) -> Arc<Mutex<Queue>> {
        let mut queues = self.0.lock();
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = queues.get(folder).and_then(Weak::upgrade).unwrap_or_default();
        queues.insert(folder.to_owned(), Arc::downgrade(&queue));
        queue
    }
}

/// The calls that are waiting for a listing of one folder.
#[derive(Default)]
struct Queue {
    callers: Vec<Caller>,
    latest: Option<SentRequest>,
    failures: u64,
}

#[derive(Clone)]
struct SentRequest {
    overdue_at: Instant,
    callers: Arc<[Caller]>,
    /// This channel closes when the request ends.
    running: watch::Sender<()>,
}

impl SentRequest {
    /// This also checks the callers, because a task on an idle runtime can't notice that they left.
    fn is_over(&self) -> bool {
        self.running.is_closed() || self.callers.iter().all(Caller::is_closed)
    }

    async fn until_over(&self) {
        tokio::select! {
            biased;
            () = self.running.closed() => {}
            () = until_gone(&self.callers) => {}
        }
    }
}

async fn until_gone(callers: &[Caller]) {
    for caller in callers {
        caller.closed().await;
    }
}

/// Permission to send a request on behalf of the callers that have arrived so far.
struct Turn {
    queue: Arc<Mutex<Queue>>,
    callers: Arc<[Caller]>,
    _running: watch::Receiver<()>,
}

impl Turn {
    async fn wait(queue: &Arc<Mutex<Queue>>) -> Self {
        let failure_limit = queue.lock().failures + MAX_FAILURES;
        let wait_limit = Instant::now() + MAX_WAIT;
        loop {
            let (in_flight, deadline) = {
                let mut state = queue.lock();
                let Some(in_flight) =
                    state.latest.as_ref().filter(|in_flight| !in_flight.is_over())
                else {
                    return Self::take(queue, &mut state);
                };
                let mut deadline = in_flight.overdue_at;
                if state.failures >= failure_limit {
                    deadline = deadline.min(wait_limit);
                }
                if deadline <= Instant::now() {
                    return Self::take(queue, &mut state);
                }
                (in_flight.clone(), deadline)
            };
            timeout_at(deadline, in_flight.until_over()).await.ok();
        }
    }

    fn take(queue: &Arc<Mutex<Queue>>, state: &mut Queue) -> Self {
        let (running, receiver) = watch::channel(());
        state.callers.retain(|caller| !caller.is_closed());
        let callers = Arc::<[Caller]>::from(state.callers.as_slice());
        state.latest = Some(SentRequest {
            overdue_at: Instant::now() + MAX_WAIT,
            callers: callers.clone(),
            running,
        });
        Self { queue: queue.clone(), callers, _running: receiver }
    }

    /// Runs the request for as long as any of its callers is waiting.
    async fn send(
        self,
        request: impl Future<Output = Result<Listing, BoxError>>,
    ) -> Result<Arc<Listing>, BoxError> {
        let response = tokio::select! {
            biased;
            () = until_gone(&self.callers) => return Err("the listing is no longer needed".into()),
            response = request => response,
        };
        let listing = Arc::new(response.inspect_err(|_| self.queue.lock().failures += 1)?);
        for caller in &*self.callers {
            // This only fails if the caller has left or already has a listing.
            caller.try_send(listing.clone()).ok();
        }
        Ok(listing)
    }
}

#[cfg(test)]
mod tests;
