//! A subscription that reconnects automatically, even if the bus panics.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Backoff, ClusterBus, Feed, FeedEvent, Start, Topic};
use futures_util::future::BoxFuture;
use rand::rngs::StdRng;

use crate::runtime::backend_call::call_within;
use crate::runtime::portable::sleep;
use crate::runtime::tasks::catch_panic;

/// Timeout for each attempt to subscribe. Without it, a lost response would hang the subscription
/// forever.
const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) enum SubscriptionEvent {
    /// The feed is open.
    Open,
    /// The feed delivered an event.
    Event(FeedEvent),
    /// The feed closed or failed to open, or the bus panicked. Nothing is received until the feed
    /// reopens.
    Closed(String),
}

enum State {
    Opening(BoxFuture<'static, Result<Box<dyn Feed>, String>>),
    Open(Box<dyn Feed>),
}

pub(crate) struct ResilientSubscription {
    bus: Arc<dyn ClusterBus>,
    topics: Vec<Topic>,
    state: State,
    /// Backoff between attempts to reopen the feed.
    backoff: Backoff,
    random: StdRng,
}

impl ResilientSubscription {
    pub(crate) fn new(
        bus: Arc<dyn ClusterBus>,
        topics: Vec<Topic>,
        backoff: Backoff,
        random: StdRng,
    ) -> Self {
        Self {
            state: open_after(Duration::ZERO, bus.clone(), topics.clone()),
            bus,
            topics,
            backoff,
            random,
        }
    }

    /// Returns the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> SubscriptionEvent {
        let error = match &mut self.state {
            State::Opening(opening) => match opening.await {
                Ok(feed) => {
                    self.state = State::Open(feed);
                    self.backoff.reset();
                    return SubscriptionEvent::Open;
                }
                Err(error) => error,
            },
            State::Open(feed) => match catch_panic(feed.next()).await {
                Ok(Some(event)) => return SubscriptionEvent::Event(event),
                Ok(None) => "the feed closed".to_owned(),
                Err(panic) => format!("the bus panicked: {panic}"),
            },
        };
        let delay = self.backoff.next(&mut self.random);
        self.state = open_after(delay, self.bus.clone(), self.topics.clone());
        SubscriptionEvent::Closed(error)
    }
}

fn open_after(delay: Duration, bus: Arc<dyn ClusterBus>, topics: Vec<Topic>) -> State {
    State::Opening(Box::pin(async move {
        sleep(delay).await;
        call_within(SUBSCRIBE_TIMEOUT, bus.subscribe(&topics, Start::Now))
            .await?
            .map_err(|error| error.to_string())
    }))
}
