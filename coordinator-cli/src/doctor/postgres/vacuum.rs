//! Checks that vacuum can remove the dead rows that every renewal and heartbeat leaves behind.

use std::time::Duration;

use anyhow::Result;
use coordinator_node::postgres::Probe;
use serde::Deserialize;

use super::rows;
use crate::doctor::common::list;
use crate::doctor::report::Report;

/// Ignore an active holder whose xmin is fewer than this many transactions old.
const HARMLESS_AGE: i64 = 1_000;
/// The time between two samples. A healthy two-phase commit takes much less time than this.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// An xmin is considered stuck once it is this many sampling intervals old at the current
/// transaction rate. That works out to one minute; by default, standbys report their xmin every 10
/// s.
const STUCK_INTERVALS: i64 = 30;

/// Something that keeps the xmin horizon from advancing.
#[derive(Deserialize)]
struct Holder {
    name: String,
    xid: String,
    /// The age of the xmin, in transactions.
    age: i64,
    /// True if no session is attached, in which case the xmin won't advance without manual
    /// intervention.
    is_detached: bool,
    remedy: String,
}

impl Holder {
    fn is_suspect(&self) -> bool {
        self.is_detached || self.age >= HARMLESS_AGE
    }

    /// Postgres doesn't record when an xmin was taken, so the xmin's age is compared with the
    /// number of transactions since the `earlier` sample.
    fn is_stuck_since(&self, earlier: &Self) -> bool {
        let is_same_xmin = self.name == earlier.name && self.xid == earlier.xid;
        if !is_same_xmin || !earlier.is_suspect() {
            return false;
        }
        self.is_detached || self.age >= (self.age - earlier.age) * STUCK_INTERVALS
    }
}

pub(super) async fn examine(report: &mut Report, probe: &Probe, autovacuum: bool) -> Result<()> {
    if !autovacuum {
        report
            .warning("vacuum", "autovacuum is off")
            .means("Dead rows accumulate, so renewals get slower.")
            .fix("set `autovacuum = on` and `track_counts = on`");
    }
    let stuck = stuck_holders(probe).await?;
    if stuck.is_empty() {
        report.ok("xmin", "not held back");
    }
    for same_kind in stuck.chunk_by(|a, b| a.remedy == b.remedy) {
        let names: Vec<_> = same_kind
            .iter()
            .map(|holder| format!("{} ({} transactions old)", holder.name, holder.age))
            .collect();
        report
            .warning("xmin", format!("held back by {}", list(&names)))
            .means("Vacuum can't remove dead rows, so renewals get slower. An open write transaction also delays durable messages.")
            .fix(&same_kind[0].remedy);
    }
    Ok(())
}

async fn stuck_holders(probe: &Probe) -> Result<Vec<Holder>> {
    let sample = async || rows::<Holder>(probe, include_str!("xmin_holders.sql")).await;
    let earlier = sample().await?;
    if !earlier.iter().any(Holder::is_suspect) {
        return Ok(Vec::new());
    }
    tokio::time::sleep(SAMPLE_INTERVAL).await;
    let mut holders = sample().await?;
    holders.retain(|holder| earlier.iter().any(|old| holder.is_stuck_since(old)));
    Ok(holders)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn standby(xid: &str, age: i64) -> Holder {
        Holder {
            name: "standby".into(),
            xid: xid.into(),
            age,
            is_detached: false,
            remedy: String::new(),
        }
    }

    #[test]
    fn an_old_xmin_is_judged_by_the_transaction_rate() {
        let earlier = standby("7", 50_000);
        assert!(standby("7", 50_020).is_stuck_since(&earlier));
        // At 5,000 transactions per second, this xmin is 12 s old.
        assert!(!standby("7", 60_000).is_stuck_since(&earlier));
        assert!(!standby("8", 50_019).is_stuck_since(&earlier));
        assert!(!standby("7", 20).is_stuck_since(&standby("7", 20)));
    }
}
