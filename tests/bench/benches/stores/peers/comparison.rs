//! Runs every measurement on a set of tools in alternating rounds, and pairs up the results.

use anyhow::Result;

use super::contender::{Kind, Tool};
use super::failover::{Pair, kill_holders};
use super::protocol::TTL;
use super::throughput::{contended, uncontended};
use crate::figure::{Figure, Target, Unit, median};
use crate::run::Effort;

const CONTENDERS: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Metric {
    Uncontended,
    Acquisitions,
    Handoffs,
    CleanFailover,
    KillFailover,
}

impl Metric {
    const ALL: [Self; 5] = [
        Self::Uncontended,
        Self::Acquisitions,
        Self::Handoffs,
        Self::CleanFailover,
        Self::KillFailover,
    ];

    fn label_and_unit(self) -> (String, Unit) {
        match self {
            Self::Uncontended => ("uncontended acquire and release".into(), Unit::Seconds),
            Self::Acquisitions => {
                (format!("acquisitions, {CONTENDERS} contenders"), Unit::PerSecond)
            }
            Self::Handoffs => (format!("handoffs, {CONTENDERS} contenders"), Unit::PerSecond),
            Self::CleanFailover => ("clean failover".into(), Unit::Seconds),
            Self::KillFailover => (format!("failover after kill -9, TTL {TTL:?}"), Unit::Seconds),
        }
    }
}

/// One tool's samples, in the order of the rounds.
pub(super) struct Results {
    pub(super) label: String,
    samples: Vec<(Metric, f64)>,
}

impl Results {
    /// Returns a figure for each metric, with `peer` as the baseline.
    pub(super) fn figures(
        &self,
        peer: Option<&Self>,
        target: impl Fn(Metric) -> Target,
    ) -> Vec<Figure> {
        let figure = |metric: Metric| {
            let (label, unit) = metric.label_and_unit();
            let (label, ours) = (format!("{}: {label}", self.label), self.of(metric));
            let Some(peer) = peer else {
                return Figure::alone(label, unit, median(ours.collect()), target(metric));
            };
            let rounds: Vec<_> = peer.of(metric).zip(ours).collect();
            let label = format!("{label}; baseline: {}", peer.label);
            Figure::paired(&label, unit, &rounds, target(metric))
        };
        let is_measured = |metric: &Metric| self.of(*metric).next().is_some();
        Metric::ALL.into_iter().filter(is_measured).map(figure).collect()
    }

    fn of(&self, metric: Metric) -> impl Iterator<Item = f64> {
        self.samples.iter().filter(move |it| it.0 == metric).map(|it| it.1)
    }
}

/// Returns the results in the order of `tools`.
pub(super) async fn measure(effort: Effort, tools: &[Tool]) -> Result<Vec<Results>> {
    let empty = |tool: &Tool| Results { label: tool.label.clone(), samples: Vec::new() };
    let mut results: Vec<_> = tools.iter().map(empty).collect();
    throughput(effort.rounds(3), tools, &mut results).await?;
    clean_failover(effort.rounds(11), tools, &mut results).await?;
    kill_failover(effort.rounds(5), tools, &mut results).await?;
    Ok(results)
}

async fn throughput(rounds: usize, tools: &[Tool], results: &mut [Results]) -> Result<()> {
    for round in 0..rounds {
        for (tool, Results { samples, .. }) in tools.iter().zip(&mut *results) {
            let mut contenders = tool.contenders(&format!("loop{round}"), CONTENDERS).await?;
            samples.push((Metric::Uncontended, uncontended(&mut contenders[0]).await?));
            let rates = contended(&mut contenders, tool.kind).await?;
            samples.push((Metric::Handoffs, rates.handoffs));
            if tool.kind == Kind::Library {
                samples.push((Metric::Acquisitions, rates.acquisitions));
            }
        }
    }
    Ok(())
}

async fn clean_failover(rounds: usize, tools: &[Tool], results: &mut [Results]) -> Result<()> {
    let mut pairs = start_pairs(tools, "clean").await?;
    for _ in 0..rounds {
        for (pair, Results { samples, .. }) in pairs.iter_mut().zip(&mut *results) {
            samples.push((Metric::CleanFailover, pair.hand_off().await?));
        }
    }
    end_pairs(pairs).await
}

async fn kill_failover(rounds: usize, tools: &[Tool], results: &mut [Results]) -> Result<()> {
    let mut pairs = Vec::new();
    for round in 0..rounds {
        pairs.extend(start_pairs(tools, &format!("killed{round}")).await?);
    }
    for round in kill_holders(&mut pairs).await?.chunks(tools.len()) {
        for (seconds, Results { samples, .. }) in round.iter().zip(&mut *results) {
            samples.push((Metric::KillFailover, *seconds));
        }
    }
    end_pairs(pairs).await
}

async fn start_pairs<'a>(tools: &'a [Tool], name: &str) -> Result<Vec<Pair<'a>>> {
    let mut pairs = Vec::new();
    for tool in tools {
        pairs.push(Pair::start(tool, name).await?);
    }
    Ok(pairs)
}

async fn end_pairs(pairs: Vec<Pair<'_>>) -> Result<()> {
    for pair in pairs {
        pair.end().await?;
    }
    Ok(())
}
