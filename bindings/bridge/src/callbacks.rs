//! Asks the host for a value and waits for its reply.

use std::sync::Arc;

use coordinator_node::BoxError;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::events::{Events, Notice};
use crate::table::{Handle, Table, new_handle};

pub(crate) struct Callbacks {
    events: Arc<Events>,
    pending: Table<oneshot::Sender<Result<Value, String>>>,
}

impl Callbacks {
    pub(crate) fn new(events: Arc<Events>) -> Self {
        Self { events, pending: Table::default() }
    }

    /// `expected` describes `T` to a user whose callback returns something else.
    pub(crate) async fn ask<T: DeserializeOwned>(
        self: Arc<Self>,
        owner: Handle,
        expected: &'static str,
    ) -> Result<T, BoxError> {
        let id = new_handle();
        let (sender, reply) = oneshot::channel();
        self.pending.insert(id, sender);
        self.events.push(&Notice::Callback { id, owner });
        // Discard serde's error, which could quote a password.
        serde_json::from_value(reply.await??)
            .map_err(|_| format!("the callback must return {expected}").into())
    }

    pub(crate) fn reply(&self, id: Handle, result: Result<Value, String>) {
        if let Some(sender) = self.pending.remove(id) {
            // The request may have timed out.
            sender.send(result).ok();
        }
    }
}
