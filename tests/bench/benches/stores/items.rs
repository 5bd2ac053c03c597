//! Measures how a large set of items spreads over a fleet, and how many items a join moves.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use coordinator_harness::Proxy;
use coordinator_node::{Node, RunError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::figure::{Figure, Target, Unit};
use crate::nodes::{TIMEOUT, shut_down};

const MEMBERS: usize = 10;
const ITEMS: usize = 10_000;
/// The baseline's size.
const FEW_ITEMS: usize = 110;
/// How long to keep counting moves after the fleet is balanced. It exceeds the planning interval.
const OBSERVATION: Duration = Duration::from_secs(2);

/// Compares a large set with a small one.
pub(crate) async fn measure(url: String) -> Result<Vec<Figure>> {
    let (few, many) = (run(&url, FEW_ITEMS).await?, run(&url, ITEMS).await?);
    let figure = |what, unit, of: fn(&Outcome) -> f64, target| {
        let label = format!("{ITEMS} items on {MEMBERS} members: {what}; baseline: {FEW_ITEMS}");
        Figure::paired(&label, unit, &[(of(&few), of(&many))], target)
    };
    Ok(vec![
        figure("time until even", Unit::Seconds, |it| it.settled, Target::AtMost(10.0)),
        figure(
            "moves per necessary move after a join",
            Unit::Count,
            |it| it.moves,
            Target::AtMost(1.2),
        ),
        figure("connections", Unit::Count, |it| it.connections, Target::RatioAtMost(1.0)),
    ])
}

struct Outcome {
    settled: f64,
    moves: f64,
    connections: f64,
}

async fn run(url: &str, items: usize) -> Result<Outcome> {
    let proxy = Proxy::before(url).await?;
    let mut fleet = Fleet {
        url: proxy.url(url),
        names: (0..items).map(|it| format!("tenant-{it}")).collect(),
        nodes: Vec::new(),
        services: JoinSet::new(),
        load: watch::Sender::default(),
    };
    let settled = fleet.grow(MEMBERS).await?;
    let (connections, before) = (proxy.connections(), fleet.load.borrow().starts);
    fleet.grow(MEMBERS + 1).await?;
    let moved = fleet.load.borrow().starts - before;
    shut_down(fleet.nodes).await?;
    while let Some(service) = fleet.services.join_next().await {
        service??;
    }
    Ok(Outcome {
        settled: settled.as_secs_f64(),
        moves: moved as f64 / (items / (MEMBERS + 1)) as f64,
        connections: connections as f64,
    })
}

/// What the work itself has reported.
#[derive(Default)]
struct Load {
    running: [usize; MEMBERS + 1],
    starts: usize,
}

struct Fleet {
    url: String,
    names: Vec<String>,
    nodes: Vec<Node>,
    services: JoinSet<Result<(), RunError>>,
    load: watch::Sender<Load>,
}

impl Fleet {
    /// Adds members, and returns the time until every item runs and the shares differ by at most one.
    async fn grow(&mut self, size: usize) -> Result<Duration> {
        let (began, items) = (Instant::now(), self.names.len());
        while self.nodes.len() < size {
            self.add_member().await?;
        }
        let share = items / size..=items.div_ceil(size);
        let mut load = self.load.subscribe();
        let even = load.wait_for(|Load { running, .. }| {
            running.iter().sum::<usize>() == items
                && running[..size].iter().all(|it| share.contains(it))
        });
        timeout(TIMEOUT, even).await.context("the items did not settle")??;
        let settled = began.elapsed();
        sleep(OBSERVATION).await;
        Ok(settled)
    }

    async fn add_member(&mut self) -> Result<()> {
        let group = format!("items-{}", self.names.len());
        let node = Node::builder(group).url(&self.url).start().await?;
        let (member, load) = (self.nodes.len(), self.load.clone());
        let items = node.items("tenants", self.names.clone());
        self.services.spawn(items.run(async move |item| {
            item.load::<u64>().await?;
            load.send_modify(|load| {
                load.running[member] += 1;
                load.starts += 1;
            });
            item.draining().await;
            load.send_modify(|load| load.running[member] -= 1);
            Ok(())
        }));
        self.nodes.push(node);
        Ok(())
    }
}
