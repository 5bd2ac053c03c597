//! The commands of a listener. Any task may send them; they are handled one by one.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use tokio::sync::{mpsc, oneshot};

use crate::store_error::{closed, with_acl_hint};

/// How many commands may wait.
const MAX_WAITING: usize = 64;

/// Where the answer to a command goes.
pub(super) type Reply = oneshot::Sender<Result<(), StoreError>>;

/// Subscribes to a channel, or unsubscribes from it.
#[derive(Debug)]
pub(super) struct ListenerCommand {
    pub(super) channel: Bytes,
    pub(super) subscribe: bool,
    pub(super) reply: Reply,
}

/// The sending end, and the end of the listener.
pub(super) fn command_queue() -> (SubscriptionControl, mpsc::Receiver<ListenerCommand>) {
    let (sender, receiver) = mpsc::channel(MAX_WAITING);
    let acl_hint = None;
    (SubscriptionControl { sender, acl_hint }, receiver)
}

/// Subscribes and unsubscribes the channels of a listener.
#[derive(Debug, Clone)]
pub(crate) struct SubscriptionControl {
    sender: mpsc::Sender<ListenerCommand>,
    /// The command that grants all necessary rights, to be named in denials.
    pub(super) acl_hint: Option<Arc<str>>,
}

impl SubscriptionControl {
    /// Returns when the server has confirmed the subscription. A denied channel does not affect the
    /// others.
    pub(crate) async fn subscribe(&self, channel: Bytes) -> Result<(), StoreError> {
        self.send(channel, true).await
    }

    pub(crate) async fn unsubscribe(&self, channel: Bytes) -> Result<(), StoreError> {
        self.send(channel, false).await
    }

    async fn send(&self, channel: Bytes, subscribe: bool) -> Result<(), StoreError> {
        let (reply, answer) = oneshot::channel();
        let command = ListenerCommand {
            channel: channel.clone(),
            subscribe,
            reply,
        };
        let sent = self.sender.send(command).await;
        sent.map_err(|_| closed())?;
        let answer = answer.await.map_err(|_| closed())?;
        answer.map_err(|error| match &self.acl_hint {
            Some(hint) => with_acl_hint(error, Some(&channel), hint),
            None => error,
        })
    }
}
