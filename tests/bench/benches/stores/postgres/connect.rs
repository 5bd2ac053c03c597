//! How long a short-lived node takes to start and shut down, compared with one on Redis.

use std::time::Instant;

use anyhow::{Context as _, Result};
use coordinator_node::Node;

use super::Bench;
use crate::figure::{Figure, Target, Unit};
use crate::peers::{start_redis, without_quarantine};

const NODES_PER_ROUND: usize = 10;

pub(super) async fn measure(bench: &Bench) -> Result<Vec<Figure>> {
    let redis = start_redis().await?.context("Redis is required")?;
    let (baseline_url, url) = (without_quarantine(&redis), bench.namespace("connect"));
    // The first node creates the schema.
    lifetime(&url).await?;
    let (mut totals, mut shutdowns) = (Vec::new(), Vec::new());
    for _ in 0..bench.rounds(7) * NODES_PER_ROUND {
        let (baseline, ours) = (lifetime(&baseline_url).await?, lifetime(&url).await?);
        totals.push((baseline.total, ours.total));
        shutdowns.push((baseline.shutdown, ours.shutdown));
    }
    let figure = |what: &str, rounds: &[(f64, f64)]| {
        let label = format!("{what}: p50; baseline: Redis");
        Figure::paired(&label, Unit::Seconds, rounds, Target::Nothing)
    };
    Ok(vec![figure("start and shut down a node", &totals), figure("shut it down", &shutdowns)])
}

/// Times in seconds.
struct Lifetime {
    total: f64,
    shutdown: f64,
}

async fn lifetime(url: &str) -> Result<Lifetime> {
    let began = Instant::now();
    let node = Node::builder("bench").url(url).start().await?;
    let started = Instant::now();
    node.shutdown().await?;
    Ok(Lifetime { total: began.elapsed().as_secs_f64(), shutdown: started.elapsed().as_secs_f64() })
}
