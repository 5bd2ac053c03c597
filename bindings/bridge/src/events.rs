//! The queue of events for the host.

use std::mem;
use std::sync::Mutex;
use std::sync::mpsc::{SyncSender, TrySendError};

use coordinator_node::Bytes;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::error::Error;
use crate::table::{Handle, lock};

/// Logs are dropped once this many events are queued. The other events are bounded by the number
/// of operations and leases.
const MAX_BACKLOG: usize = 10_000;

/// An event for the host.
#[derive(Debug)]
pub struct Event {
    /// A JSON object with a `type` field.
    pub json: String,
    /// For a batch from a subscription, one payload per item. Otherwise empty.
    pub payloads: Vec<Bytes>,
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(crate) enum Notice {
    /// Each operation ends with one `done` or `failed` event, unless the bridge is stopped first.
    Done {
        id: Handle,
        value: Value,
    },
    Failed {
        id: Handle,
        error: Error,
    },
    /// A service has work to run. The host must call `finish` once that work has stopped, even if
    /// it never started or the lease was lost.
    Work {
        service: Handle,
        lease: Value,
    },
    /// The work under this lease must stop. A lost lease never becomes valid again.
    Lost {
        lease: Handle,
        error: Error,
    },
    /// The operation `owner` needs credentials or item names. The host must call `reply`.
    Callback {
        id: Handle,
        owner: Handle,
    },
    /// `level` is `error`, `warn`, `info` or `debug`.
    Log {
        level: String,
        message: String,
        /// The values at the end of the message, by name.
        fields: Map<String, Value>,
    },
}

/// A channel without a buffer, so that an event is either received or queued.
pub(crate) type Waiter = SyncSender<Event>;

type Wake = Box<dyn Fn() + Send>;

pub(crate) struct Events(Mutex<Queue>);

struct Queue {
    events: Vec<Event>,
    /// `None` once the queue is closed.
    wake: Option<Wake>,
    is_signaled: bool,
}

impl Events {
    pub(crate) fn new(wake: Wake) -> Self {
        Self(Mutex::new(Queue { events: Vec::new(), wake: Some(wake), is_signaled: false }))
    }

    pub(crate) fn push(&self, notice: &Notice) {
        self.deliver(notice, Vec::new(), None);
    }

    /// Hands the event to `waiter` if it is ready to receive, and otherwise queues it.
    pub(crate) fn deliver(&self, notice: &Notice, payloads: Vec<Bytes>, waiter: Option<Waiter>) {
        #[expect(clippy::expect_used, reason = "only a map with non-string keys can fail")]
        let json = serde_json::to_string(notice).expect("a notice is valid JSON");
        let mut event = Event { json, payloads };
        if let Some(waiter) = waiter {
            match waiter.try_send(event) {
                Ok(()) => return,
                Err(TrySendError::Full(unsent) | TrySendError::Disconnected(unsent)) => {
                    event = unsent;
                }
            }
        }
        let mut queue = lock(&self.0);
        if queue.events.len() < MAX_BACKLOG || !matches!(notice, Notice::Log { .. }) {
            queue.events.push(event);
            queue.signal();
        }
    }

    /// Wakes the host even if there are no events.
    pub(crate) fn ping(&self) {
        lock(&self.0).signal();
    }

    pub(crate) fn take(&self) -> Vec<Event> {
        let mut queue = lock(&self.0);
        queue.is_signaled = false;
        mem::take(&mut queue.events)
    }

    /// Drops the wake function, which is never called again.
    pub(crate) fn close(&self) {
        let wake = lock(&self.0).wake.take();
        drop(wake);
    }
}

impl Queue {
    fn signal(&mut self) {
        if let Some(wake) = &self.wake
            && !self.is_signaled
        {
            self.is_signaled = true;
            wake();
        }
    }
}
