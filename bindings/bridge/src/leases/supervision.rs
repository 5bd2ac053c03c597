//! Enforces time limits on work that can't be canceled (W11).
//!
//! When its time is up, the work loses the use of its lease. The node keeps that lease until the
//! work has stopped, so that no other member starts the same work.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::__private::drain_requested;
use coordinator_node::{LostCause, Node};
use tokio::time::{sleep, sleep_until, timeout};
use tracing::{error, warn};

use super::{HeldLease, Leases};
use crate::error::{Error, Kind};

/// How long work may take to notice that it has run out of time.
const CLEANUP_TIME: Duration = Duration::from_secs(2);
/// Longer than the node takes to leave its group once it has no work, even if the store is down.
const LEAVE_TIME: Duration = Duration::from_secs(8);

pub(crate) const STUCK: &str = "stuck: the work is still running after it was told to stop";

impl Leases {
    pub(super) async fn supervise(self: Arc<Self>, held: Arc<HeldLease>) {
        let supervise = async {
            end_when_due(&held).await;
            let grace = if held.has_overrun() { CLEANUP_TIME } else { held.terms.drain_timeout };
            sleep(grace).await;
            held.settled.cancel();
            self.handle_stuck(&held).await;
        };
        held.finished.run_until_cancelled(supervise).await;
    }

    async fn handle_stuck(&self, held: &HeldLease) {
        let name = held.name();
        // Code that has been told of a loss has no reason to release its handle.
        if held.terms.is_handle && !held.has_overrun() {
            self.outlast_trust(held).await;
            warn!(name, "the lock wasn't released after it was lost; releasing it now");
            return self.finish(held.handle, None);
        }
        let Some(abandon_after) = held.terms.abandon_after else {
            return error!(
                name,
                "{STUCK}; it won't start again until it returns or this process exits, unless you \
                 set abandon_after"
            );
        };
        error!(name, "{STUCK}");
        sleep(abandon_after).await;
        self.outlast_trust(held).await;
        warn!(name, "giving up the lease of stuck work, so that another member can take over");
        self.end(held, None);
    }

    /// The work may have been promised this much time. A canceled shard no longer reports its own.
    async fn outlast_trust(&self, held: &HeldLease) {
        let left = held.view.trust_left();
        sleep(if left.is_zero() { self.defaults().ttl } else { left }).await;
    }

    /// Shuts the node down. If work doesn't stop in time, this fails and the shutdown continues.
    pub(crate) async fn close(&self, node: &Node) -> Result<(), Error> {
        let mut held = self.held.values();
        held.retain(|lease| !lease.ended.is_cancelled());
        tokio::select! {
            biased;
            shutdown = node.shutdown() => shutdown?,
            error = self.overrun(node) => return Err(error),
        }
        held.retain(|lease| lease.has_overrun());
        timed_out("work was stopped at its drain timeout", &held).map_or(Ok(()), Err)
    }

    async fn overrun(&self, node: &Node) -> Error {
        let limit = self
            .held
            .values()
            .into_iter()
            .map(|lease| lease.terms.drain_timeout.saturating_add(lease.terms.finish_timeout))
            .fold(self.defaults().drain_timeout, Duration::max);
        timeout(limit, self.all_stuck()).await.ok();
        for held in self.held.values() {
            held.revoke(LostCause::Overran);
        }
        // This also gives the store time to confirm the other releases.
        sleep(CLEANUP_TIME).await;

        let mut running = self.held.values();
        running.retain(|lease| lease.is_kept());
        let problem = "work is still running after its drain timeout, and keeps its leases until \
                       it stops or this process exits";
        if let Some(error) = timed_out(problem, &running) {
            return error;
        }

        // The node may be retrying a request of its own, such as saving a schedule's record.
        sleep(LEAVE_TIME).await;
        let work = node.health().work.join(", ");
        let message = format!(
            "the store didn't let these finish in time, so their leases will expire: {work}"
        );
        Error::new(Kind::Timeout, message)
    }

    /// Completes once there is stuck work, and no other.
    async fn all_stuck(&self) {
        loop {
            let held = self.held.values();
            if held.is_empty() {
                return pending().await;
            }
            if held.iter().all(|lease| lease.is_stuck()) {
                return;
            }
            for lease in held {
                lease.settled.cancelled().await;
            }
        }
    }
}

/// Returns once the host may no longer use the lease.
async fn end_when_due(held: &HeldLease) {
    let terms = &held.terms;
    let drain = async {
        tokio::select! {
            () = drain_requested(&held.view) => {}
            () = terms.stopping.cancelled() => {}
        }
        sleep(terms.drain_timeout).await;
    };
    let time_out = async {
        match terms.timeout {
            Some(limit) => sleep_until(held.acquired + limit).await,
            None => pending().await,
        }
        // The node signals this once it counts the run as timed out.
        drain_requested(&held.view).await;
    };
    tokio::select! {
        biased;
        () = held.ended.cancelled() => {}
        lost = held.view.lost_or_unconfirmed() => drop(held.lose(lost)),
        () = terms.canceled.cancelled() => drop(held.revoke(LostCause::Released)),
        () = time_out => drop(held.revoke(LostCause::Overran)),
        () = drain => drop(held.revoke(LostCause::Overran)),
    }
}

fn timed_out(problem: &str, leases: &[Arc<HeldLease>]) -> Option<Error> {
    const MAX_LISTED: usize = 10;
    if leases.is_empty() {
        return None;
    }
    let names: Vec<_> = leases.iter().take(MAX_LISTED).map(|lease| lease.name()).collect();
    let more = if leases.len() > MAX_LISTED { ", …" } else { "" };
    let message = format!("{problem}: {}{more}", names.join(", "));
    Some(Error::new(Kind::Timeout, message))
}
