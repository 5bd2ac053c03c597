//! Combines routine lease requests into one script call (D4).
//!
//! There is no background task. Each request waits until its own deadline, and the first one to get
//! there sends everything that is queued. A request therefore never waits longer because of
//! another, or for a script that is still in flight.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::{Mutex, StoreError};
use coordinator_core::ErrorKind;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use crate::connections::Connections;
use crate::names::Tag;
use crate::reply::Value;
use crate::script::Script;

/// The time between batches under sustained load, and the longest that a request is delayed. It is
/// short because a release waits for its lease's pending renewal (W6).
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// A request is delayed by at most its TTL divided by this value.
const TTL_DIVISOR: u32 = 10;
/// How many calls may run ahead of [`BATCH_INTERVAL`], so that a few leases are never delayed.
const BURST: u32 = 10;
/// Requests per script. A full batch blocks the server for about a millisecond.
const MAX_BATCH: usize = 100;

/// One request's keys and arguments for a script that uses `lua/lib/batch.lua`.
#[derive(Debug, Clone)]
pub(crate) struct Request {
    pub(crate) tag: Tag,
    pub(crate) keys: Vec<Bytes>,
    pub(crate) args: Vec<Bytes>,
}

/// A request's reply, or `None` if the caller must send the request separately.
pub(crate) type BatchReply = Option<Result<Value, StoreError>>;

type Entry = (Request, oneshot::Sender<Result<Value, StoreError>>);

/// Batches the requests for one script.
#[derive(Debug)]
pub(crate) struct Batcher {
    connections: Arc<Connections>,
    script: &'static Script,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    queued: BTreeMap<u64, Entry>,
    next_id: u64,
    pace: Pace,
}

impl Batcher {
    pub(crate) fn new(connections: Arc<Connections>, script: &'static Script) -> Self {
        let state = Mutex::new(State {
            queued: BTreeMap::new(),
            next_id: 0,
            pace: Pace::new(Instant::now()),
        });
        Self { connections, script, state }
    }

    /// Returns the deadline for a request that is due now, on a lease with the given TTL.
    pub(crate) fn deadline(&self, ttl: Duration) -> Instant {
        self.state.lock().pace.deadline(Instant::now(), ttl)
    }

    /// Sends a request by `deadline`, together with the other queued requests.
    ///
    /// Returns `None` if nothing else was queued, or if the request failed in a way that another
    /// request could have caused. Dropping the future withdraws a request that is still queued.
    pub(crate) async fn run(&self, request: Request, deadline: Instant) -> BatchReply {
        let (sender, mut reply) = oneshot::channel();
        let queued = self.enqueue((request, sender));
        if deadline > Instant::now() {
            tokio::select! {
                reply = &mut reply => return reply.ok(),
                () = sleep_until(deadline) => {}
            }
        }
        self.flush(queued.id);
        reply.await.ok()
    }

    fn enqueue(&self, entry: Entry) -> QueueGuard<'_> {
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        state.queued.insert(id, entry);
        QueueGuard { state: &self.state, id }
    }

    /// Sends all queued requests, unless request `id` has already been sent.
    fn flush(&self, id: u64) {
        let queued = {
            let mut state = self.state.lock();
            if !state.queued.contains_key(&id) {
                return;
            }
            state.pace.record_call(Instant::now());
            std::mem::take(&mut state.queued)
        };
        if queued.len() == 1 {
            return;
        }

        // In a cluster, all keys of a script must be in one slot.
        let is_cluster = self.connections.has_identity_per_tag();
        let mut by_slot = BTreeMap::<Option<Tag>, Vec<Entry>>::new();
        for (request, sender) in queued.into_values() {
            let slot = is_cluster.then(|| request.tag.clone());
            by_slot.entry(slot).or_default().push((request, sender));
        }
        for mut entries in by_slot.into_values() {
            while !entries.is_empty() {
                let batch = entries.split_off(entries.len().saturating_sub(MAX_BATCH));
                self.connections.runtime.spawn(send(self.connections.clone(), self.script, batch));
            }
        }
    }
}

/// Runs one script and distributes its replies. Dropping a sender makes its caller send the request
/// separately.
async fn send(connections: Arc<Connections>, script: &'static Script, batch: Vec<Entry>) {
    let (requests, mut senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let Some(tag) = requests.first().map(|request| request.tag.clone()) else {
        return;
    };
    let mut keys = Vec::new();
    let mut args = Vec::new();
    for request in requests {
        keys.extend(request.keys);
        args.extend(request.args);
    }

    let abandoned = async {
        for sender in &mut senders {
            sender.closed().await;
        }
    };
    let result = tokio::select! {
        biased;
        () = abandoned => return,
        result = connections.run(script, &tag, &keys, args) => result,
    };

    match result {
        Ok(Value::Array(replies)) => {
            for (sender, reply) in senders.into_iter().zip(replies) {
                if reply != Value::Nil {
                    drop(sender.send(Ok(reply)));
                }
            }
        }
        // The outcome of a second attempt would hide that this one may have taken effect.
        Err(error) if error.kind() == ErrorKind::Indeterminate => {
            for sender in senders {
                drop(sender.send(Err(error.clone())));
            }
        }
        // A single key can fail the whole call, for example while its slot is migrating.
        Ok(_) | Err(_) => {}
    }
}

/// Removes a request from the queue when its caller is canceled.
struct QueueGuard<'a> {
    state: &'a Mutex<State>,
    id: u64,
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.state.lock().queued.remove(&self.id);
    }
}

/// A token bucket that allows one call per [`BATCH_INTERVAL`], in bursts of up to [`BURST`].
#[derive(Debug)]
struct Pace {
    /// When the bucket will be full again.
    full_at: Instant,
}

impl Pace {
    fn new(now: Instant) -> Self {
        Self { full_at: now }
    }

    fn deadline(&self, now: Instant, ttl: Duration) -> Instant {
        let used = self.full_at.saturating_duration_since(now);
        let until_token = used.saturating_sub(BATCH_INTERVAL * (BURST - 1));
        now + until_token.min(ttl / TTL_DIVISOR)
    }

    /// Takes a token. A call that a short TTL forced while the bucket was empty leaves no debt.
    fn record_call(&mut self, now: Instant) {
        self.full_at = (self.full_at.max(now) + BATCH_INTERVAL).min(now + BATCH_INTERVAL * BURST);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// D4.
    #[test]
    fn requests_are_delayed_only_after_a_burst_and_by_at_most_10_percent_of_their_ttl() {
        let (now, long) = (Instant::now(), Duration::from_secs(30));
        let mut pace = Pace::new(now);
        for _ in 0..BURST {
            assert_eq!(pace.deadline(now, long), now);
            pace.record_call(now);
        }
        for _ in 0..100 {
            assert_eq!(pace.deadline(now, long), now + BATCH_INTERVAL);
            let short = pace.deadline(now, Duration::from_millis(200));
            assert_eq!(short, now + Duration::from_millis(20));
            pace.record_call(now);
        }
        let later = now + BATCH_INTERVAL;
        assert_eq!(pace.deadline(later, long), later);
    }
}
