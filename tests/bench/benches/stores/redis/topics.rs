//! The cost of subscribing to many durable topics that have no traffic.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use coordinator_node::{Incoming, Subscription, Topic};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::{sleep, timeout};

use super::Bench;
use super::baseline::connection;
use super::idle::{SETTLE, calls};
use crate::figure::{Figure, Target, Unit, median_secs};
use crate::messages::rate;
use crate::nodes::{TIMEOUT, shut_down};

/// The number of concurrent `subscribe` calls.
const IN_FLIGHT: usize = 64;
/// The number of messages whose delay is measured.
const MESSAGES: usize = 100;

pub(super) async fn idle(bench: &Bench) -> Result<Vec<Figure>> {
    let mut figures = measure(bench, "100", 100).await?;
    figures.extend(measure(bench, "10,000", 10_000).await?);
    Ok(figures)
}

async fn measure(bench: &Bench, label: &str, count: usize) -> Result<Vec<Figure>> {
    let config = bench.config(&format!("topics_{count}")).durable(true);
    let subscriber = bench.node(config.clone()).await?;
    let topics: Vec<Topic<String>> = (0..count).map(|n| Topic::named(format!("t{n}"))).collect();
    let began = Instant::now();
    let subscribing = stream::iter(&topics).map(|it| subscriber.bus().subscribe(it).into_future());
    let mut subscriptions: Vec<Subscription<String>> =
        subscribing.buffered(IN_FLIGHT).try_collect().await?;
    let subscribed = began.elapsed();

    sleep(SETTLE).await;
    let mut inspector = connection(&bench.url()).await?;
    let (calls_before, cpu_before) = (calls(&mut inspector).await?, cpu_seconds(bench).await?);
    let began = Instant::now();
    sleep(bench.watched()).await;
    let requests = rate(calls(&mut inspector).await? - calls_before, began.elapsed());
    let cpu = (cpu_seconds(bench).await? - cpu_before) / began.elapsed().as_secs_f64() * 100.0;

    let publisher = bench.node(config).await?;
    let mut delays = Vec::new();
    for _ in 0..MESSAGES {
        let sent = Instant::now();
        publisher.bus().publish(&topics[count / 2], &String::new()).await?;
        let incoming = timeout(TIMEOUT, subscriptions[count / 2].next()).await?;
        delays.push(sent.elapsed());
        ensure!(matches!(incoming, Some(Incoming::Message(_))), "received {incoming:?}");
    }
    drop(subscriptions);
    shut_down(vec![publisher, subscriber]).await?;

    let figure = |what, unit, value, target| {
        Figure::alone(format!("{label} idle durable topics: {what}"), unit, value, target)
    };
    Ok(vec![
        // The bus polls 20 times a second, and the node's heartbeats account for the rest.
        figure("scripts per second", Unit::Count, requests, Target::AtMost(22.0)),
        figure("server CPU", Unit::Percent, cpu, Target::AtMost(2.0)),
        figure("time to subscribe", Unit::Seconds, subscribed.as_secs_f64(), Target::Nothing),
        figure("message delay, p50", Unit::Seconds, median_secs(&delays), Target::Nothing),
    ])
}

/// Returns the server's total CPU time.
async fn cpu_seconds(bench: &Bench) -> Result<f64> {
    let mut total = 0.0;
    for field in ["used_cpu_sys", "used_cpu_user"] {
        let seconds = bench.server.info("cpu", field).await?;
        total += seconds.parse::<f64>().context("malformed CPU time")?;
    }
    Ok(total)
}
