//! Locks that are acquired and released in a loop, with no work in between.

use std::time::Duration;

use anyhow::Result;
use coordinator_harness::process::now;
use futures_util::future::try_join_all;

use super::contender::{Contender, Kind};
use crate::figure::median_secs;
use crate::messages::rate;

const UNCONTENDED_ROUND: Duration = Duration::from_millis(250);
const CONTENDED_ROUND: Duration = Duration::from_secs(1);

/// Per-second rates under contention. An unfair lock has many acquisitions but few handoffs,
/// because the process that releases it usually reacquires it.
pub(super) struct Rates {
    pub(super) acquisitions: f64,
    pub(super) handoffs: f64,
}

/// Returns the median duration of a cycle, in seconds.
pub(super) async fn uncontended(contender: &mut Contender<'_>) -> Result<f64> {
    let times = contender.cycle(UNCONTENDED_ROUND).await?;
    let cycles: Vec<_> = times.windows(2).map(|it| it[1].saturating_sub(it[0])).collect();
    Ok(median_secs(&cycles))
}

pub(super) async fn contended(contenders: &mut [Contender<'_>], kind: Kind) -> Result<Rates> {
    let end = now() + CONTENDED_ROUND;
    let cycles = contenders.iter_mut().map(|it| it.cycle(CONTENDED_ROUND));
    let mut grants = Vec::new();
    for (holder, times) in try_join_all(cycles).await?.into_iter().enumerate() {
        grants.extend(times.into_iter().filter(|at| *at < end).map(|at| (at, holder)));
    }
    grants.sort_unstable();
    let handoffs = match kind {
        Kind::Library => grants.windows(2).filter(|it| it[0].1 != it[1].1).count(),
        // Every run is a new process.
        Kind::Wrapper => grants.len(),
    };
    Ok(Rates {
        acquisitions: rate(grants.len() as u64, CONTENDED_ROUND),
        handoffs: rate(handoffs as u64, CONTENDED_ROUND),
    })
}
