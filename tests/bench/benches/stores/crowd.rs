//! Measures how much traffic a join generates for other members, and how long a large group takes
//! to converge.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use coordinator_harness::{Direction, Proxy};
use coordinator_node::core::DEFAULT_TTL;
use coordinator_node::core::MAX_MEMBERS;
use coordinator_node::{Backend, Members, Node};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::run::Effort;

/// All members except the measured one share this many connections to the store.
const HOSTS: usize = 100;
/// The number of members that start or stop concurrently.
const CONCURRENCY: usize = 16;
/// The number of joins to measure. Idle traffic is measured separately and subtracted.
const JOINS: usize = 10;
const EVERY: Duration = Duration::from_secs(1);
const SETTLED_WITHIN: Duration = Duration::from_secs(120);

/// A group that the benchmark gradually adds members to.
struct Crowd {
    group: &'static str,
    hosts: Vec<Backend>,
    ttl: Duration,
    nodes: Vec<Node>,
    /// The member being measured. It has a dedicated connection so that its traffic can be counted.
    watched: Node,
    members: Members,
    proxy: Proxy,
}

/// Measures join traffic and settling time. `connect` creates a backend for a store URL.
pub(crate) async fn measure(
    effort: Effort,
    url: String,
    connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
) -> anyhow::Result<Vec<Figure>> {
    let max = if effort.is_quick { 100 } else { 1_000 };
    let mut crowd = Crowd::gather("crowd", &url, connect, DEFAULT_TTL).await?;
    crowd.grow(10).await?;
    let among_few = crowd.cost_of_join().await?;
    let began = Instant::now();
    crowd.grow(max).await?;
    let settled = began.elapsed();
    let among_many = crowd.cost_of_join().await?;
    let lost = crowd.lost_in_three_ttls().await;
    crowd.end().await?;
    Ok(vec![
        Figure::paired(
            &format!("bytes per member per join, {max} members; baseline: 10 members"),
            Unit::Count,
            &[(among_few, among_many)],
            Target::RatioAtMost(20.0),
        ),
        until_seen(max, settled),
        losses(max, lost),
    ])
}

/// Measures a group of the maximum size. Run this last, because it doesn't wait for the members to
/// leave, which would take as long as joining.
pub(crate) async fn fill(
    effort: Effort,
    url: String,
    connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
) -> anyhow::Result<Vec<Figure>> {
    let max = if effort.is_quick { 200 } else { MAX_MEMBERS };
    // The group of `measure` still has a thousand tombstones, which every member here would copy
    // with each update.
    let mut crowd = Crowd::gather("full", &url, connect, DEFAULT_TTL * 3).await?;
    let began = Instant::now();
    crowd.grow(max - 1).await?;
    let settled = began.elapsed();
    let lost = crowd.lost_in_three_ttls().await;
    Ok(vec![until_seen(max, settled), losses(max, lost)])
}

fn until_seen(max: usize, settled: Duration) -> Figure {
    Figure::alone(
        format!("time until {max} new members are all visible"),
        Unit::Seconds,
        settled.as_secs_f64(),
        Target::Nothing,
    )
}

fn losses(max: usize, lost: usize) -> Figure {
    Figure::alone(
        format!("members lost in the next 3 TTLs, out of {max}"),
        Unit::Count,
        lost as f64,
        Target::AtMost(0.0),
    )
}

impl Crowd {
    async fn gather(
        group: &'static str,
        url: &str,
        connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
        ttl: Duration,
    ) -> anyhow::Result<Self> {
        let proxy = Proxy::before(url).await?;
        let mut hosts = Vec::new();
        for _ in 0..HOSTS {
            hosts.push(connect(url.to_owned()).await?);
        }
        let watched = Node::builder(group).backend(connect(proxy.url(url)).await?);
        let watched = watched.ttl(ttl).start().await?;
        Ok(Self {
            group,
            hosts,
            ttl,
            nodes: Vec::new(),
            members: watched.members(),
            watched,
            proxy,
        })
    }

    async fn end(mut self) -> anyhow::Result<()> {
        while !self.nodes.is_empty() {
            let next = self.nodes.len().saturating_sub(CONCURRENCY);
            // This process handles every member's notifications, so a leave may time out. That
            // doesn't affect any result.
            drop(shut_down(self.nodes.split_off(next)).await);
        }
        self.watched.shutdown().await?;
        Ok(())
    }

    /// Adds members until the measured member sees `to` peers.
    async fn grow(&mut self, to: usize) -> anyhow::Result<()> {
        while self.nodes.len() < to {
            let mut starting = JoinSet::new();
            for _ in self.nodes.len()..to.min(self.nodes.len() + CONCURRENCY) {
                let host = &self.hosts[(self.nodes.len() + starting.len()) % HOSTS];
                let node = Node::builder(self.group).backend(host.clone());
                starting.spawn(node.ttl(self.ttl).start());
            }
            while let Some(started) = starting.join_next().await {
                self.nodes.push(started??);
            }
        }
        self.wait_until_visible(to).await
    }

    async fn wait_until_visible(&mut self, others: usize) -> anyhow::Result<()> {
        let seen = async {
            while self.members.current().len() != others + 1 {
                ensure!(self.members.changed().await, "the measured node has shut down");
            }
            Ok(())
        };
        let seen = timeout(SETTLED_WITHIN, seen).await;
        seen.with_context(|| {
            format!("only {} of {others} members are visible", self.members.current().len())
        })?
    }

    /// Returns the bytes that the measured member sends and receives per join.
    async fn cost_of_join(&mut self) -> anyhow::Result<f64> {
        let passes = |crowd: &Self| crowd.proxy.passed(Direction::Both) as f64;
        let before = passes(self);
        sleep(EVERY * u32::try_from(JOINS)?).await;
        let idle = passes(self) - before;
        let before = passes(self);
        for _ in 0..JOINS {
            let next = Instant::now() + EVERY;
            self.grow(self.nodes.len() + 1).await?;
            tokio::time::sleep_until(next.into()).await;
        }
        let busy = passes(self) - before;
        Ok((busy - idle) / JOINS as f64)
    }

    /// Returns the largest number of members that were missing at one time.
    async fn lost_in_three_ttls(&mut self) -> usize {
        let (until, all) = (Instant::now() + self.ttl * 3, self.nodes.len() + 1);
        let mut lost = 0;
        while Instant::now() < until {
            lost = lost.max(all.saturating_sub(self.members.current().len()));
            drop(timeout(EVERY, self.members.changed()).await);
        }
        lost
    }
}
