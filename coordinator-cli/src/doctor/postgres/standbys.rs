//! Checks that synchronous standbys are acknowledging commits.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Result;
use coordinator_node::postgres::Probe;
use serde::Deserialize;

use super::{row, texts};
use crate::doctor::blocking::{PERSISTENCE, STALL_EFFECT};
use crate::doctor::report::Report;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// Without `pg_read_all_stats`, a role only sees its own sessions wait.
const WAITING_COMMITS: &str = "select concat(pid, '/', backend_xid) as value from pg_stat_activity \
    where wait_event = 'SyncRep'";

pub(super) const STALLED: &str = "commits are stalled, waiting for a synchronous standby";
pub(super) const STALL_FIX: &str = "bring the standby back, or remove it from \
    `synchronous_standby_names`; don't terminate the waiting sessions, because later commits would \
    wait too";

#[derive(Clone, Copy, Deserialize)]
pub(super) struct Standbys {
    pub(super) required: u64,
    connected: u64,
}

impl Standbys {
    pub(super) async fn read(probe: &Probe) -> Result<Self> {
        row(probe, include_str!("standbys.sql")).await
    }

    pub(super) fn are_required(self) -> bool {
        self.required > 0
    }

    pub(super) fn are_missing(self) -> bool {
        self.connected < self.required
    }

    pub(super) async fn examine(self, report: &mut Report, probe: &Probe) -> Result<()> {
        let Self { required, connected } = self;
        if self.are_missing() {
            let found =
                format!("{connected} of {required} required synchronous standbys are connected");
            report
                .problem("writes", format!("commits are stalled: {found}"))
                .means(STALL_EFFECT)
                .fix("start the standby, and check that `synchronous_standby_names` lists its `application_name`");
        } else if self.are_required() && is_any_commit_stalled(probe).await? {
            report.problem("writes", STALLED).means(STALL_EFFECT).fix(STALL_FIX);
        }
        Ok(())
    }
}

/// Returns whether one commit waits for [`PERSISTENCE`]. A standby that hangs still looks connected.
async fn is_any_commit_stalled(probe: &Probe) -> Result<bool> {
    let mut waiting = texts(probe, WAITING_COMMITS).await?;
    let began = Instant::now();
    while !waiting.is_empty() && began.elapsed() < PERSISTENCE {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let later = BTreeSet::from_iter(texts(probe, WAITING_COMMITS).await?);
        waiting.retain(|commit| later.contains(commit));
    }
    Ok(!waiting.is_empty())
}
