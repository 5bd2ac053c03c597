//! Reports how long the oldest unhandled message of a keyspace's topic consumers has waited (U31).
//!
//! A shard counts for as long as this node owns it, even if its work is stuck or keeps failing.

use std::collections::BTreeMap;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Cursor, Keyspace, Moment, ShardId, StoreTime};
use tokio::sync::Notify;
use tracing::warn;

use super::consumed_topic::ConsumedTopic;
use crate::runtime::backend_call::call_within;
use crate::runtime::context::Context;
use crate::runtime::portable::sleep;
use crate::telemetry;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a message can wait before that is logged.
const WARN_AFTER: Duration = Duration::from_secs(30);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// How long a reading of the store's clock is extrapolated.
const CLOCK_INTERVAL: Duration = Duration::from_secs(60);

/// The topic consumer of each of a keyspace's shards. A task reports on them while any is busy.
pub(crate) struct TopicLag {
    context: Arc<Context>,
    keyspace: Keyspace,
    consumers: Mutex<BTreeMap<ShardId, Weak<ConsumedTopic>>>,
    started: Once,
    delivered: Notify,
}

/// A reading of the store's clock, if it has one, and when the reading arrived.
#[derive(Clone, Copy)]
struct Reading {
    time: Option<StoreTime>,
    at: Moment,
}

impl TopicLag {
    pub(super) fn new(context: &Arc<Context>, keyspace: &Keyspace) -> Arc<Self> {
        Arc::new(Self {
            context: context.clone(),
            keyspace: keyspace.clone(),
            consumers: Mutex::default(),
            started: Once::new(),
            delivered: Notify::new(),
        })
    }

    /// Reports on a shard's consumer until its grant drops it.
    pub(super) fn insert(self: &Arc<Self>, shard: ShardId, consumer: &Arc<ConsumedTopic>) {
        self.consumers.lock().insert(shard, Arc::downgrade(consumer));
        self.started.call_once(|| self.context.tasks.spawn_untracked(self.clone().run()));
    }

    /// Resumes the reports, because a consumer has delivered an item.
    pub(crate) fn wake(&self) {
        self.delivered.notify_one();
    }

    async fn run(self: Arc<Self>) {
        self.publish(Duration::ZERO);
        self.context.stopping.run_until_cancelled(self.report()).await;
        self.publish(Duration::ZERO);
    }

    async fn report(&self) {
        let mut reading: Option<Reading> = None;
        let mut warn_from = self.context.now();
        loop {
            sleep(REPORT_INTERVAL).await;
            if self.busy().is_empty() {
                self.publish(Duration::ZERO);
                self.delivered.notified().await;
                continue;
            }
            if reading.is_none_or(|it| self.context.now().since(it.at) >= CLOCK_INTERVAL) {
                reading = self.read_clock().await.or(reading);
            }

            let now = self.context.now();
            let age = |cursor: &Cursor| self.age(cursor, reading?, now);
            let oldest = self
                .busy()
                .into_iter()
                .filter_map(|(shard, consumer)| Some((consumer.wait(now, age)?, shard, consumer)))
                .max_by_key(|(wait, ..)| *wait);
            self.publish(oldest.as_ref().map_or(Duration::ZERO, |(wait, ..)| *wait));
            if let Some((wait, shard, consumer)) = oldest
                && wait >= WARN_AFTER
                && now >= warn_from
            {
                warn_from = now + WARNING_INTERVAL;
                warn!(keyspace = %self.keyspace, %shard, topic = %consumer.topic,
                    waited_seconds = wait.as_secs(),
                    "topic consumer is behind; its handler is slow, stuck or failing, or it has a backlog");
            }
        }
    }

    /// Returns the consumers that have an unhandled item.
    fn busy(&self) -> Vec<(ShardId, Arc<ConsumedTopic>)> {
        self.consumers
            .lock()
            .iter()
            .filter_map(|(shard, consumer)| Some((*shard, consumer.upgrade()?)))
            .filter(|(_, consumer)| consumer.has_unhandled())
            .collect()
    }

    /// Gives up quickly, so that the gauge keeps rising during an outage.
    async fn read_clock(&self) -> Option<Reading> {
        let store = self.context.backend.checkpoints.as_ref()?;
        let time = call_within(REPORT_INTERVAL, store.store_time(&self.context.group)).await;
        Some(Reading { time: time.ok()?.ok()?, at: self.context.now() })
    }

    /// Returns the time since a message was stored. Both ends are on the store's clock, so it
    /// doesn't matter how this machine's or the publisher's is set.
    fn age(&self, cursor: &Cursor, reading: Reading, now: Moment) -> Option<Duration> {
        let stored_at = self.context.backend.bus.as_ref()?.stored_at(cursor)?;
        let store_now = Duration::from_millis(reading.time?.unix_millis) + now.since(reading.at);
        Some(store_now.saturating_sub(Duration::from_millis(stored_at)))
    }

    fn publish(&self, wait: Duration) {
        let labels = [("keyspace", self.keyspace.as_str())];
        telemetry::gauge(telemetry::TOPIC_LAG, wait.as_secs_f64(), &labels);
    }
}
