//! Measures how a node scales with the number of locks, topics and shards.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, bail};
use coordinator_node::{Backend, Incoming, LockGuard, Node, ShardConfig, Topic};
use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::figure::{Figure, Target, Unit, median};
use crate::nodes::TIMEOUT;
use crate::run::Effort;

/// The number of concurrent requests.
const CONCURRENCY: usize = 64;

/// How many times the small and large cases are measured.
const TURNS: usize = 7;

pub(crate) async fn measure(
    effort: Effort,
    url: String,
    connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
) -> anyhow::Result<Vec<Figure>> {
    let (few, many) = (100, if effort.is_quick { 1_000 } else { 10_000 });
    let rounds = effort.rounds(500);
    let backend = connect(url).await?;
    let node = Node::builder("growth").backend(backend.clone());
    let node = node.start().await?;
    let mut figures = Vec::new();

    // Alternate the cases because each takes a fraction of a second and machine speed varies by
    // more than the effect being measured.
    let held = hold(&node, 0, few).await?;
    let mut pairs = Vec::new();
    for _ in 0..TURNS {
        let with_few = lock(&node, rounds).await?;
        let more = hold(&node, few, many).await?;
        pairs.push((with_few, lock(&node, rounds).await?));
        release(more).await?;
    }
    release(held).await?;
    figures.push(grown(
        &format!("lock acquire and release with {many} locks held; baseline: {few} held"),
        &pairs,
    ));

    let received = subscribe(&node, 0, few).await?;
    let mut pairs = Vec::new();
    for _ in 0..TURNS {
        // Run enough rounds that cleanup of the previous subscriptions doesn't affect the median.
        let with_few = publish(&node, 10 * rounds).await?;
        let _more = subscribe(&node, few, many).await?;
        pairs.push((with_few, publish(&node, 10 * rounds).await?));
    }
    drop(received);
    figures.push(grown(
        &format!("publish to receive with {many} subscribed topics; baseline: {few} topics"),
        &pairs,
    ));

    node.shutdown().await?;

    let few = 256;
    let many = if effort.is_quick { 2_560 } else { 25_600 };
    let mut pairs = Vec::new();
    for turn in 0..TURNS {
        let with_few = serve(&backend, turn, few).await?;
        pairs.push((with_few, serve(&backend, turn, many).await?));
    }
    figures.push(grown(
        &format!("time to start all {many} shards of a new keyspace; baseline: {few} shards"),
        &pairs,
    ));
    Ok(figures)
}

fn grown(label: &str, pairs: &[(f64, f64)]) -> Figure {
    Figure::paired(label, Unit::Seconds, pairs, Target::Nothing)
}

async fn hold(node: &Node, from: usize, to: usize) -> anyhow::Result<Vec<LockGuard>> {
    let mut held = Vec::with_capacity(to - from);
    for first in (from..to).step_by(CONCURRENCY) {
        let mut acquiring = JoinSet::new();
        for number in first..to.min(first + CONCURRENCY) {
            let lock = node.lock(format!("held-{number}"));
            acquiring.spawn(async move { lock.acquire().await });
        }
        while let Some(granted) = acquiring.join_next().await {
            held.push(granted??);
        }
    }
    Ok(held)
}

async fn release(held: Vec<LockGuard>) -> anyhow::Result<()> {
    let held = stream::iter(held).map(Ok);
    Ok(held.try_for_each_concurrent(CONCURRENCY, LockGuard::release).await?)
}

/// Returns the median time to acquire and release a lock.
async fn lock(node: &Node, rounds: usize) -> anyhow::Result<f64> {
    let mut durations = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let began = Instant::now();
        node.lock("free").acquire().await?.release().await?;
        durations.push(began.elapsed().as_secs_f64());
    }
    Ok(median(durations))
}

async fn subscribe(node: &Node, from: usize, to: usize) -> anyhow::Result<Vec<impl Sized + use<>>> {
    let mut received = Vec::with_capacity(to - from);
    for number in from..to {
        let topic = Topic::<String>::named(format!("heard-{number}"));
        received.push(node.bus().subscribe(&topic).await?);
    }
    Ok(received)
}

/// Returns the median time from publishing a message to receiving it.
async fn publish(node: &Node, rounds: usize) -> anyhow::Result<f64> {
    const NEWS: Topic<String> = Topic::new("news");
    let mut received = node.bus().subscribe(&NEWS).await?;
    let mut durations = Vec::with_capacity(rounds);
    for number in 0..rounds {
        let began = Instant::now();
        node.bus().publish(&NEWS, &number.to_string()).await?;
        let next = timeout(TIMEOUT, received.next()).await?;
        let Some(Incoming::Message(_)) = next else {
            bail!("expected a message, got {next:?}");
        };
        durations.push(began.elapsed().as_secs_f64());
    }
    Ok(median(durations))
}

/// Returns the time to start all shards. Uses a fresh group so that earlier keyspaces don't
/// interfere.
async fn serve(backend: &Backend, turn: usize, shards: u16) -> anyhow::Result<f64> {
    let node = Node::builder(format!("serve-{turn}-{shards}")).backend(backend.clone());
    let node = node.start().await?;
    let (begun, all) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let (server, reported) = (node.clone(), all.clone());
    let config = ShardConfig::new(format!("of-{shards}"), shards);
    let began = Instant::now();
    tokio::spawn(async move {
        let work = move |shard: coordinator_node::OwnedShard| {
            if begun.fetch_add(1, Ordering::Relaxed) + 1 == usize::from(shards) {
                reported.notify_one();
            }
            async move {
                shard.draining().await;
                Ok(())
            }
        };
        server.sharding(config).run(work).await
    });
    let served = timeout(TIMEOUT, all.notified()).await;
    served.context("timed out waiting for all shards to start")?;
    let duration = began.elapsed();
    node.shutdown().await?;
    Ok(duration.as_secs_f64())
}
