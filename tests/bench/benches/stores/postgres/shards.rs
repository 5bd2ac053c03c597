//! Shard rebalancing time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
use coordinator_harness::Program;
use coordinator_harness::process::Event;
use futures_util::future::select_all;
use tokio::time::{sleep, timeout};

use super::Bench;
use crate::figure::{Figure, Target, Unit, max_secs, median_secs};
use crate::nodes::{TIMEOUT, process};

const SHARDS: usize = 64;
/// The delay between membership changes. It exceeds the join debounce interval, so the planner
/// handles each change immediately.
const BETWEEN: Duration = Duration::from_millis(1200);
const TTL: Duration = Duration::from_secs(10);
/// The number of members that keep running for the whole benchmark.
const STAY: usize = 2;

/// Runs rounds that consist of a join, a graceful leave, another join and a kill.
pub(super) async fn measure(bench: &Bench) -> anyhow::Result<Vec<Figure>> {
    let url = bench.namespace("shards");
    let mut fleet = Fleet::new(&url, TTL);
    for _ in 0..STAY {
        fleet.join().await?;
        sleep(BETWEEN).await;
    }
    let (mut joins, mut leaves, mut deaths) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..bench.rounds(10) {
        joins.push(fleet.join().await?);
        sleep(BETWEEN).await;
        leaves.push(fleet.leave().await?);
        sleep(BETWEEN).await;
        joins.push(fleet.join().await?);
        sleep(BETWEEN).await;
        deaths.push(fleet.kill().await?);
        sleep(BETWEEN).await;
    }
    let doubles = fleet.history.overlaps();
    let mut figures = Vec::new();
    let kinds = [
        ("join", joins, 0.050),
        ("graceful leave", leaves, 0.050),
        ("kill -9, direct connection", deaths, 0.150),
    ];
    for (label, durations, max) in kinds {
        let label = |which| format!("rebalancing {SHARDS} shards after a {label}: {which}");
        let (p50, max) = (median_secs(&durations), Target::AtMost(max));
        figures.push(Figure::alone(label("p50"), Unit::Seconds, p50, max));
        let which = format!("max of {}", durations.len());
        figures.push(Figure::alone(
            label(&which),
            Unit::Seconds,
            max_secs(&durations),
            Target::Nothing,
        ));
    }
    figures.push(Figure::alone(
        "overlapping shard owners",
        Unit::Count,
        doubles as f64,
        Target::AtMost(0.0),
    ));
    Ok(figures)
}

/// Nodes that serve one keyspace, and their shards.
pub(super) struct Fleet {
    url: String,
    ttl: Duration,
    members: Vec<Member>,
    history: History,
}

struct Member {
    program: Program,
    number: usize,
    owned: BTreeSet<String>,
}

impl Fleet {
    pub(super) fn new(url: &str, ttl: Duration) -> Self {
        Self { url: url.to_owned(), ttl, members: Vec::new(), history: History::default() }
    }

    /// Adds a member and returns how long it takes to receive its share of the shards.
    pub(super) async fn join(&mut self) -> anyhow::Result<Duration> {
        // Suppress most output other than shard starts and stops, because it would add to the
        // measured time.
        let command = format!("shards k {SHARDS} every=600000");
        let mut program = process(&self.url, self.ttl, &[&command])?;
        let ready = program.until("ready ", TIMEOUT).await?;
        self.members.push(Member {
            program,
            number: self.history.next_number(),
            owned: BTreeSet::new(),
        });
        self.consistent(ready.at).await
    }

    /// Shuts down the newest member gracefully.
    async fn leave(&mut self) -> anyhow::Result<Duration> {
        let mut member = self.members.pop().context("the fleet is empty")?;
        let began = coordinator_harness::process::now();
        member.program.send("quit")?;
        let duration = self.consistent(began).await?;
        member.program.end().await?;
        while let Some(event) = member.program.next().await {
            self.history.record(member.number, &mut member.owned, &event);
        }
        Ok(duration)
    }

    /// Shuts down the oldest member gracefully.
    pub(super) async fn oldest_leaves(&mut self) -> anyhow::Result<Duration> {
        self.members.rotate_left(1);
        self.leave().await
    }

    /// Returns the longest time without an owner, among the shards that started after `since`.
    pub(super) fn longest_gap(&self, since: Duration) -> Duration {
        let started = self.history.open.iter().filter(|(_, at)| **at > since);
        let gaps = started.filter_map(|((_, shard), started_at)| {
            let periods = self.history.closed.get(shard)?;
            let stopped_at = periods.iter().map(|(_, end)| *end).max()?;
            Some(started_at.saturating_sub(stopped_at))
        });
        gaps.max().unwrap_or_default()
    }

    /// Kills the newest member.
    async fn kill(&mut self) -> anyhow::Result<Duration> {
        let mut member = self.members.pop().context("the fleet is empty")?;
        let began = member.program.kill()?;
        member.program.end().await?;
        while let Some(event) = member.program.next().await {
            self.history.record(member.number, &mut member.owned, &event);
        }
        self.history.died(member.number, began);
        self.consistent(began).await
    }

    /// Waits until every shard has one owner and the fleet is balanced. Returns the time elapsed
    /// from `since`.
    async fn consistent(&mut self, since: Duration) -> anyhow::Result<Duration> {
        let mut last = since;
        let listening = async {
            while !self.is_consistent() {
                let next = self.members.iter_mut().map(|member| Box::pin(member.program.next()));
                let (event, which, _) = select_all(next).await;
                let event = event.context("a node exited")?;
                let member = &mut self.members[which];
                self.history.record(member.number, &mut member.owned, &event);
                last = last.max(event.at);
            }
            anyhow::Ok(())
        };
        timeout(TIMEOUT, listening)
            .await
            .context("timed out waiting for the shards to rebalance")??;
        Ok(last.saturating_sub(since))
    }

    fn is_consistent(&self) -> bool {
        let share = SHARDS / self.members.len();
        let counts = self.members.iter().map(|member| member.owned.len());
        let all: BTreeSet<&String> = self.members.iter().flat_map(|member| &member.owned).collect();
        let mut counts_and_shares = counts.clone();
        all.len() == SHARDS
            && counts.sum::<usize>() == SHARDS
            && counts_and_shares.all(|count| count == share || count == share + 1)
    }
}

/// A record of which member owned each shard over time.
#[derive(Default)]
struct History {
    numbers: usize,
    open: BTreeMap<(usize, String), Duration>,
    /// The start and end of each completed ownership period, by shard.
    closed: BTreeMap<String, Vec<(Duration, Duration)>>,
}

impl History {
    fn next_number(&mut self) -> usize {
        self.numbers += 1;
        self.numbers
    }

    fn record(&mut self, member: usize, owned: &mut BTreeSet<String>, event: &Event) {
        let mut words = event.text.split(' ');
        let (verb, name) = (words.next(), words.next().unwrap_or_default());
        let key = (member, name.to_owned());
        match verb {
            Some("elected") => {
                owned.insert(name.to_owned());
                self.open.insert(key, event.at);
            }
            Some("stopped") => {
                owned.remove(name);
                if let Some(began) = self.open.remove(&key) {
                    self.closed.entry(key.1).or_default().push((began, event.at));
                }
            }
            _ => (),
        }
    }

    /// Closes a killed member's open ownership periods.
    fn died(&mut self, member: usize, at: Duration) {
        let held = self.open.extract_if(.., |(owner, _), _| *owner == member);
        let held: Vec<_> = held.collect();
        for ((_, shard), began) in held {
            self.closed.entry(shard).or_default().push((began, at));
        }
    }

    /// Counts the times a shard was started before its previous owner had stopped.
    fn overlaps(&mut self) -> usize {
        for (_, shard) in self.open.keys().cloned().collect::<Vec<_>>() {
            self.closed.entry(shard).or_default();
        }
        let mut count = 0;
        for (shard, durations) in &mut self.closed {
            let open = self.open.iter().filter(|((_, name), _)| name == shard);
            durations.extend(open.map(|(_, began)| (*began, Duration::MAX)));
            durations.sort();
            count += durations.windows(2).filter(|pair| pair[1].0 < pair[0].1).count();
        }
        count
    }
}
