//! Starts, drains and stops shard runs.

use std::mem::{replace, take};
use std::num::NonZeroU16;

use coordinator_core::LostCause;
use tracing::{debug, info, warn};

use super::super::shard_lease::{GrantId, ShardLease, Tenure};
use super::{Driver, Run};
use crate::runtime::failures::Listed;
use crate::telemetry;

impl Driver {
    /// Starts a run, or reports it as ended if the service or membership is gone.
    pub(super) fn start(&mut self, (shard, token): GrantId, count: u16) {
        let (Some(request), Some(count)) = (&self.serving, NonZeroU16::new(count)) else {
            return self.served.lease_dropped((shard, token));
        };
        // The grant is only valid for the incarnation that the state machine knows about. The node
        // may have rejoined since then.
        let trusted = self.served.membership.trusted();
        let is_current = |tenure: &&Tenure| {
            trusted.is_some_and(|trusted| trusted.incarnation == tenure.incarnation)
        };
        let Some(tenure) = self.tenure.as_ref().filter(is_current) else {
            return self.served.lease_dropped((shard, token));
        };

        let item = self.machine.item(shard);
        let lease = ShardLease::new(&self.served, request, (shard, token), count, item, tenure);
        info!(keyspace = %self.served.keyspace, %shard, item = lease.item.as_deref(), %token, "shard owned");
        let run = Run {
            state: lease.state.clone(),
            item: lease.item.clone(),
            incarnation: self.incarnation,
            end_requested_at: None,
            cause: None,
            ended_early: false,
            fenced_at: None,
        };
        self.runs.insert(lease.id(), run);
        self.served.failing.granted(|| lease.work(), &lease.state);
        request.handler.start(lease);
    }

    /// Asks a run to drain, or cancels it if `cause` is set.
    pub(super) fn end_run(&mut self, id: GrantId, cause: Option<LostCause>) {
        let now = self.now();
        if self.backlog.starts.remove(&id).is_some() {
            return self.served.lease_dropped(id);
        }
        let Some(run) = self.runs.get_mut(&id) else {
            return; // The run has already ended, and the state machine will be notified shortly.
        };
        let (shard, token) = id;
        let item = run.item.as_deref();
        run.end_requested_at.get_or_insert(now);
        if let Some(cause) = cause {
            let cause = run.state.lose(cause);
            run.cause = Some(cause);
            if cause == LostCause::Overran {
                warn!(keyspace = %self.served.keyspace, %shard, item, %token, "work exceeded its drain timeout; canceling it");
                let name = self.served.work_name(shard, item);
                self.served.context.cut_short(&name);
            } else {
                info!(keyspace = %self.served.keyspace, %shard, item, %token, %cause, "shard lost");
            }
        } else {
            self.backlog.drains.push_back(run.state.clone());
            debug!(keyspace = %self.served.keyspace, %shard, item, %token, "shard draining");
        }
        // Queue the run only once. A second entry could end a later run with the same token.
        let ended_early = take(&mut run.ended_early);
        if let Some(request) = &self.serving {
            request.handler.withdraw(id);
        }
        if ended_early {
            // The work has already stopped. Queue the event because the state machine is in the
            // middle of a step.
            self.served.lease_dropped(id);
        }
    }

    /// Called after the last reference to a run's lease is dropped. Returns `false` if the shard
    /// stays idle until it is revoked.
    pub(super) fn release(&mut self, id: GrantId) -> bool {
        let now = self.now();
        let (shard, token) = id;
        let Some(run) = self.runs.get_mut(&id) else {
            return true;
        };

        // If the guard noticed the expiry first, record the shard as lost rather than idle so
        // that the state machine handles the loss.
        let lost = run.state.lease().err().map(|lost| lost.cause);
        let failures = &self.served.context.failures;
        let name = || self.served.work_name(shard, run.item.as_deref());
        if lost == Some(LostCause::Expired) {
            run.end_requested_at.get_or_insert(now);
            run.cause.get_or_insert(LostCause::Expired);
        }
        let Some(end_requested_at) = run.end_requested_at else {
            run.ended_early = true;
            // A supervised program drains when it is fenced, and doesn't lose its lease.
            if lost.map_or(run.state.is_draining(), |cause| cause == LostCause::Superseded) {
                run.fenced_at = Some(now);
                let error = "its checkpoint was reset or claimed; waiting for the planner to \
                             reassign it";
                failures.list(&name(), error, Listed::UntilRestart);
            }
            debug!(keyspace = %self.served.keyspace, %shard, %token, "shard is idle");
            return false;
        };
        if lost == Some(LostCause::Superseded) || run.fenced_at.is_some() {
            failures.remove(&name());
        } else if run.cause.is_some() {
            failures.restarted(&name());
        }

        let cause = run.cause.map_or_else(|| "drained".into(), |cause| cause.to_string());
        let keyspace = self.served.keyspace.as_str();
        let labels = [("keyspace", keyspace), ("cause", &cause)];
        telemetry::count(telemetry::HANDOFFS, 1, &labels);
        let seconds = now.since(end_requested_at).as_secs_f64();
        telemetry::observe(telemetry::DRAIN_SECONDS, seconds, &[("keyspace", keyspace)]);
        info!(%keyspace, %shard, item = run.item.as_deref(), %token, %cause, "shard released");

        // Any remaining views and signal futures must report the loss.
        run.state.lose(LostCause::Released);
        self.runs.remove(&id);
        true
    }

    pub(super) fn publish_state(&mut self) {
        let busy = !self.runs.is_empty() || !self.backlog.starts.is_empty();
        let changed =
            self.served.state.send_if_modified(|state| replace(&mut state.busy, busy) != busy);
        if changed && !busy {
            self.served.membership.set_busy(&self.served.keyspace, false);
        }
        #[expect(clippy::cast_precision_loss, reason = "at most 65,535")]
        let owned = self.runs.values().filter(|run| run.end_requested_at.is_none()).count() as f64;
        let keyspace = self.served.keyspace.as_str();
        telemetry::gauge(telemetry::SHARDS_OWNED, owned, &[("keyspace", keyspace)]);
    }
}
