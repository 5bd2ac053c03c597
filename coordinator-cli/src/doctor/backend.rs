//! Checks that only need the backend traits.

use std::time::Instant;

use anyhow::{Context as _, Result};
use coordinator_core::{Backend, Group, Key};

use super::common::{self, Member, SAMPLES};
use super::report::Report;
use crate::store_status;

pub(super) fn not_initialized(report: &mut Report) {
    report.reached = true;
    report
        .note("schema", "the store is not initialized")
        .means("The remaining checks were not run. A new store grants no leases for max_ttl.")
        .fix("check the URL, or run `coordinator migrate`");
}

pub(super) async fn examine(report: &mut Report, backend: Backend, group: &Group) -> Result<()> {
    let locks = backend.locks.context("the store does not support leases")?;
    let members = backend.members.context("the store does not support members")?;
    // Connecting fails if the URL has a lower value.
    common::max_ttl(report, locks.ttl_limit(), locks.ttl_limit());
    if let Some(status) = store_status::read(&*locks).await? {
        common::store_status(report, &status, &locks.guarantees());
    }
    common::guarantees(report, &locks.guarantees());

    let key = Key::scoped(group, "probe", "latency");
    let mut trips = Vec::new();
    for _ in 0..SAMPLES {
        let started = Instant::now();
        locks.holder(&key).await?;
        trips.push(started.elapsed());
    }
    common::round_trip(report, &mut trips);

    let snapshot = members.snapshot(group).await?;
    common::members(report, group, Member::live_in(&snapshot));
    let names: Vec<_> = snapshot
        .live()
        .filter(|member| member.unconfirmed)
        .map(|member| member.id.to_string())
        .collect();
    if !names.is_empty() {
        report
            .note("members", format!("unconfirmed: {}", common::list(&names)))
            .means("These members have died, or their clocks differ from this machine's.")
            .fix("run `coordinator watch` for one TTL to find out");
    }
    Ok(())
}
