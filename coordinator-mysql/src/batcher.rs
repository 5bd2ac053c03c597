//! Combines the requests that arrive while a statement is in flight into the next statement (P26).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::ErrorKind;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use crate::error::StoreResult;
use crate::pool::Priority;
use crate::task::Spawner;

/// The maximum number of requests per statement.
const MAX_BATCH: usize = 128;
/// How long a batch waits for the previous one, whose connection may have gone silent.
const MAX_WAIT: Duration = Duration::from_millis(50);
/// On a slow network, this limit makes the batches grow instead of the pool's queue.
const MAX_IN_FLIGHT: usize = 3;

type Entry<T, R> = (T, oneshot::Sender<StoreResult<R>>);

/// Batches requests of type `T`, whose responses have type `R`. A lone request isn't delayed.
pub(crate) struct Batcher<T, R> {
    priority: Priority,
    /// The kind of error for a request that may have been sent.
    if_unknown: ErrorKind,
    /// The latest batch. Its channel is closed once it has been sent.
    latest: Mutex<Option<mpsc::Sender<Entry<T, R>>>>,
    gate: Arc<Gate>,
}

struct Gate {
    turn: tokio::sync::Mutex<()>,
    in_flight: Semaphore,
}

impl<T: Send + 'static, R: Send + 'static> Batcher<T, R> {
    pub(crate) fn new(priority: Priority, if_unknown: ErrorKind) -> Self {
        Self {
            priority,
            if_unknown,
            latest: Mutex::default(),
            gate: Arc::new(Gate {
                turn: tokio::sync::Mutex::default(),
                in_flight: Semaphore::new(MAX_IN_FLIGHT),
            }),
        }
    }

    /// Adds a request to a batch. If that starts a new one, `send` must run all of its requests and
    /// return their results in order. A batch is only canceled with its last caller.
    pub(crate) async fn submit<F>(
        &self,
        spawner: &Spawner,
        request: T,
        send: impl FnOnce(Vec<T>) -> F + Send + 'static,
    ) -> StoreResult<R>
    where
        F: Future<Output = StoreResult<Vec<StoreResult<R>>>> + Send + 'static,
    {
        let (caller, response) = oneshot::channel();
        if let Some(batch) = self.enqueue((request, caller)) {
            spawner.spawn(self.priority.scope(run(self.gate.clone(), batch, send)));
        }
        response.await.map_err(|_| StoreError::new(self.if_unknown, "the batch's task stopped"))?
    }

    /// Returns the batch if it is a new one.
    fn enqueue(&self, mut entry: Entry<T, R>) -> Option<mpsc::Receiver<Entry<T, R>>> {
        let mut latest = self.latest.lock();
        if let Some(batch) = &*latest {
            match batch.try_send(entry) {
                Ok(()) => return None,
                Err(error) => entry = error.into_inner(),
            }
        }
        let (sender, batch) = mpsc::channel(MAX_BATCH);
        // A new channel is open and has room.
        drop(latest.insert(sender).try_send(entry));
        Some(batch)
    }
}

async fn run<T, R, F>(
    gate: Arc<Gate>,
    mut batch: mpsc::Receiver<Entry<T, R>>,
    send: impl FnOnce(Vec<T>) -> F,
) where
    F: Future<Output = StoreResult<Vec<StoreResult<R>>>>,
{
    let turn = gate.turn.lock().await;
    let _in_flight = gate.in_flight.acquire().await;
    batch.close();
    let mut entries = Vec::new();
    // In tokio 1.49, `recv_many` panics on a closed channel unless its buffer is empty.
    while let Some(entry) = batch.recv().await {
        entries.push(entry);
    }

    // The next batch has nothing to gain from waiting if this one has already overflowed.
    let turn = (entries.len() < MAX_BATCH).then_some(turn);
    let mut responding = pin!(respond(entries, send));
    if timeout(MAX_WAIT, &mut responding).await.is_err() {
        drop(turn);
        responding.await;
    }
}

async fn respond<T, R, F>(entries: Vec<Entry<T, R>>, send: impl FnOnce(Vec<T>) -> F)
where
    F: Future<Output = StoreResult<Vec<StoreResult<R>>>>,
{
    let (requests, mut callers): (Vec<_>, Vec<_>) =
        entries.into_iter().filter(|(_, caller)| !caller.is_closed()).unzip();
    if requests.is_empty() {
        return;
    }

    let canceled = async {
        for caller in &mut callers {
            caller.closed().await;
        }
    };
    let responses = tokio::select! {
        biased;
        responses = Box::pin(send(requests)) => responses,
        () = canceled => return,
    };
    let responses =
        responses.unwrap_or_else(|error| callers.iter().map(|_| Err(error.clone())).collect());
    for (caller, response) in callers.into_iter().zip(responses) {
        drop(caller.send(response));
    }
}
