//! Reports the quarantine, and the replication settings that contradict the lossless promise (I10).

use std::time::Duration;

use anyhow::Result;
use coordinator_core::{QuarantineCause, QuarantineStatus, StoreStatus};
use coordinator_node::postgres::Probe;
use serde::Deserialize;

use super::standbys::Standbys;
use super::{Identity, row};
use crate::doctor::common;
use crate::doctor::report::Report;

pub(super) async fn examine(report: &mut Report, probe: &Probe, identity: &Identity) -> Result<()> {
    let stored: Status = row(probe, "select * from {schema}.store_status()").await?;
    let mut status = StoreStatus::new(Duration::from_millis(identity.max_ttl));
    status.lossless = stored.lossless;
    if stored.quarantine > 0 {
        let cause = QuarantineCause::from_name(stored.cause.as_deref().unwrap_or_default());
        let ends_within = Duration::from_millis(stored.quarantine);
        status.quarantine = Some(QuarantineStatus::new(cause, ends_within));
    }
    common::store_status(report, &status, &probe.guarantees().await?);
    if status.lossless {
        replication(report, probe).await?;
    }
    Ok(())
}

async fn replication(report: &mut Report, probe: &Probe) -> Result<()> {
    let required = Standbys::read(probe).await?.required;
    let Replication { synchronous_commit, standbys } =
        row(probe, include_str!("replication.sql")).await?;
    if standbys > required {
        common::contradicts_promise(
            report,
            &format!("commits only wait for {required} of {standbys} standbys"),
            "require every standby in `synchronous_standby_names`, make sure that only a standby \
             with every commit can be promoted",
        );
    }
    // Coordinator's own commits override `off` and `local`.
    if synchronous_commit == "remote_write" {
        common::contradicts_promise(
            report,
            "synchronous_commit = remote_write doesn't wait for the standby's disk",
            "set `synchronous_commit = on`",
        );
    }
    Ok(())
}

#[derive(Deserialize)]
struct Status {
    lossless: bool,
    /// In milliseconds.
    quarantine: u64,
    cause: Option<String>,
}

#[derive(Deserialize)]
struct Replication {
    synchronous_commit: String,
    standbys: u64,
}
