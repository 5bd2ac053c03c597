//! The feed of a bus, from a broker's messages and the state of its connection.

use std::future::poll_fn;
use std::pin::Pin;

use coordinator_core::{Bytes, Feed, FeedEvent, async_trait};
use futures_core::Stream;
use tokio::sync::watch;

/// Whether the connection to a broker is up. It begins as connected. Clones share the state.
///
/// The client's callback sets it. Each feed that was made of it then yields `Disconnected` and
/// `Connected` in turns, even if it is read only after the connection has come back.
#[derive(Debug, Clone, Default)]
pub struct ConnectionState {
    /// Counts the changes, so it is odd while the connection is down.
    changes: watch::Sender<u64>,
}

impl ConnectionState {
    /// Reports the state. Say `true` only when all subscriptions are live again.
    pub fn set_connected(&self, connected: bool) {
        self.changes
            .send_modify(|changes| *changes += u64::from(is_up(*changes) != connected));
    }

    /// Whether the connection is up.
    pub fn is_connected(&self) -> bool {
        is_up(*self.changes.borrow())
    }

    /// The feed of a subscription, whose messages were written by `Frame::to_bytes`. It ends when
    /// they do.
    pub fn feed(&self, messages: impl Stream<Item = Bytes> + Send + 'static) -> Box<dyn Feed> {
        Box::new(BrokerFeed {
            messages: Box::pin(messages),
            changes: self.changes.subscribe(),
            reported: *self.changes.borrow() & !1,
        })
    }
}

fn is_up(changes: u64) -> bool {
    changes.is_multiple_of(2)
}

struct BrokerFeed {
    messages: Pin<Box<dyn Stream<Item = Bytes> + Send>>,
    changes: watch::Receiver<u64>,
    reported: u64,
}

#[async_trait]
impl Feed for BrokerFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        let reported = self.reported;
        tokio::select! {
            biased;
            Ok(_) = self.changes.wait_for(|changes| *changes > reported) => {
                self.reported += 1;
                Some(if is_up(reported) { FeedEvent::Disconnected } else { FeedEvent::Connected })
            }
            message = poll_fn(|context| self.messages.as_mut().poll_next(context)) => {
                message.map(FeedEvent::from_bytes)
            }
        }
    }
}
