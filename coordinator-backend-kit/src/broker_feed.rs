//! Builds a bus feed from a broker's messages and connection state.

use std::future::poll_fn;
use std::pin::Pin;

use coordinator_core::{Bytes, Feed, FeedEvent, async_trait};
use futures_core::Stream;
use tokio::sync::watch;

/// Tracks whether a broker connection is up. It starts out connected, and clones share the state.
///
/// Update it from your client's connection callback. Every feed created from it yields
/// `Disconnected` and then `Connected` for each outage, even if it isn't polled until after the
/// reconnect.
#[derive(Debug, Clone, Default)]
pub struct ConnectionState {
    /// The number of state changes, which is odd while the connection is down.
    changes: watch::Sender<u64>,
}

impl ConnectionState {
    /// Updates the state. Pass `true` only after all subscriptions have been restored.
    pub fn set_connected(&self, connected: bool) {
        self.changes.send_modify(|changes| {
            if is_up(*changes) != connected {
                *changes += 1;
            }
        });
    }

    /// Returns whether the connection is up.
    pub fn is_connected(&self) -> bool {
        is_up(*self.changes.borrow())
    }

    /// Creates a feed from a stream of messages encoded with `Frame::to_bytes`. The feed ends when
    /// the stream does.
    pub fn feed(&self, messages: impl Stream<Item = Bytes> + Send + 'static) -> Box<dyn Feed> {
        Box::new(BrokerFeed {
            messages: Box::pin(messages),
            changes: self.changes.subscribe(),
            // Round down to the last connected state, so that the feed reports an ongoing outage.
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
    /// The number of state changes that this feed has reported or skipped.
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
