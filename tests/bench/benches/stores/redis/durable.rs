//! Throughput of durable messages, which are stored in a Redis stream.

use std::slice;
use std::sync::Arc;
use std::time::Instant;

use coordinator_node::Topic;
use coordinator_redis::RedisConfig;
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, Pipeline};
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;

use super::Bench;
use super::baseline::{Listener, connection, listener};
use crate::figure::{Figure, Target, Unit};
use crate::flow::{self, AHEAD, BYTES, Flow, ROUND};
use crate::messages::{message, rate};
use crate::nodes::{TIMEOUT, shut_down};

const IN_FLIGHT: usize = 64;
const OURS: Flow = Flow { in_flight: IN_FLIGHT, step: 64 };
const WRITERS: usize = 16;
const STREAM: &str = "raw/log";
const CHANNEL: &str = "raw/channel";
/// The maximum stream length, matching the backend's default.
const KEPT: usize = 100_000;
/// The maximum number of entries to fetch per read.
const PAGE: usize = 1_000;

fn durable(bench: &Bench, namespace: &str) -> RedisConfig {
    bench.config(namespace).durable(true)
}

/// Measures one publisher with one subscriber.
pub(super) async fn packed(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let publisher = bench.node(durable(bench, "durable_packed")).await?;
    let subscriber = bench.node(durable(bench, "durable_packed")).await?;
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(7) {
        let baseline = baseline_packed(&bench.url()).await?;
        let subscribers = slice::from_ref(&subscriber);
        let ours = OURS.concurrently(&publisher.bus(), subscribers).await?;
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    shut_down(vec![publisher, subscriber]).await?;
    Ok(vec![Figure::paired(
        "durable publish, 64 in flight, 1 subscriber; baseline: XADD + PUBLISH",
        Unit::PerSecond,
        &rounds,
        Target::RatioAtLeast(0.5),
    )])
}

/// Builds a pipeline that appends an entry and notifies the reader.
fn entry(number: u64) -> Pipeline {
    let mut both = redis::pipe();
    let add = both.cmd("XADD").arg(STREAM).arg("MAXLEN").arg("~").arg(KEPT);
    add.arg("*").arg("p").arg(message(number, BYTES)).ignore();
    both.cmd("PUBLISH").arg(CHANNEL).arg("").ignore();
    both
}

/// A client that reads the stream after each notification.
struct Reader {
    _listener: Listener,
    end: watch::Sender<Option<u64>>,
    reading: JoinHandle<anyhow::Result<()>>,
}

impl Reader {
    /// Clears the stream and starts reading.
    async fn start(url: &str) -> anyhow::Result<Self> {
        let wake = Arc::new(Notify::new());
        let notified = wake.clone();
        let on = move |_: &str, _: &[u8]| notified.notify_one();
        let listener = listener(url, &[CHANNEL.to_owned()], on).await?;
        let mut connection = connection(url).await?;
        let () = connection.del(STREAM).await?;
        let (end, ended) = watch::channel(None::<u64>);
        let reading = tokio::spawn(baseline_read(connection, wake, ended));
        Ok(Self { _listener: listener, end, reading })
    }

    /// Waits until `count` entries have been read.
    async fn has(self, count: u64) -> anyhow::Result<()> {
        self.end.send_replace(Some(count));
        timeout(TIMEOUT, self.reading).await??
    }
}

/// Returns entries per second, timed until the reader has read them all.
async fn baseline_packed(url: &str) -> anyhow::Result<f64> {
    let (reader, writer) = (Reader::start(url).await?, connection(url).await?);
    let began = Instant::now();
    let writing = (0..IN_FLIGHT).map(async |_| {
        let mut writer = writer.clone();
        let mut sent = 0;
        while began.elapsed() < ROUND {
            sent += 1;
            let () = entry(sent).query_async(&mut writer).await?;
        }
        anyhow::Ok(sent)
    });
    let mut writing: FuturesUnordered<_> = writing.collect();
    let mut sent = 0;
    while let Some(one) = writing.next().await {
        sent += one?;
    }
    reader.has(sent).await?;
    Ok(rate(sent, began.elapsed()))
}

async fn baseline_read(
    mut reader: MultiplexedConnection,
    wake: Arc<Notify>,
    mut last: watch::Receiver<Option<u64>>,
) -> anyhow::Result<()> {
    let (mut cursor, mut received) = ("-".to_owned(), 0_u64);
    while *last.borrow_and_update() != Some(received) {
        let mut range = redis::cmd("XRANGE");
        range.arg(STREAM).arg(&cursor).arg("+").arg("COUNT").arg(PAGE);
        let page: Vec<(String, [String; 2])> = range.query_async(&mut reader).await?;
        if page.is_empty() {
            tokio::select! {
                () = wake.notified() => {}
                _ = last.changed() => {}
            }
        }
        for (id, [_, payload]) in page {
            anyhow::ensure!(payload.len() == BYTES, "truncated entry");
            cursor = format!("({id}");
            received += 1;
        }
    }
    Ok(())
}

/// Measures 16 independent writers that each write one message at a time.
pub(super) async fn writers(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let subscriber = bench.node(durable(bench, "durable_writers")).await?;
    let (mut nodes, mut connections) = (Vec::new(), Vec::new());
    for _ in 0..WRITERS {
        nodes.push(bench.node(durable(bench, "durable_writers")).await?);
        connections.push(connection(&bench.url()).await?);
    }
    let topic: Topic<String> = Topic::named("bench");
    let messages = subscriber.bus().subscribe(&topic);
    let mut messages = messages.capacity(64 * AHEAD).await?;
    let reader = tokio::spawn(async move { while messages.next().await.is_some() {} });
    let mut rounds = Vec::new();
    for round in 0..=bench.rounds(7) {
        let baseline = baseline_writers(&bench.url(), &connections).await?;
        let ours = flow::writers(&nodes, &topic).await?;
        if round > 0 {
            rounds.push((baseline, ours));
        }
    }
    nodes.push(subscriber);
    shut_down(nodes).await?;
    reader.await?;
    Ok(vec![Figure::paired(
        "durable publish, 16 sequential writers; baseline: XADD + PUBLISH",
        Unit::PerSecond,
        &rounds,
        Target::Nothing,
    )])
}

async fn baseline_writers(url: &str, connections: &[MultiplexedConnection]) -> anyhow::Result<f64> {
    let reader = Reader::start(url).await?;
    let mut writing = JoinSet::new();
    let began = Instant::now();
    for connection in connections {
        let mut connection = connection.clone();
        writing.spawn(async move {
            let mut sent = 0;
            while began.elapsed() < ROUND {
                sent += 1;
                let () = entry(sent).query_async(&mut connection).await?;
            }
            anyhow::Ok(sent)
        });
    }
    let mut sent = 0;
    while let Some(one) = writing.join_next().await {
        sent += one??;
    }
    // Stop timing before the reader catches up, to match how Coordinator is measured. The result is
    // write throughput with a concurrent reader.
    let written = rate(sent, began.elapsed());
    reader.has(sent).await?;
    Ok(written)
}
