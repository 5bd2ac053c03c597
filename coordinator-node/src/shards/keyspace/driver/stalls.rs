//! Detects work that has stopped making progress (N4).

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_core::{Moment, Work};
use tracing::warn;

use super::super::shard_lease::GrantId;
use super::{Driver, Run};
use crate::runtime::failures::Listed;

/// Each check visits every run, so checks are periodic instead of following each run's deadline.
const CHECKS_PER_LIMIT: u32 = 4;
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A planner can take one TTL to read a restart, and then waits another for its operator (O4).
const FENCED_TTLS: u32 = 3;

impl Driver {
    pub(super) fn next_stall_check(&self) -> Option<Moment> {
        let interval = (self.stall_limit()? / CHECKS_PER_LIMIT).max(MIN_CHECK_INTERVAL);
        Some(self.stalls_checked_at + interval)
    }

    pub(super) fn cancel_stalled(&mut self, now: Moment) {
        let Some(limit) = self.stall_limit() else {
            return;
        };
        self.stalls_checked_at = now;
        // Work that has finished hasn't stalled.
        self.release_all_dropped();
        let context = &self.served.context;
        let mut stalled = BTreeSet::new();
        for (&(shard, token), run) in
            self.runs.iter().filter(|(_, run)| run.has_stalled(now, limit))
        {
            let name = self.served.work_name(shard, run.item.as_deref());
            let error = format!("canceled after making no progress for {limit:?} (stall_limit)");
            warn!(%name, %error, "work stalled");
            context.failures.list(&name, &error, Listed::UntilRestart);
            let work = run.item.as_deref().map_or(shard.into(), Work::from);
            self.served.failing.failed(work, &run.state, &error, context.timing.ttl());
            stalled.insert((shard, token));
        }
        self.ask_to_move(&stalled);
    }

    /// Asks for new grants for fenced work that the planner hasn't restarted. The store may have
    /// lost the reset that fenced it before this member read any of its assignments (O4).
    pub(super) fn replace_fenced(&mut self, now: Moment) {
        let limit = self.served.context.timing.ttl() * FENCED_TTLS;
        let is_forgotten = |run: &Run| run.fenced_at.is_some_and(|at| now.since(at) >= limit);
        let forgotten = self.runs.iter().filter(|(_, run)| is_forgotten(run));
        self.ask_to_move(&forgotten.map(|(id, _)| *id).collect());
    }

    /// Cancels runs, which restart here after a TTL unless the planner has moved them.
    pub(super) fn ask_to_move(&mut self, runs: &BTreeSet<GrantId>) {
        if !runs.is_empty() {
            let now = self.now();
            let ttl = self.served.context.timing.ttl();
            let actions = self.machine.step_stalled(now, runs, now + ttl);
            self.perform_all(actions);
        }
    }

    fn stall_limit(&self) -> Option<Duration> {
        self.serving.as_ref()?.config.stall_limit
    }
}

impl Run {
    /// Draining work is subject to the drain timeout instead.
    fn has_stalled(&self, now: Moment, limit: Duration) -> bool {
        let is_running = self.end_requested_at.is_none() && !self.ended_early;
        is_running && now.since(self.state.last_progress()) > limit
    }
}
