//! Kubernetes: the load from idle members, and failover compared with `kube-leader-election`.
//!
//! The API server runs on loopback, and its single etcd member keeps its data in memory if possible.

use std::env::current_exe;
use std::time::Instant;

use anyhow::{Result, ensure};
use coordinator_node::Node;
use coordinator_servers::{Kubernetes, KubernetesPrograms};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::peers::clients::ELECTION;
use crate::peers::contender::Tool;
use crate::peers::failover::{Pair, kill_holders};
use crate::peers::protocol::TTL;
use crate::programs;
use crate::run::{Effort, Group};

const BASELINE: &str = "kube-leader-election";

pub(crate) const GROUPS: &[Group<Bench>] = &[
    ("idle", |bench| Box::pin(idle(bench))),
    ("handoff", |bench| Box::pin(handoff(bench))),
    ("takeover", |bench| Box::pin(takeover(bench))),
];

const MEMBERS: usize = 50;

pub(crate) struct Bench {
    server: Kubernetes,
    effort: Effort,
}

impl Bench {
    pub(crate) async fn start(effort: Effort) -> Result<Self> {
        let server = spawn_blocking(|| Kubernetes::start(&KubernetesPrograms::find()?)).await??;
        Ok(Self { server, effort })
    }

    fn url(&self, prefix: &str) -> String {
        format!("{}&prefix={prefix}&trust_empty_store=true", self.server.url())
    }

    /// Returns the baseline and Coordinator.
    fn tools(&self, prefix: &str) -> Result<[Tool; 2]> {
        let kubeconfig = self.server.admin_kubeconfig().display().to_string();
        Ok([
            Tool::library(BASELINE, programs::peers()?, BASELINE, &kubeconfig),
            Tool::library("Coordinator", current_exe()?, ELECTION, &self.url(prefix)),
        ])
    }
}

/// Each member has its own backend and watch, and campaigns in the same election. The counts come
/// from the API server's metrics, and include its own Lease's renewal every 10 s.
async fn idle(bench: &Bench) -> Result<Vec<Figure>> {
    let (mut nodes, mut campaigns) = (Vec::new(), Vec::new());
    for _ in 0..MEMBERS {
        let node = Node::builder("g").url(bench.url("idle")).ttl(TTL).start().await?;
        let election = node.election("x");
        // The winner's result holds the lease until its handle is dropped.
        campaigns.push(tokio::spawn(async move { election.campaign().await }));
        nodes.push(node);
    }
    sleep(TTL / 2).await;
    let counts = || {
        anyhow::Ok((
            bench.server.lease_requests("")?,
            Instant::now(),
            bench.server.lease_requests(r#"code="409""#)?,
        ))
    };
    let before = counts()?;
    // A full run includes one restart of every watch.
    sleep(TTL * u32::try_from(bench.effort.rounds(6))?).await;
    let after = counts()?;
    let leaders = campaigns.iter().filter(|it| it.is_finished()).count();
    ensure!(leaders == 1, "{leaders} campaigns ended");
    for campaign in campaigns {
        campaign.abort();
    }
    shut_down(nodes).await?;
    let rate = (after.0 - before.0) as f64 / (after.1 - before.1).as_secs_f64();
    let label = |what| format!("{what}, {MEMBERS} idle members in one election, TTL {TTL:?}");
    Ok(vec![
        Figure::alone(label("API requests"), Unit::PerSecond, rate, Target::AtMost(20.0)),
        Figure::alone(
            label("conflicts"),
            Unit::Count,
            (after.2 - before.2) as f64,
            Target::AtMost(0.0),
        ),
    ])
}

async fn handoff(bench: &Bench) -> Result<Vec<Figure>> {
    let [baseline, ours] = bench.tools("handoff")?;
    let mut baseline = Pair::start(&baseline, "handoff").await?;
    let mut ours = Pair::start(&ours, "handoff").await?;
    let mut rounds = Vec::new();
    for _ in 0..bench.effort.rounds(21) {
        rounds.push((baseline.hand_off().await?, ours.hand_off().await?));
    }
    baseline.end().await?;
    ours.end().await?;
    Ok(compare("clean handoff", &rounds, 0.1))
}

async fn takeover(bench: &Bench) -> Result<Vec<Figure>> {
    let (tools, mut pairs) = (bench.tools("takeover")?, Vec::new());
    for round in 0..bench.effort.rounds(7) {
        for tool in &tools {
            pairs.push(Pair::start(tool, &format!("takeover{round}")).await?);
        }
    }
    let times = kill_holders(&mut pairs).await?;
    for pair in pairs {
        pair.end().await?;
    }
    let rounds: Vec<_> = times.chunks(2).map(|it| (it[0], it[1])).collect();
    Ok(compare(&format!("takeover after kill -9, TTL {TTL:?}"), &rounds, TTL.as_secs_f64() * 1.1))
}

fn compare(label: &str, rounds: &[(f64, f64)], limit: f64) -> Vec<Figure> {
    let worst = rounds.iter().fold((0.0, 0.0), |worst, it| (it.0.max(worst.0), it.1.max(worst.1)));
    let figure = |statistic, rounds| {
        let label = format!("{label}, {statistic}; baseline: {BASELINE}, polling");
        Figure::paired(&label, Unit::Seconds, rounds, Target::AtMost(limit))
    };
    vec![figure("median", rounds), figure("worst", std::slice::from_ref(&worst))]
}
