//! Logs a planner's decisions and updates its metrics.

use coordinator_core::machine::planner::{
    EvictCause, PlannedSwap, PlannerEvent as Event, ResignCause, Summary,
};
use coordinator_core::{Epoch, FencingToken, Incarnation, Keyspace, MemberId, Swapped};
use tracing::{debug, info, trace, warn};

use crate::telemetry;

pub(super) struct Reporter {
    keyspace: Keyspace,
    member: MemberId,
    pending_plan: Option<PendingPlan>,
}

/// A plan that the store hasn't answered yet.
struct PendingPlan {
    request: u64,
    summary: Summary,
}

impl Reporter {
    pub(super) fn new(keyspace: Keyspace, member: MemberId) -> Self {
        Self { keyspace, member, pending_plan: None }
    }

    pub(super) fn event(&self, event: &Event) {
        trace!(keyspace = %self.keyspace, event = event_name(event), "planner event");
    }

    pub(super) fn started_planning(&self, token: FencingToken) {
        debug!(keyspace = %self.keyspace, member = %self.member, %token, "planning");
        self.set_planning_gauge(1.0);
    }

    pub(super) fn stopped_planning(&self) {
        self.set_planning_gauge(0.0);
    }

    fn set_planning_gauge(&self, planning: f64) {
        let labels = [("keyspace", self.keyspace.as_str())];
        telemetry::gauge(telemetry::PLANNING, planning, &labels);
    }

    pub(super) fn resigning(&self, cause: &ResignCause) {
        let Self { keyspace, member, .. } = self;
        // A rejection has already been logged with its cause.
        if let ResignCause::Superseded { .. } | ResignCause::Rejected = cause {
            info!(%keyspace, %member, %cause, "no longer planning");
        } else {
            warn!(%keyspace, %member, %cause, "cannot plan; resigning so that another member can try");
        }
    }

    pub(super) fn evicting(&self, member: &MemberId, incarnation: Incarnation, cause: EvictCause) {
        let (label, why) = match cause {
            EvictCause::Overran => ("overran", "it did not release its shards in time"),
            EvictCause::Missing => {
                ("missing", "the store has no record of it, so its shards wait for max_ttl")
            }
        };
        warn!(keyspace = %self.keyspace, %member, %incarnation, cause = why, "evicting");
        let labels = [("keyspace", self.keyspace.as_str()), ("cause", label)];
        telemetry::count(telemetry::EVICTIONS, 1, &labels);
    }

    pub(super) fn planned(&mut self, plan: &PlannedSwap) {
        let summary = plan.summary;
        debug!(
            keyspace = %self.keyspace, token = %plan.token,
            granted = summary.granted, revoked = summary.revoked, freed = summary.freed,
            ended = plan.ended.len(), bytes = plan.document.len(), "plan"
        );
        self.pending_plan = Some(PendingPlan { request: plan.request, summary });
    }

    /// Reports the outcome of the pending plan. `answer` is `None` if the request failed.
    pub(super) fn swap_answered(&mut self, request: u64, answer: Option<&Swapped>) {
        let Some(plan) = self.pending_plan.take_if(|plan| plan.request == request) else {
            return;
        };
        let outcome = match answer {
            Some(Swapped::Stored(_)) => "stored",
            Some(Swapped::Conflict { .. }) => "conflict",
            Some(Swapped::Fenced { .. }) => "fenced",
            Some(Swapped::NotEnded(_)) => "not-ended",
            None => "failed",
        };
        let keyspace = self.keyspace.as_str();
        let labels = [("keyspace", keyspace), ("outcome", outcome)];
        telemetry::count(telemetry::PLANS, 1, &labels);
        if let Some(Swapped::Stored(epoch)) = answer {
            self.stored(*epoch, plan.summary);
        } else {
            debug!(keyspace, outcome, "plan not stored");
        }
    }

    fn stored(&self, epoch: Epoch, summary: Summary) {
        let Summary { granted, revoked, freed, .. } = summary;
        let keyspace = self.keyspace.as_str();
        info!(keyspace, member = %self.member, %epoch, granted, revoked, freed, "assigned");
        for (what, shards) in [("granted", granted), ("revoked", revoked), ("freed", freed)] {
            let labels = [("keyspace", keyspace), ("what", what)];
            telemetry::count(telemetry::SHARDS_PLANNED, shards as u64, &labels);
        }
    }
}

fn event_name(event: &Event) -> &'static str {
    match event {
        Event::Leading { .. } => "leading",
        Event::Lost => "lost",
        Event::Beat { .. } => "beat",
        Event::Changed => "changed",
        Event::LeadAnswered { .. } => "lead-answered",
        Event::LoadAnswered { .. } => "load-answered",
        Event::SnapshotAnswered { .. } => "snapshot-answered",
        Event::SwapAnswered { .. } => "swap-answered",
        Event::EvictAnswered { .. } => "evict-answered",
        Event::Tick => "tick",
    }
}
