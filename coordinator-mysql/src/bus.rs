//! The polled bus.

use std::sync::Arc;

use coordinator_backend_kit::{check_batch, check_topic};
use coordinator_core::{
    BusError, Capabilities, ClusterBus, Feed, FeedEvent, Frame, Start, Topic, async_trait,
};

use crate::feeds::{Feeds, Subscription};
use crate::messages;
use crate::poller::Watch;
use crate::records::Records;
use crate::task::Task;

const MAX_PAYLOAD_BYTES: usize = 4 * 1024 * 1024;

pub(crate) struct Bus {
    records: Arc<Records>,
    payload_limit: usize,
    feeds: Arc<Feeds>,
    reader: Arc<Task>,
    _janitor: Arc<Task>,
}

impl Bus {
    pub(crate) fn new(records: Arc<Records>, janitor: Arc<Task>) -> Self {
        // A payload may share its statement with earlier frames of the batch.
        let server_limit =
            usize::try_from(records.pool.server().max_packet_bytes / 4).unwrap_or(usize::MAX);
        Self {
            records,
            payload_limit: server_limit.min(MAX_PAYLOAD_BYTES),
            feeds: Arc::default(),
            reader: Arc::default(),
            _janitor: janitor,
        }
    }
}

#[async_trait]
impl ClusterBus for Bus {
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError> {
        check_batch(batch, self.payload_limit)?;
        let Some(first) = batch.first() else {
            return Ok(());
        };
        let appended = messages::append(&self.records, batch).await;
        self.records.poller.wake(Watch::Messages);
        appended.map_err(|error| error.into_bus_error("publish to", &first.topic))
    }

    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError> {
        start.must_be_now()?;
        for topic in topics {
            check_topic("subscribe to", topic)?;
        }
        let first_topic = topics.first().cloned().unwrap_or(Topic::new("*"));
        let head = messages::head(&self.records)
            .await
            .map_err(|error| error.into_bus_error("subscribe to", &first_topic))?;
        let shutdown = self.reader.keep_running(&self.records.pool.spawner, || {
            self.feeds.clone().run(self.records.clone())
        });
        Ok(shutdown.guard_feed(Box::new(MySqlFeed {
            subscription: self.feeds.add(topics, head),
            _reader: self.reader.clone(),
        })))
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities::new().payload_limit(self.payload_limit)
    }
}

struct MySqlFeed {
    subscription: Arc<Subscription>,
    _reader: Arc<Task>,
}

#[async_trait]
impl Feed for MySqlFeed {
    async fn next(&mut self) -> Option<FeedEvent> {
        Some(self.subscription.next().await)
    }
}
