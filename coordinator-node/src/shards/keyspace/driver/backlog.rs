//! Starts, drains and releases shards a slice at a time, so that heartbeats and other tasks keep
//! running while thousands of shards move (S13). Cancellations are never deferred.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::Moment;
use tracing::trace;

use super::super::served::ServedKeyspace;
use super::super::shard_lease::GrantId;
use super::Driver;
use crate::lease::LeaseState;

/// How many shards to start, drain and release before yielding.
const SLICE: usize = 64;

/// Dropped leases accumulate for one millisecond per this many runs. Each batch leads to a report
/// that visits every run, so this limits reports to a small share of the CPU.
const RUNS_PER_MILLISECOND: usize = 256;

/// Work that the driver has yet to do for individual shards.
pub(super) struct Backlog {
    /// Grants that the state machine considers running, each with the keyspace's shard count.
    pub(super) starts: BTreeMap<GrantId, u16>,
    pub(super) drains: VecDeque<Arc<LeaseState>>,
    dropped: VecDeque<GrantId>,
    /// Released runs that the state machine doesn't know about yet.
    ended: Vec<GrantId>,
    /// When to next collect dropped leases.
    collect_at: Moment,
}

impl Backlog {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            starts: BTreeMap::new(),
            drains: VecDeque::new(),
            dropped: VecDeque::new(),
            ended: Vec::new(),
            collect_at: now,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.starts.is_empty() && self.drains.is_empty() && self.dropped.is_empty()
    }

    /// Waits until there are dropped leases to collect. Cancel safe.
    pub(super) async fn leases_dropped(&self, served: &ServedKeyspace) {
        if !self.is_empty() {
            return std::future::pending().await;
        }
        served.context.clock.sleep_until(Some(self.collect_at)).await;
        served.leases_dropped.notified().await;
    }
}

impl Driver {
    pub(super) fn queue_start(&mut self, id: GrantId, count: u16) {
        if self.backlog.starts.is_empty() {
            self.served.membership.set_busy(&self.served.keyspace, true);
            self.served.state.send_modify(|state| state.busy = true);
        }
        self.backlog.starts.insert(id, count);
    }

    pub(super) fn collect_dropped_leases(&mut self) {
        let dropped = self.served.take_dropped_leases();
        self.backlog.dropped.extend(dropped);
        let pause_millis = (self.runs.len() / RUNS_PER_MILLISECOND) as u64;
        self.backlog.collect_at = self.now() + Duration::from_millis(pause_millis);
    }

    /// Works through one slice of the backlog.
    pub(super) fn work_on_backlog(&mut self) {
        self.release_dropped(SLICE);
        let drains = self.backlog.drains.len().min(SLICE);
        for state in self.backlog.drains.drain(..drains) {
            state.drain();
        }
        for _ in 0..SLICE {
            let Some((id, count)) = self.backlog.starts.pop_first() else {
                break;
            };
            self.start(id, count);
        }
    }

    /// Releases every run whose work has stopped, without yielding.
    pub(super) fn release_all_dropped(&mut self) {
        self.collect_dropped_leases();
        self.release_dropped(usize::MAX);
    }

    /// Handles up to `limit` dropped leases, and tells the state machine once none are left.
    fn release_dropped(&mut self, limit: usize) {
        for _ in 0..limit {
            let Some(id) = self.backlog.dropped.pop_front() else {
                break;
            };
            if self.release(id) {
                self.backlog.ended.push(id);
            }
        }
        if !self.backlog.dropped.is_empty() || self.backlog.ended.is_empty() {
            return;
        }
        let now = self.now();
        let ended = std::mem::take(&mut self.backlog.ended);
        trace!(keyspace = %self.served.keyspace, ?ended, "shard runs ended");
        let actions = self.machine.step_ended(now, &ended);
        self.perform_all(actions);
    }
}
