//! The time from the end of a holder's work to the start of its standby's.

use std::mem;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::time::sleep;

use super::contender::{Contender, Tool};
use super::protocol::TTL;

/// The time that a standby gets to start waiting. Most of the tools don't report that they are.
const SETTLE: Duration = Duration::from_millis(200);
/// Varying the delay keeps rounds from synchronizing with a tool that polls.
const SETTLE_STEP: Duration = Duration::from_millis(7);
/// Keeps fast failovers from overlapping.
const MIN_KILL_INTERVAL: Duration = Duration::from_millis(300);

/// The holder of a lock, and its successor.
pub(crate) struct Pair<'a> {
    holder: Contender<'a>,
    standby: Contender<'a>,
    settle: Duration,
}

impl<'a> Pair<'a> {
    pub(crate) async fn start(tool: &'a Tool, name: &str) -> Result<Self> {
        let mut holder = Contender::start(tool, name).await?;
        let standby = Contender::start(tool, name).await?;
        holder.request()?;
        holder.acquired().await?;
        Ok(Self { holder, standby, settle: SETTLE })
    }

    /// Releases the lock to the standby, and returns the failover time in seconds.
    pub(crate) async fn hand_off(&mut self) -> Result<f64> {
        self.standby.request()?;
        sleep(self.settle).await;
        self.settle += SETTLE_STEP;
        let stopped_at = self.holder.release().await?;
        self.promote_standby(stopped_at).await
    }

    pub(crate) async fn end(mut self) -> Result<()> {
        self.holder.release().await.map(drop)
    }

    async fn promote_standby(&mut self, since: Duration) -> Result<f64> {
        let duration = self.standby.acquired().await?.checked_sub(since);
        let duration = duration.context("the standby acquired a lock that was still held")?;
        mem::swap(&mut self.holder, &mut self.standby);
        Ok(duration.as_secs_f64())
    }
}

/// Kills every holder, and returns the failover times in seconds. The leases expire concurrently.
/// The kills span at least one renewal interval, so that they hit leases of different ages.
pub(crate) async fn kill_holders(pairs: &mut [Pair<'_>]) -> Result<Vec<f64>> {
    let interval = MIN_KILL_INTERVAL.max(TTL / 3 / u32::try_from(pairs.len())?);
    let mut killed_at = Vec::new();
    for pair in &mut *pairs {
        pair.standby.request()?;
    }
    // The standbys start concurrently, so they need longer than one would.
    sleep(SETTLE * 5).await;
    for pair in &mut *pairs {
        killed_at.push(pair.holder.kill()?);
        sleep(interval).await;
    }
    let mut durations = Vec::new();
    for (pair, at) in pairs.iter_mut().zip(killed_at) {
        durations.push(pair.promote_standby(at).await?);
    }
    Ok(durations)
}
