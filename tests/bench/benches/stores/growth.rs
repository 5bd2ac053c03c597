//! How a node's costs grow with the number of its locks, topics and shards.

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
use crate::nodes::PATIENCE;
use crate::run::Effort;

/// The number of concurrent requests.
const AT_ONCE: usize = 64;

/// How often the small and the large case are measured.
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

    // The cases alternate: one series takes a fraction of a second, and the machine's speed varies by more than the
    // measured growth.
    let held = hold(&node, 0, few).await?;
    let mut pairs = Vec::new();
    for _ in 0..TURNS {
        let beside_few = lock(&node, rounds).await?;
        let more = hold(&node, few, many).await?;
        pairs.push((beside_few, lock(&node, rounds).await?));
        release(more).await?;
    }
    release(held).await?;
    figures.push(grown(
        &format!("a lock taken and given back: beside {few} that are held (raw), beside {many}"),
        &pairs,
    ));

    let received = subscribe(&node, 0, few).await?;
    let mut pairs = Vec::new();
    for _ in 0..TURNS {
        // Enough rounds that the median lies after the end of the previous turn's subscriptions.
        let beside_few = publish(&node, 10 * rounds).await?;
        let _more = subscribe(&node, few, many).await?;
        pairs.push((beside_few, publish(&node, 10 * rounds).await?));
    }
    drop(received);
    figures.push(grown(
        &format!("published and heard: beside {few} topics that are heard (raw), beside {many}"),
        &pairs,
    ));

    node.shutdown().await?;

    let few = 256;
    let many = if effort.is_quick { 2_560 } else { 25_600 };
    let mut pairs = Vec::new();
    for turn in 0..TURNS {
        let of_few = serve(&backend, turn, few).await?;
        pairs.push((of_few, serve(&backend, turn, many).await?));
    }
    figures.push(grown(
        &format!("until a member works on all shards of a new keyspace: of {few} (raw), of {many}"),
        &pairs,
    ));
    Ok(figures)
}

fn grown(what: &str, pairs: &[(f64, f64)]) -> Figure {
    Figure::paired(what, Unit::Seconds, pairs, Target::Nothing)
}

async fn hold(node: &Node, from: usize, to: usize) -> anyhow::Result<Vec<LockGuard>> {
    let mut held = Vec::with_capacity(to - from);
    for first in (from..to).step_by(AT_ONCE) {
        let mut asked = JoinSet::new();
        for number in first..to.min(first + AT_ONCE) {
            let lock = node.lock(format!("held-{number}"));
            asked.spawn(async move { lock.acquire().await });
        }
        while let Some(granted) = asked.join_next().await {
            held.push(granted??);
        }
    }
    Ok(held)
}

async fn release(held: Vec<LockGuard>) -> anyhow::Result<()> {
    let held = stream::iter(held).map(Ok);
    Ok(held
        .try_for_each_concurrent(AT_ONCE, LockGuard::release)
        .await?)
}

/// The median.
async fn lock(node: &Node, rounds: usize) -> anyhow::Result<f64> {
    let mut spans = Vec::with_capacity(rounds);
    for _ in 0..rounds {
        let began = Instant::now();
        node.lock("free").acquire().await?.release().await?;
        spans.push(began.elapsed().as_secs_f64());
    }
    Ok(median(spans))
}

async fn subscribe(node: &Node, from: usize, to: usize) -> anyhow::Result<Vec<impl Sized + use<>>> {
    let mut received = Vec::with_capacity(to - from);
    for number in from..to {
        let topic = Topic::<String>::named(format!("heard-{number}"));
        received.push(node.bus().subscribe(&topic).await?);
    }
    Ok(received)
}

/// The median.
async fn publish(node: &Node, rounds: usize) -> anyhow::Result<f64> {
    const NEWS: Topic<String> = Topic::new("news");
    let mut received = node.bus().subscribe(&NEWS).await?;
    let mut spans = Vec::with_capacity(rounds);
    for number in 0..rounds {
        let began = Instant::now();
        node.bus().publish(&NEWS, &number.to_string()).await?;
        let next = timeout(PATIENCE, received.next()).await?;
        let Some(Incoming::Message(_)) = next else {
            bail!("a message came, and not {next:?}");
        };
        spans.push(began.elapsed().as_secs_f64());
    }
    Ok(median(spans))
}

/// In a group of its own, so that no earlier keyspace is in the way.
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
        server.run_shards(config, work).await
    });
    let served = timeout(PATIENCE, all.notified()).await;
    served.context("not all shards are served")?;
    let span = began.elapsed();
    node.shutdown().await?;
    Ok(span.as_secs_f64())
}
