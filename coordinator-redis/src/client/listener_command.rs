//! The commands of a listener. Any task may send them; they are handled one by one, in order.
//!
//! A command is queued by the call itself, and not when its confirmation is awaited. So callers can decide and queue
//! under one lock, and the server sees their decisions in that order. The queue has no bound, because
//! a subscription that is dropped cannot wait for room.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::{mpsc, oneshot};
use tokio::task::unconstrained;

use crate::store_error::{closed, with_acl_hint};

/// The answer to a command, and where it goes.
type Answer = Result<(), StoreError>;
pub(super) type Reply = oneshot::Sender<Answer>;

/// Ends with the server's answer to a command. All who need the channel can wait for a clone, so a
/// caller that gives up has not asked in vain.
pub(crate) type Confirmation = Shared<BoxFuture<'static, Answer>>;

/// Whether the answer has come, and is an error.
pub(crate) fn has_failed(confirmation: &Confirmation) -> bool {
    // A task that has used up its budget would not see the answer.
    matches!(
        unconstrained(confirmation.clone()).now_or_never(),
        Some(Err(_))
    )
}

/// Subscribes to a channel, or unsubscribes from it.
#[derive(Debug)]
pub(super) struct ListenerCommand {
    pub(super) channel: Bytes,
    pub(super) subscribe: bool,
    pub(super) reply: Reply,
}

/// The sending end, and the end of the listener.
pub(super) fn command_queue() -> (
    SubscriptionControl,
    mpsc::UnboundedReceiver<ListenerCommand>,
) {
    let (sender, receiver) = mpsc::unbounded_channel();
    let acl_hint = None;
    (SubscriptionControl { sender, acl_hint }, receiver)
}

/// Subscribes and unsubscribes the channels of a listener.
#[derive(Debug, Clone)]
pub(crate) struct SubscriptionControl {
    sender: mpsc::UnboundedSender<ListenerCommand>,
    /// The command that grants all necessary rights, to be named in denials.
    pub(super) acl_hint: Option<Arc<str>>,
}

impl SubscriptionControl {
    /// Subscribes, even if the confirmation is dropped. A denied channel does not affect the others.
    pub(crate) fn subscribe(&self, channel: Bytes) -> Confirmation {
        self.send(channel, true)
    }

    /// Unsubscribes, even if the confirmation is dropped.
    pub(crate) fn unsubscribe(&self, channel: Bytes) -> Confirmation {
        self.send(channel, false)
    }

    fn send(&self, channel: Bytes, subscribe: bool) -> Confirmation {
        let (reply, answer) = oneshot::channel();
        let command = ListenerCommand {
            channel: channel.clone(),
            subscribe,
            reply,
        };
        // If the listener has ended, `answer` fails, too.
        self.sender.send(command).ok();
        let acl_hint = self.acl_hint.clone();
        let answer = async move {
            let answer = answer.await.map_err(|_| closed())?;
            answer.map_err(|error| match &acl_hint {
                Some(hint) => with_acl_hint(error, Some(&channel), hint),
                None => error,
            })
        };
        answer.boxed().shared()
    }
}
