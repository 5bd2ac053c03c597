//! The cost of a join for the other members of a group, and the time until a large group settles.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use coordinator_harness::{Direction, Proxy};
use coordinator_node::core::MAX_MEMBERS;
use coordinator_node::core::trust::DEFAULT_TTL;
use coordinator_node::{Backend, Members, Node};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::figure::{Figure, Target, Unit};
use crate::nodes::shut_down;
use crate::run::Effort;

/// All members except the measured one share this many connections to the store.
const HOSTS: usize = 100;
/// The number of members that start or stop concurrently.
const AT_ONCE: usize = 16;
/// The number of measured joins. The traffic without any join is measured too.
const JOINS: usize = 10;
const EVERY: Duration = Duration::from_secs(1);
const SETTLED_WITHIN: Duration = Duration::from_secs(120);

/// A group that grows.
struct Crowd {
    hosts: Vec<Backend>,
    ttl: Duration,
    nodes: Vec<Node>,
    /// The measured member. It has its own connection, whose traffic is counted.
    watched: Node,
    sees: Members,
    way: Proxy,
}

/// `connect` gives a backend that reaches the store by this URL.
pub(crate) async fn measure(
    effort: Effort,
    url: String,
    connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
) -> anyhow::Result<Vec<Figure>> {
    let most = if effort.is_quick { 100 } else { 1_000 };
    let mut crowd = Crowd::gather(&url, connect, DEFAULT_TTL).await?;
    crowd.grow(10).await?;
    let among_few = crowd.cost_of_join().await?;
    let began = Instant::now();
    crowd.grow(most).await?;
    let settled = began.elapsed();
    let among_many = crowd.cost_of_join().await?;
    let lost = crowd.lost_in_three_ttls().await;
    crowd.end().await?;
    Ok(vec![
        Figure::paired(
            &format!("bytes that a join costs each other member: among 10 (raw), among {most}"),
            Unit::Count,
            &[(among_few, among_many)],
            Target::RatioAtMost(20.0),
        ),
        until_seen(most, settled),
        losses(most, lost),
    ])
}

/// Measures a group of the maximum size.
pub(crate) async fn fill(
    effort: Effort,
    url: String,
    connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
) -> anyhow::Result<Vec<Figure>> {
    let most = if effort.is_quick { 200 } else { MAX_MEMBERS };
    let mut crowd = Crowd::gather(&url, connect, DEFAULT_TTL * 3).await?;
    let began = Instant::now();
    crowd.grow(most - 1).await?;
    let settled = began.elapsed();
    let lost = crowd.lost_in_three_ttls().await;
    crowd.end().await?;
    Ok(vec![until_seen(most, settled), losses(most, lost)])
}

fn until_seen(most: usize, settled: Duration) -> Figure {
    Figure::alone(
        format!("{most} members start, until another has seen them all"),
        Unit::Seconds,
        settled.as_secs_f64(),
        Target::Nothing,
    )
}

fn losses(most: usize, lost: usize) -> Figure {
    Figure::alone(
        format!("of {most} members lost in the next three ttls"),
        Unit::Count,
        lost as f64,
        Target::AtMost(0.0),
    )
}

impl Crowd {
    async fn gather(
        url: &str,
        connect: impl AsyncFn(String) -> anyhow::Result<Backend>,
        ttl: Duration,
    ) -> anyhow::Result<Self> {
        let way = Proxy::before(url).await?;
        let mut hosts = Vec::new();
        for _ in 0..HOSTS {
            hosts.push(connect(url.to_owned()).await?);
        }
        let watched = Node::builder("crowd").backend(connect(way.url(url)).await?);
        let watched = watched.ttl(ttl).start().await?;
        Ok(Self {
            hosts,
            ttl,
            nodes: Vec::new(),
            sees: watched.members(),
            watched,
            way,
        })
    }

    async fn end(mut self) -> anyhow::Result<()> {
        while !self.nodes.is_empty() {
            let next = self.nodes.len().saturating_sub(AT_ONCE);
            // All remaining members are notified in this one process, so a leave may be confirmed too late. No figure
            // depends on it.
            drop(shut_down(self.nodes.split_off(next)).await);
        }
        self.watched.shutdown().await?;
        Ok(())
    }

    /// Adds members until the measured member sees this many others.
    async fn grow(&mut self, to: usize) -> anyhow::Result<()> {
        while self.nodes.len() < to {
            let mut starting = JoinSet::new();
            for _ in self.nodes.len()..to.min(self.nodes.len() + AT_ONCE) {
                let host = &self.hosts[(self.nodes.len() + starting.len()) % HOSTS];
                let node = Node::builder("crowd").backend(host.clone());
                starting.spawn(node.ttl(self.ttl).start());
            }
            while let Some(started) = starting.join_next().await {
                self.nodes.push(started??);
            }
        }
        self.see(to).await
    }

    async fn see(&mut self, others: usize) -> anyhow::Result<()> {
        let seen = async {
            while self.sees.current().len() != others + 1 {
                ensure!(self.sees.changed().await, "the watched node has ended");
            }
            Ok(())
        };
        let seen = timeout(SETTLED_WITHIN, seen).await;
        seen.with_context(|| format!("{} of {others} are seen", self.sees.current().len()))?
    }

    /// In bytes, both ways, of the watched member's connections.
    async fn cost_of_join(&mut self) -> anyhow::Result<f64> {
        let passes = |crowd: &Self| crowd.way.passed(Direction::Both) as f64;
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

    /// The largest number of members that were missing at one time.
    async fn lost_in_three_ttls(&mut self) -> usize {
        let (until, all) = (Instant::now() + self.ttl * 3, self.nodes.len() + 1);
        let mut lost = 0;
        while Instant::now() < until {
            lost = lost.max(all.saturating_sub(self.sees.current().len()));
            drop(timeout(EVERY, self.sees.changed()).await);
        }
        lost
    }
}
