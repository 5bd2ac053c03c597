//! The CPU time and memory of `exec --shards` with large keyspaces, excluding its program and helper
//! processes. Requires Linux.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result};
use coordinator_core::{Incarnation, MembershipStore};
use coordinator_harness::Program;
use tempfile::NamedTempFile;
use tokio::time::{sleep, timeout};

use crate::figure::{Figure, Target, Unit};
use crate::nodes::TIMEOUT;
use crate::programs::{cli, stop};
use crate::run::Effort;
use crate::usage::Usage;

const MAX_SHARDS: usize = 16_384;
const COUNTS: [usize; 3] = [MAX_SHARDS / 4, MAX_SHARDS / 2, MAX_SHARDS];
/// How much the cost per shard may grow and still count as linear.
const LINEAR_SLACK: f64 = 1.5;
/// Covers six heartbeats.
const WATCHED: Duration = Duration::from_secs(20);
const QUICK: Duration = Duration::from_secs(4);
/// The time allowed for startup work after the program has all its shards.
const SETTLE: Duration = Duration::from_secs(1);
const MB_PER_MIB: f64 = 1.048_576;

/// Prints the number of shards. `exec` restarts it whenever they change.
const PROGRAM: &str = "IFS=,; set -- $COORDINATOR_SHARDS; echo $#; read -r _";

/// Measures a member that owns every shard while a second member joins.
pub(crate) async fn handoff(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let members = coordinator_node::connect(&url).await?.members;
    let members = members.context("the backend does not support membership")?;
    let (mut seconds, mut losses) = ([0.0; COUNTS.len()], 0);
    let rounds = effort.rounds(5);
    for round in 0..rounds {
        for (count, seconds) in COUNTS.into_iter().zip(&mut seconds) {
            let group = format!("handoff_{count}_{round}");
            let handoff = hand_off_half(&url, &*members, &group, count).await?;
            // `/proc` counts in 10 ms ticks, so the mean is more precise than the median.
            *seconds += handoff.cpu_seconds / rounds as f64;
            losses += u32::from(!handoff.kept_lease);
        }
    }
    let mut figures = Vec::new();
    let (fewest, baseline) = (COUNTS[0], seconds[0]);
    for (count, ours) in COUNTS.into_iter().zip(seconds).skip(1) {
        let label =
            format!("exec --shards: CPU to hand off half of {count} shards; baseline: of {fewest}");
        let target = Target::RatioAtMost((count / fewest) as f64 * LINEAR_SLACK);
        figures.push(Figure::paired(&label, Unit::Seconds, &[(baseline, ours)], target));
    }
    let label = "exec --shards: handoffs in which the member lost its lease";
    figures.push(Figure::alone(label, Unit::Count, losses.into(), Target::AtMost(0.0)));
    Ok(figures)
}

/// Runs a member with one shard and a member with the maximum number concurrently.
pub(crate) async fn idle(effort: Effort, url: String) -> Result<Vec<Figure>> {
    let one = Member::owning_all(&url, "idle_one", 1).await?;
    let many = Member::owning_all(&url, "idle_many", MAX_SHARDS).await?;
    sleep(SETTLE).await;
    let watched = if effort.is_quick { QUICK } else { WATCHED };
    let (baseline, ours) = (one.usage(), many.usage());
    let cpu = tokio::try_join!(baseline.cpu_percent(watched), ours.cpu_percent(watched))?;
    let memory = (baseline.resident_mib()? * MB_PER_MIB, ours.resident_mib()? * MB_PER_MIB);
    tokio::try_join!(stop(one.process), stop(many.process))?;
    let figure = |label, unit, pair, max| {
        let label =
            format!("exec --shards, idle with {MAX_SHARDS} shards: {label}; baseline: 1 shard");
        Figure::paired(&label, unit, &[pair], Target::AtMost(max))
    };
    Ok(vec![
        figure("share of one core", Unit::Percent, cpu, 1.0),
        figure("resident MB", Unit::Count, memory, 50.0),
    ])
}

struct Handoff {
    cpu_seconds: f64,
    kept_lease: bool,
}

async fn hand_off_half(
    url: &str,
    members: &dyn MembershipStore,
    group: &str,
    count: usize,
) -> Result<Handoff> {
    let mut first = Member::owning_all(url, group, count).await?;
    let incarnation = first.incarnation(members, group).await?;
    let before = first.usage().cpu_seconds()?;
    let mut second = Member::start(url, group, "second", count)?;
    tokio::try_join!(first.until_owning(count / 2), second.until_owning(count / 2))?;
    let cpu_seconds = first.usage().cpu_seconds()? - before;
    // `exec` stops its program and warns about a late renewal before the store expires the member.
    let kept_lease = first.incarnation(members, group).await? == incarnation
        && !first.warnings().contains("renew");
    tokio::try_join!(stop(first.process), stop(second.process))?;
    Ok(Handoff { cpu_seconds, kept_lease })
}

/// An `exec --shards` process.
struct Member {
    name: &'static str,
    process: Program,
    stderr: NamedTempFile,
}

impl Member {
    fn start(url: &str, group: &str, name: &'static str, count: usize) -> Result<Self> {
        let (mut command, stderr) = (cli(url)?, NamedTempFile::new()?);
        command
            .args(["exec", "-q", "--group", group, "--member", name])
            .args(["--shards", "k", "--count", &count.to_string()])
            .args(["--", "sh", "-c", PROGRAM])
            .stderr(stderr.reopen()?);
        Ok(Self { name, process: Program::start(&mut command)?, stderr })
    }

    async fn owning_all(url: &str, group: &str, count: usize) -> Result<Self> {
        let mut member = Self::start(url, group, "first", count)?;
        member.until_owning(count).await?;
        Ok(member)
    }

    async fn until_owning(&mut self, count: usize) -> Result<()> {
        let mut owned = 0;
        while owned != count {
            let event = timeout(TIMEOUT, self.process.next()).await.ok().flatten();
            let stuck =
                || format!("`exec` owns {owned} shards instead of {count}\n{}", self.warnings());
            owned = event.with_context(stuck)?.text.parse()?;
        }
        Ok(())
    }

    async fn incarnation(
        &self,
        members: &dyn MembershipStore,
        group: &str,
    ) -> Result<Option<Incarnation>> {
        let snapshot = members.snapshot(&group.into()).await?;
        let member = snapshot.live().find(|it| it.id.as_str() == self.name);
        Ok(member.map(|it| it.incarnation))
    }

    fn warnings(&self) -> String {
        fs::read_to_string(&self.stderr).unwrap_or_default()
    }

    fn usage(&self) -> Usage {
        Usage::of(self.process.id())
    }
}
