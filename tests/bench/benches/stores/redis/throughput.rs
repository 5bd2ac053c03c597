//! Message throughput.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use coordinator_node::{Incoming, Node, Topic};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Bench;
use super::baseline::{Listener, connection, listener};
use crate::figure::{Figure, Target, Unit};
use crate::flow::{self, AHEAD, BYTES, Flow, ROUND, Received};
use crate::messages::{message, number, rate};
use crate::nodes::{TIMEOUT, shut_down};

/// The number of messages in flight, for both the baseline and Coordinator.
const IN_FLIGHT: usize = 64;
const OURS: Flow = Flow { in_flight: IN_FLIGHT, step: 64 };

/// Measures unbatched publishing. Every in-flight message has a different topic, so each needs its
/// own PUBLISH.
pub(super) async fn unpacked(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let (publisher, subscriber) = pair(bench, "bus_unpacked").await?;
    let baseline_client = Baseline::start(bench, IN_FLIGHT).await?;
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(7) {
        let baseline = baseline_client.concurrently().await?;
        let ours = ours_unpacked(&publisher, &subscriber).await?;
        // The first round is a warm-up.
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    shut_down(vec![publisher, subscriber]).await?;
    Ok(vec![Figure::paired(
        "concurrent publish, 64 topics, 100 bytes, 1 subscriber; baseline: PUBLISH, 64 in \
         flight",
        Unit::PerSecond,
        &rounds,
        Target::RatioAtLeast(0.7),
    )])
}

/// Measures batched publishing. Messages queued during one round trip are sent together in the
/// next.
pub(super) async fn packed(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let (publisher, subscriber) = pair(bench, "bus_packed").await?;
    let baseline_client = Baseline::start(bench, 1).await?;
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(7) {
        let baseline = baseline_client.concurrently().await?;
        let subscribers = slice::from_ref(&subscriber);
        let ours = OURS.concurrently(&publisher.bus(), subscribers).await?;
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    shut_down(vec![publisher, subscriber]).await?;
    Ok(vec![Figure::paired(
        "concurrent publish, 1 topic (batched), 100 bytes; baseline: PUBLISH, 64 in flight",
        Unit::PerSecond,
        &rounds,
        Target::RatioAtLeast(1.0),
    )])
}

/// Measures sequential publishing, awaiting each message.
pub(super) async fn awaited(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let (publisher, subscriber) = pair(bench, "bus_awaited").await?;
    let topic: Topic<String> = Topic::named("bench");
    let mut messages = subscriber.bus().subscribe(&topic).await?;
    let reader = tokio::spawn(async move { while messages.next().await.is_some() {} });
    let baseline_client = Baseline::start(bench, 1).await?;
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(7) {
        let baseline = baseline_client.awaited().await?;
        let ours = flow::awaited(&publisher.bus(), &topic).await?;
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    shut_down(vec![publisher, subscriber]).await?;
    reader.await?;
    Ok(vec![Figure::paired(
        "sequential publish, 100 bytes",
        Unit::PerSecond,
        &rounds,
        Target::Nothing,
    )])
}

async fn pair(bench: &Bench, namespace: &str) -> anyhow::Result<(Node, Node)> {
    let config = bench.config(namespace);
    Ok((bench.node(config.clone()).await?, bench.node(config).await?))
}

/// The baseline: plain PUBLISH, with one connection subscribed to all channels.
struct Baseline {
    connection: MultiplexedConnection,
    channels: Vec<String>,
    received: Arc<Received>,
    _listener: Listener,
}

impl Baseline {
    async fn start(bench: &Bench, channels: usize) -> anyhow::Result<Self> {
        let channels = (0..channels).map(|number| format!("raw/{number}"));
        let channels: Vec<_> = channels.collect();
        let received = Arc::new(Received::default());
        let counted = received.clone();
        let on = move |_: &str, payload: &[u8]| {
            if payload.len() == BYTES {
                counted.add(1);
            }
        };
        Ok(Self {
            connection: connection(&bench.url()).await?,
            _listener: listener(&bench.url(), &channels, on).await?,
            channels,
            received,
        })
    }

    /// Returns messages per second, timed until the listener has received them all.
    async fn concurrently(&self) -> anyhow::Result<f64> {
        let before = self.received.count();
        let began = Instant::now();
        let publishing = (0..IN_FLIGHT).map(async |which| {
            let channel = &self.channels[which % self.channels.len()];
            let mut connection = self.connection.clone();
            let mut sent = 0;
            while began.elapsed() < ROUND {
                sent += 1;
                let payload = message(sent, BYTES);
                let () = connection.publish(channel, payload).await?;
            }
            anyhow::Ok(sent)
        });
        let mut publishing: FuturesUnordered<_> = publishing.collect();
        let mut sent = 0;
        while let Some(one) = publishing.next().await {
            sent += one?;
        }
        self.received.reaches(before + sent).await?;
        Ok(rate(sent, began.elapsed()))
    }

    async fn awaited(&self) -> anyhow::Result<f64> {
        let mut connection = self.connection.clone();
        let (began, mut sent) = (Instant::now(), 0);
        while began.elapsed() < ROUND {
            sent += 1;
            let payload = message(sent, BYTES);
            let () = connection.publish(&self.channels[0], payload).await?;
        }
        Ok(rate(sent, began.elapsed()))
    }
}

/// Keeps one message in flight per topic. Returns messages per second, timed until all have arrived
/// in order.
async fn ours_unpacked(publisher: &Node, subscriber: &Node) -> anyhow::Result<f64> {
    let topics = (0..IN_FLIGHT).map(|number| Topic::<String>::named(format!("bench/{number}")));
    let topics: Vec<_> = topics.collect();
    let (mut receiving, mut ends) = (JoinSet::new(), Vec::new());
    for topic in &topics {
        let messages = subscriber.bus().subscribe(topic);
        let mut messages = messages.capacity(2 * AHEAD).await?;
        let (end, mut ended) = tokio::sync::watch::channel(None::<u64>);
        ends.push(end);
        receiving.spawn(async move {
            let mut received = 0;
            while *ended.borrow_and_update() != Some(received) {
                let next = tokio::select! {
                    biased;
                    next = messages.next() => next,
                    _ = ended.changed() => continue,
                };
                received += 1;
                match next {
                    Some(Incoming::Message(one)) if number(&one.payload) == Some(received) => (),
                    other => anyhow::bail!("expected message {received}, got {other:?}"),
                }
            }
            anyhow::Ok(received)
        });
    }
    let (bus, began) = (publisher.bus(), Instant::now());
    let publishing = topics.iter().zip(&ends).map(async |(topic, end)| {
        let mut sent = 0;
        while began.elapsed() < ROUND {
            sent += 1;
            bus.publish(topic, &message(sent, BYTES)).await?;
        }
        end.send_replace(Some(sent));
        anyhow::Ok(())
    });
    let mut publishing: FuturesUnordered<_> = publishing.collect();
    while let Some(one) = publishing.next().await {
        one?;
    }
    let mut all = 0;
    while let Some(received) = timeout(TIMEOUT, receiving.join_next()).await? {
        all += received??;
    }
    Ok(rate(all, began.elapsed()))
}
