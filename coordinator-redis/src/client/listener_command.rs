//! The queue of subscribe and unsubscribe commands for a listener, which keeps each channel's order.
//!
//! Commands are queued synchronously, before their confirmation is awaited. A caller can therefore
//! update its own state and queue the matching command under one lock.
//!
//! The queue is unbounded because unsubscribing happens in `Drop`, which can't wait for capacity.
//! The queue carries no message payloads, and callers share one pending subscribe per channel, so
//! it grows only as channels come into or go out of use. It isn't drained while a single-server
//! listener is reconnecting, but new bus subscriptions wait for the connection before they queue
//! anything.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;

use crate::store_error::{closed, with_acl_hint};

type CommandResult = Result<(), StoreError>;
pub(super) type Reply = oneshot::Sender<CommandResult>;

/// Resolves to a command's result. It is shared by all callers that need the channel, so the
/// request isn't wasted if one of them is canceled.
pub(crate) type Confirmation = Shared<BoxFuture<'static, CommandResult>>;

/// Returns whether the confirmation has already resolved to an error.
pub(crate) fn has_failed(confirmation: &Confirmation) -> bool {
    // Without `unconstrained`, a task that has exhausted its coop budget would see `Pending`.
    matches!(unconstrained(confirmation.clone()).now_or_never(), Some(Err(_)))
}

/// A request to subscribe to or unsubscribe from a channel.
#[derive(Debug)]
pub(super) struct ListenerCommand {
    pub(super) channel: Bytes,
    pub(super) subscribe: bool,
    pub(super) reply: Reply,
}

/// Creates the queue. The receiver goes to the listener task.
pub(super) fn command_queue() -> (SubscriptionControl, mpsc::UnboundedReceiver<ListenerCommand>) {
    let (sender, receiver) = mpsc::unbounded_channel();
    (SubscriptionControl { sender, acl_hint: None }, receiver)
}

/// A handle for changing a listener's subscriptions.
#[derive(Debug, Clone)]
pub(crate) struct SubscriptionControl {
    sender: mpsc::UnboundedSender<ListenerCommand>,
    /// The `ACL SETUSER` command to suggest in permission errors.
    pub(super) acl_hint: Option<Arc<str>>,
}

impl SubscriptionControl {
    /// Subscribes to a channel. The request is sent even if the confirmation is dropped. If this
    /// channel is denied, other channels are unaffected.
    pub(crate) fn subscribe(&self, channel: Bytes) -> Confirmation {
        self.send(channel, true)
    }

    /// Unsubscribes from a channel. The request is sent even if the confirmation is dropped.
    pub(crate) fn unsubscribe(&self, channel: Bytes) -> Confirmation {
        self.send(channel, false)
    }

    fn send(&self, channel: Bytes, subscribe: bool) -> Confirmation {
        let (reply, response) = oneshot::channel();
        let command = ListenerCommand { channel: channel.clone(), subscribe, reply };
        // If the listener has exited, `reply` is dropped and the confirmation fails.
        self.sender.send(command).ok();

        let acl_hint = self.acl_hint.clone();
        let confirmation = async move {
            let result = response.await.map_err(|_| closed())?;
            result.map_err(|error| match &acl_hint {
                Some(hint) => with_acl_hint(error, Some(&channel), hint),
                None => error,
            })
        };
        confirmation.boxed().shared()
    }
}
