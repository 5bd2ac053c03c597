//! Counts the events that one member reads from the store when all its shards consume one durable
//! topic from the beginning.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use coordinator_core::{Feed, FeedEvent, FrameKind, async_trait};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_node::{
    Bus, Incoming, Node, OwnedShard, ShardConfig, ShardEvent, ShardedTopic, Start, Topic,
};
use futures_util::future::try_join_all;

use crate::figure::{Figure, Target, Unit};
use crate::run::Effort;

const SHARDS: u16 = 64;
const EVENTS: usize = 2_000;
const TOPIC: Topic<String> = Topic::new("counted");

/// Compares `Bus::sharded` with one subscription per shard. `url` must select a durable bus.
pub(crate) async fn measure(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let mut backend = coordinator_node::connect(&url).await?;
    let counter = Arc::<Counting>::default();
    backend.bus = intercept_with(backend.clone(), counter.clone()).bus;
    ensure!(backend.bus.is_some(), "the backend has no bus");
    let node = Node::builder("bench").backend(backend).start().await?;
    let bus = node.bus();
    try_join_all(keys().map(|key| bus.publish(&TOPIC, &key))).await?;
    let mut keyspace = node.shards(ShardConfig::new("k", SHARDS)).await?;
    let mut shards = Vec::new();
    for _ in 0..SHARDS {
        let shard = keyspace.next().await.context("the node shut down")?;
        let expected: Vec<_> = keys().filter(|key| shard.owns(key)).collect();
        shards.push((shard, expected));
    }
    let (mut reads, mut seconds) = (Vec::new(), Vec::new());
    for _ in 0..effort.rounds(5) {
        let readers = shards.iter().map(|(_, keys)| read_separately(&bus, keys));
        let baseline = counter.cost_of(readers).await?;
        let topic = bus.sharded(&TOPIC, String::clone);
        let readers = shards.iter().map(|(shard, keys)| read_shared(shard, &topic, keys));
        let ours = counter.cost_of(readers).await?;
        reads.push((baseline.0, ours.0));
        seconds.push((baseline.1, ours.1));
    }
    drop((shards, keyspace));
    node.shutdown().await?;
    let label = |what| {
        format!(
            "{SHARDS} shards read {EVENTS} durable events: {what}; baseline: 1 subscription each"
        )
    };
    Ok(vec![
        Figure::paired(&label("reads"), Unit::Count, &reads, Target::AtMost(1.2 * EVENTS as f64)),
        Figure::paired(&label("time"), Unit::Seconds, &seconds, Target::Nothing),
    ])
}

fn keys() -> impl Iterator<Item = String> {
    (0..EVENTS).map(|number| number.to_string())
}

async fn read_separately(bus: &Bus, mut expected: &[String]) -> Result<()> {
    let mut events = bus.subscribe(&TOPIC).start(Start::Oldest).await?;
    while let [key, rest @ ..] = expected {
        let event = events.next().await.context("the subscription ended")?;
        if matches!(event, Incoming::Message(message) if message.payload == *key) {
            expected = rest;
        }
    }
    Ok(())
}

async fn read_shared(
    shard: &OwnedShard,
    topic: &ShardedTopic<String>,
    mut expected: &[String],
) -> Result<()> {
    let mut events = shard.subscribe(topic, Start::Oldest).await?;
    while let [key, rest @ ..] = expected {
        let event = events.next().await.context("the subscription ended")?;
        if let ShardEvent::Message(message) = event {
            ensure!(message.payload == *key, "expected event {key}, received {}", message.payload);
            expected = rest;
        }
    }
    Ok(())
}

/// Counts the events of [`TOPIC`] that the backend delivers.
#[derive(Default)]
struct Counting {
    reads: AtomicUsize,
}

impl Counting {
    /// Runs the readers concurrently, and returns the number of reads and the time in seconds.
    async fn cost_of(
        &self,
        readers: impl Iterator<Item: Future<Output = Result<()>>>,
    ) -> Result<(f64, f64)> {
        let (before, began) = (self.reads.load(Ordering::Relaxed), Instant::now());
        try_join_all(readers).await?;
        let reads = self.reads.load(Ordering::Relaxed) - before;
        Ok((reads as f64, began.elapsed().as_secs_f64()))
    }
}

#[async_trait]
impl Interceptor for Counting {
    async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
        let event = feed.next().await?;
        if let FeedEvent::Frame { frame, .. } = &event
            && frame.kind == FrameKind::Message
            && frame.topic.name().ends_with(TOPIC.name())
        {
            self.reads.fetch_add(1, Ordering::Relaxed);
        }
        Some(event)
    }
}
