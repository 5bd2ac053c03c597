//! The server-side cost of an idle election.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use coordinator_node::{Backend, ElectionConfig, Node, Quorum};
use coordinator_redis::RedisBackend;
use futures_util::StreamExt;
use redis::aio::MultiplexedConnection;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Bench;
use super::baseline::{connection, pubsub};
use crate::figure::{Figure, Target, Unit};
use crate::nodes::{TIMEOUT, shut_down};

const VOTERS: [&str; 5] = ["a", "b", "c", "d", "e"];
const TTL: Duration = Duration::from_secs(2);
/// The duration of the measurement.
const WATCHED: Duration = Duration::from_secs(30);
const QUICK: Duration = Duration::from_secs(4);
/// The time allowed for startup.
pub(super) const SETTLE: Duration = Duration::from_secs(3);

impl Bench {
    pub(super) fn watched(&self) -> Duration {
        if self.effort.is_quick { QUICK } else { WATCHED }
    }
}

/// Measures an idle election with five voters.
pub(super) async fn by_vote(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let mut nodes = Vec::new();
    let mut campaigns = JoinSet::new();
    for name in VOTERS {
        // Without a store, all traffic comes from the election and membership.
        let backend = RedisBackend::connect(bench.config("idle_vote")).await?;
        let mut bus = Backend::default();
        bus.bus = Backend::from(backend).bus;
        let node = Node::builder("g").member(name).backend(bus).start().await?;
        let mut config = ElectionConfig::new("e");
        config.ttl = Some(TTL);
        config.by_vote = Some(Quorum::fixed(VOTERS));
        let election = node.election(config);
        campaigns.spawn(async move { election.campaign().await });
        nodes.push(node);
    }
    let leads = timeout(TIMEOUT, campaigns.join_next()).await?;
    let leads = leads.context("no campaign is running")???;
    sleep(SETTLE).await;
    let reported = count_traffic(bench, "idle_vote:g/").await?;
    campaigns.abort_all();
    drop(leads);
    shut_down(nodes).await?;
    // The leader's heartbeats go to all members. A message to a single member is a reply.
    let heartbeats = reported.get("{idle_vote:g/votes/e}:bus:");
    let heartbeats = heartbeats.context("no heartbeats were received")?.messages;
    let (beats, votes): (Vec<_>, Vec<_>) =
        reported.iter().partition(|(channel, _)| channel.contains("/members/"));
    let deliveries = |reported: &[(&String, &ChannelTraffic)]| -> u64 {
        let delivered =
            reported.iter().map(|(_, reported)| reported.messages * reported.subscribers);
        delivered.sum()
    };
    let all = heartbeats * VOTERS.len() as u64;
    let seconds = bench.watched().as_secs_f64();
    Ok(vec![
        Figure::alone(
            "idle election, 5 voters: deliveries per member per heartbeat",
            Unit::Count,
            deliveries(&votes) as f64 / all as f64,
            Target::AtMost(2.0),
        ),
        Figure::alone(
            "idle election, 5 voters: extra deliveries for bus-based membership",
            Unit::Count,
            deliveries(&beats) as f64 / all as f64,
            Target::Nothing,
        ),
        Figure::alone(
            "idle election, 5 voters: heartbeats per 2 s window",
            Unit::Count,
            heartbeats as f64 / seconds * TTL.as_secs_f64(),
            Target::Nothing,
        ),
    ])
}

/// The traffic on one channel.
#[derive(Default)]
struct ChannelTraffic {
    messages: u64,
    /// The number of subscribers.
    subscribers: u64,
}

/// Samples the traffic on all channels whose names contain `part`.
async fn count_traffic(
    bench: &Bench,
    part: &str,
) -> anyhow::Result<BTreeMap<String, ChannelTraffic>> {
    let mut subscriber = pubsub(&bench.url()).await?;
    subscriber.psubscribe(format!("*{part}*")).await?;
    let reported = Arc::<Mutex<BTreeMap<String, ChannelTraffic>>>::default();
    let counted = reported.clone();
    let listening = tokio::spawn(async move {
        let mut messages = subscriber.into_on_message();
        while let Some(message) = messages.next().await {
            let channel = message.get_channel_name().to_owned();
            let mut reported = counted.lock().unwrap_or_else(PoisonError::into_inner);
            reported.entry(channel).or_default().messages += 1;
        }
    });
    sleep(bench.watched()).await;
    listening.abort();
    let reported = std::mem::take(&mut *reported.lock().unwrap_or_else(PoisonError::into_inner));
    let mut inspector = connection(&bench.url()).await?;
    let mut all = BTreeMap::new();
    for (channel, one) in reported {
        let mut command = redis::cmd("PUBSUB");
        command.arg("NUMSUB").arg(&channel);
        let (_, subscribers): (String, u64) = command.query_async(&mut inspector).await?;
        eprintln!("  {channel}: {} × {subscribers}", one.messages);
        all.insert(channel, ChannelTraffic { subscribers, ..one });
    }
    Ok(all)
}

/// Measures a lease-based leader, first alone and then with one waiting candidate.
pub(super) async fn by_lease(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let leader = locks_only(bench, "idle_lease").await?;
    let election = leader.election(lease());
    let leads = timeout(TIMEOUT, election.campaign()).await??;
    let mut inspector = connection(&bench.url()).await?;
    sleep(SETTLE).await;
    let alone = count_calls(bench, &mut inspector).await?;
    let candidate = locks_only(bench, "idle_lease").await?;
    let election = candidate.election(lease());
    let waiting = tokio::spawn(async move { election.campaign().await.map(drop) });
    sleep(SETTLE).await;
    let both = count_calls(bench, &mut inspector).await?;
    waiting.abort();
    drop(leads);
    shut_down(vec![leader, candidate]).await?;
    Ok(vec![
        Figure::alone("idle leader: calls per TTL", Unit::Count, alone, Target::AtMost(3.0)),
        Figure::alone(
            "idle candidate: fallback polls per TTL (2 s)",
            Unit::Count,
            both - alone,
            Target::Nothing,
        ),
    ])
}

/// Measures three nodes that all campaign in the same elections, with the default TTL.
pub(super) async fn many_elections(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    const ELECTIONS: usize = 2_000;
    let (mut nodes, mut campaigns) = (Vec::new(), JoinSet::new());
    for _ in 0..3 {
        nodes.push(locks_only(bench, "idle_many").await?);
    }
    for number in 0..ELECTIONS {
        for node in &nodes {
            let election = node.election(ElectionConfig::new(format!("e{number}")));
            campaigns.spawn(async move { election.campaign().await });
        }
    }
    let mut leaderships = Vec::new();
    while leaderships.len() < ELECTIONS {
        let leads = timeout(TIMEOUT, campaigns.join_next()).await?;
        leaderships.push(leads.context("no campaign is running")???);
    }
    sleep(SETTLE).await;
    let mut inspector = connection(&bench.url()).await?;
    let per_second = count_calls(bench, &mut inspector).await? / TTL.as_secs_f64();
    anyhow::ensure!(campaigns.try_join_next().is_none(), "a leader was replaced");
    campaigns.shutdown().await;
    drop(leaderships);
    shut_down(nodes).await?;
    Ok(vec![Figure::alone(
        "2,000 idle elections on 3 nodes: scripts per second",
        Unit::Count,
        per_second,
        Target::AtMost(100.0),
    )])
}

fn lease() -> ElectionConfig {
    let mut config = ElectionConfig::new("e");
    config.ttl = Some(TTL);
    config
}

/// Returns the number of script calls per TTL.
async fn count_calls(bench: &Bench, inspector: &mut MultiplexedConnection) -> anyhow::Result<f64> {
    let before = calls(inspector).await?;
    sleep(bench.watched()).await;
    let made = calls(inspector).await? - before;
    Ok(made as f64 / bench.watched().as_secs_f64() * TTL.as_secs_f64())
}

/// Returns how many scripts the server has run.
pub(super) async fn calls(inspector: &mut MultiplexedConnection) -> anyhow::Result<u64> {
    let mut command = redis::cmd("INFO");
    let output: String = command.arg("commandstats").query_async(inspector).await?;
    let line = output.lines().find_map(|line| line.strip_prefix("cmdstat_evalsha:calls="));
    let count = line.and_then(|line| line.split(',').next());
    Ok(count.context("no statistics for EVALSHA")?.parse()?)
}

/// Starts a node with only a lock backend.
async fn locks_only(bench: &Bench, namespace: &str) -> anyhow::Result<Node> {
    let backend = Backend::from(RedisBackend::connect(bench.config(namespace)).await?);
    let mut locks = Backend::default();
    locks.locks = backend.locks;
    Ok(Node::builder("g").backend(locks).start().await?)
}
