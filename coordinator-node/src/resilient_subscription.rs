//! A subscription that reopens its feed whenever the feed ends, even if the bus panics.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{ClusterBus, Feed, FeedEvent, Start, Topic};
use futures_util::future::BoxFuture;
use tokio::time::sleep;

use crate::backend_call::answer_within;
use crate::tasks::catch_panic;

/// A subscription that is not live after this time is retried: the answer may have been lost, and
/// without a retry nothing would ever be received.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// An event of the subscription.
pub(crate) enum SubscriptionEvent {
    /// The feed is open.
    Open,
    /// The feed delivered an event.
    Event(FeedEvent),
    /// The feed ended or did not open, or the bus panicked. Nothing is received until the feed is
    /// reopened.
    Closed(String),
}

enum State {
    Closed,
    Opening(BoxFuture<'static, Result<Box<dyn Feed>, String>>),
    Open(Box<dyn Feed>),
}

/// A subscription to some topics.
pub(crate) struct ResilientSubscription {
    bus: Arc<dyn ClusterBus>,
    topics: Vec<Topic>,
    state: State,
}

impl ResilientSubscription {
    pub(crate) fn new(bus: Arc<dyn ClusterBus>, topics: Vec<Topic>) -> Self {
        let mut subscription = Self {
            bus,
            topics,
            state: State::Closed,
        };
        subscription.reopen(Duration::ZERO);
        subscription
    }

    /// Opens the feed after a pause.
    pub(crate) fn reopen(&mut self, pause: Duration) {
        let (bus, topics) = (self.bus.clone(), self.topics.clone());
        self.state = State::Opening(Box::pin(async move {
            sleep(pause).await;
            let feed = answer_within(SUBSCRIBE_TIMEOUT, bus.subscribe(&topics, Start::Now)).await?;
            feed.map_err(|error| error.to_string())
        }));
    }

    /// Returns the next event. Never returns while the feed is closed. Cancel safe.
    pub(crate) async fn next(&mut self) -> SubscriptionEvent {
        let error = match &mut self.state {
            State::Closed => std::future::pending().await,
            State::Opening(opening) => match opening.await {
                Ok(feed) => {
                    self.state = State::Open(feed);
                    return SubscriptionEvent::Open;
                }
                Err(error) => error,
            },
            State::Open(feed) => match catch_panic(feed.next()).await {
                Ok(Some(event)) => return SubscriptionEvent::Event(event),
                Ok(None) => "the feed ended".to_owned(),
                Err(panic) => format!("the bus panicked: {panic}"),
            },
        };
        self.state = State::Closed;
        SubscriptionEvent::Closed(error)
    }
}
