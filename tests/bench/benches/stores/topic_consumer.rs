//! Compares a topic consumer's rate on a backlog with a replay that saves nothing.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use coordinator_node::{Node, OwnedShard, ShardConfig, Start, Topic};
use futures_util::future::try_join_all;

use crate::figure::{Figure, Target, Unit};
use crate::run::Effort;

const BACKLOG: u32 = 20_000;
/// How much of the backlog to read when every message is saved.
const SAMPLE: u32 = 500;
const TOPIC: Topic<String> = Topic::new("backlog");

/// `url` must select a durable bus.
pub(crate) async fn measure(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let node = Node::builder("bench").url(url).start().await?;
    let (bus, payload) = (node.bus(), "order".to_owned());
    for _ in 0..BACKLOG / SAMPLE {
        try_join_all((0..SAMPLE).map(|_| bus.publish(&TOPIC, &payload))).await?;
    }
    let (mut each, mut deferred) = (Vec::new(), Vec::new());
    for round in 0..effort.rounds(5) {
        for (rates, interval, count) in
            [(&mut each, Duration::ZERO, SAMPLE), (&mut deferred, Duration::from_secs(1), BACKLOG)]
        {
            let mut keyspace =
                node.shards(ShardConfig::new(format!("k{round}-{count}"), 1)).await?;
            let shard = keyspace.next().await.context("the node shut down")?;
            rates.push((replay(&node, &shard).await?, consume(&shard, interval, count).await?));
        }
    }
    node.shutdown().await?;
    let figure = |saves, rates, target| {
        let label = format!("consume a backlog, saving {saves}; baseline: a replay");
        Figure::paired(&label, Unit::PerSecond, rates, target)
    };
    Ok(vec![
        figure("every message", &each, Target::Nothing),
        figure("once a second", &deferred, Target::RatioAtLeast(0.5)),
    ])
}

async fn replay(node: &Node, shard: &OwnedShard) -> Result<f64> {
    let started = Instant::now();
    let mut messages = node.bus().subscribe(&TOPIC).start(Start::Oldest).await?;
    for _ in 0..BACKLOG {
        shard.until_drain(messages.next()).await.flatten().context("the replay ended")?;
    }
    Ok(f64::from(BACKLOG) / started.elapsed().as_secs_f64())
}

async fn consume(shard: &OwnedShard, interval: Duration, count: u32) -> Result<f64> {
    // A keyspace's first consumer waits for a second, so that publishers notice it.
    let mut messages = shard.consume(&TOPIC).await?.save_every(interval);
    let started = Instant::now();
    for _ in 0..count {
        messages.next().await?.context("the consumer ended")?;
    }
    messages.save().await?;
    Ok(f64::from(count) / started.elapsed().as_secs_f64())
}
