//! Drives a keyspace's shard runner: reads the assignment document, and starts and stops shards to
//! match.

mod backlog;
mod document;
mod runs;
mod stalls;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use coordinator_core::machine::planner::PlannerConfig;
use coordinator_core::machine::shard_runner::{
    ShardRunner, ShardRunnerAction as Action, ShardRunnerConfig, ShardRunnerEvent as Event,
};
use coordinator_core::{
    Backoff, Epoch, FencingToken, Incarnation, Key, Lease, LostCause, MemoryId, Moment,
};
use rand::rngs::StdRng;
use tokio::task::yield_now;
use tokio_util::sync::DropGuard;
use tracing::{debug, info, trace, warn};

use backlog::Backlog;
use document::Read;

use super::Handoff;
use super::served::{ServeRequest, ServedKeyspace, Stop};
use super::shard_lease::{GrantId, Tenure};
use crate::lease::{LeaseState, SharedWindow};
use crate::members::{MembershipState, TrustedIncarnation};
use crate::runtime::call_slot::CallSlot;
use crate::runtime::recovery::Recovery;
use crate::runtime::watch;
use crate::shards::document_cache::DocumentCache;
use crate::shards::list_check::ListCheck;
use crate::shards::planner;

/// Tracks a shard from the time it is granted to this node until it is released.
struct Run {
    state: Arc<LeaseState>,
    item: Option<Arc<str>>,
    /// The incarnation the shard was granted to.
    incarnation: Option<Incarnation>,
    /// When the state machine asked this run to stop. If set, the state machine is waiting for the
    /// run to end.
    end_requested_at: Option<Moment>,
    cause: Option<LostCause>,
    /// Set if the work stopped on its own, either because it finished or because its checkpoint was
    /// fenced. The shard then sits idle until it is revoked, or reported as stalled (O4).
    ended_early: bool,
    /// When the work stopped, if it stopped because it was fenced.
    fenced_at: Option<Moment>,
}

pub(super) struct Driver {
    served: Arc<ServedKeyspace>,
    machine: ShardRunner,
    /// The machine's deadline as of its last step. Computing it visits every run.
    machine_deadline: Option<Moment>,
    membership: watch::Receiver<MembershipState>,
    incarnation: Option<Incarnation>,
    /// Replaced whenever the state machine joins, after all earlier runs have been canceled.
    tenure: Option<Tenure>,
    /// Counts drain and loss signals across all tenures.
    signals: Arc<AtomicU64>,
    store_identity: Option<MemoryId>,
    serving: Option<ServeRequest>,
    /// Keeps this node's planner running while it serves the keyspace.
    planning: Option<DropGuard>,
    /// Set for an item set.
    list_check: Option<Arc<ListCheck>>,
    runs: BTreeMap<GrantId, Run>,
    stalls_checked_at: Moment,
    backlog: Backlog,
    reading: CallSlot<(MemoryId, Read)>,
    /// Whether to read again after the in-flight read, which may have started before the latest
    /// change.
    read_again: bool,
    read_at: Moment,
    known_epoch: Option<Epoch>,
    cache: DocumentCache,
    hint: CallSlot<bool>,
    /// Whether the current or next read was triggered by a hint.
    read_after_hint: bool,
    /// Until when to poll quickly, because hints may still be broken after an outage.
    eager_until: Moment,
    backoff: Backoff,
    recovery: Recovery,
    random: StdRng,
    shutdown: Shutdown,
    /// Whether the member profile lists this keyspace.
    announced_serving: bool,
}

/// Whether the node is shutting down, and what happens to its shards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Shutdown {
    NotBegun,
    /// The shards are handed off to other members.
    ReleaseShards,
    /// The shards stay reserved until the node rejoins (S5). Stuck work can keep the node from
    /// leaving at all (W11), so they are then released at `until`.
    KeepShards {
        until: Option<Moment>,
    },
}

impl Driver {
    pub(super) fn new(served: Arc<ServedKeyspace>) -> Self {
        let context = &served.context;
        let now = context.now();
        served.membership.register_keyspace(&served.keyspace);
        let mut membership = served.membership.state();
        membership.mark_changed();
        Self {
            machine: ShardRunner::new(context.member_id.clone()),
            machine_deadline: None,
            membership,
            incarnation: None,
            tenure: None,
            signals: Arc::default(),
            store_identity: None,
            serving: None,
            planning: None,
            list_check: None,
            runs: BTreeMap::new(),
            stalls_checked_at: now,
            backlog: Backlog::new(now),
            reading: CallSlot::new(),
            read_again: false,
            read_at: now,
            known_epoch: None,
            cache: DocumentCache::default(),
            hint: CallSlot::new(),
            read_after_hint: false,
            eager_until: now,
            backoff: context.retry_backoff(),
            recovery: context.recoveries.running(format!("assignment/{}", served.keyspace)),
            random: context.fork_random(),
            shutdown: Shutdown::NotBegun,
            announced_serving: false,
            served,
        }
    }

    /// Runs until the node stops. Even if the node no longer serves the keyspace, the state machine
    /// must keep acknowledging any document that lists this member.
    ///
    /// Membership changes and deadlines are polled first, since they determine whether shards may
    /// keep running.
    pub(super) async fn run(mut self) {
        loop {
            let context = &self.served.context;
            let deadlines = [self.machine_deadline, self.next_read(), self.next_stall_check()];
            let deadline = deadlines.into_iter().flatten().min();
            let running = self.shutdown == Shutdown::NotBegun;
            let kept_until = match self.shutdown {
                Shutdown::KeepShards { until } => until,
                Shutdown::NotBegun | Shutdown::ReleaseShards => None,
            };
            tokio::select! {
                biased;
                () = context.stopping.cancelled() => break,
                Ok(()) = self.membership.changed() => self.follow_membership(),
                () = context.clock.sleep_until(deadline) => self.tick(),
                () = context.draining.cancelled(), if running => self.drain_for_shutdown(),
                () = context.clock.sleep_until(kept_until), if kept_until.is_some() => {
                    self.shutdown = Shutdown::ReleaseShards;
                }
                () = self.served.commands_added.notified() => self.handle_commands(),
                (identity, response) = self.reading.response() => self.on_read(identity, response),
                may_have_changed = self.hint.response() => self.on_hint(may_have_changed),
                () = self.backlog.leases_dropped(&self.served) => self.collect_dropped_leases(),
                () = yield_now(), if !self.backlog.is_empty() => {
                    self.work_on_backlog();
                    if !self.backlog.is_empty() {
                        // The rest of the loop visits every run, so skip it until the last slice.
                        continue;
                    }
                }
            }
            self.work_on_backlog();
            self.announce();
            self.publish_state();
        }
        for run in self.runs.values() {
            run.state.lose(LostCause::Released);
        }
        if let Some(tenure) = &self.tenure {
            tenure.window.close(LostCause::Released);
        }
        self.serving = None;
        self.served.state.send_modify(|state| state.serving = false);
    }

    fn now(&self) -> Moment {
        self.served.context.now()
    }

    fn dispatch(&mut self, event: Event) {
        let now = self.now();
        trace!(keyspace = %self.served.keyspace, ?event, "shard runner event");
        let actions = self.machine.step(now, event);
        self.perform_all(actions);
    }

    fn perform_all(&mut self, actions: Vec<Action>) {
        self.machine_deadline = self.machine.deadline();
        for action in actions {
            trace!(keyspace = %self.served.keyspace, ?action, "shard runner action");
            self.perform(action);
        }
    }

    fn perform(&mut self, action: Action) {
        let membership = &self.served.membership;
        let keyspace = &self.served.keyspace;
        match action {
            Action::Read => self.reload(),
            Action::Start { shard, token, count } => self.queue_start((shard, token), count),
            Action::Drain { shard, token, .. } => self.end_run((shard, token), None),
            Action::Cancel { shard, token, cause } => self.end_run((shard, token), Some(cause)),
            Action::Report(report) => {
                if let Some(incarnation) = self.incarnation {
                    debug!(%keyspace, epoch = %report.seen, draining = report.draining.len(), "report");
                    membership.report(keyspace, incarnation, report);
                }
            }
            Action::Verified(identity) => membership.mark_verified(keyspace, identity),
            Action::LeaveAndRejoin => {
                warn!(%keyspace, "the store lost an assignment that this node was using; rejoining the group");
                membership.rejoin();
            }
        }
    }

    // Membership changes.

    fn follow_membership(&mut self) {
        let state = self.membership.borrow_and_update().clone();
        match state.incarnation {
            Some(TrustedIncarnation { incarnation, until })
                if self.incarnation == Some(incarnation) =>
            {
                self.dispatch(Event::Trusted(until));
                if let Some(tenure) = &self.tenure
                    && tenure.window.extend(until).is_err()
                {
                    // This driver saw the renewal too late, and expiry is permanent.
                    self.dispatch(Event::MembershipLost(LostCause::Expired));
                }
                if !self.machine.is_member() && self.now() < until {
                    // The membership was renewed in time, but this driver was notified late.
                    // Restart its shards.
                    self.join(incarnation, until);
                }
                if state.store_identity != self.store_identity
                    && let Some(identity) = state.store_identity
                {
                    self.store_identity = Some(identity.clone());
                    self.dispatch(Event::MemoryChanged(identity));
                }
            }
            Some(TrustedIncarnation { incarnation, until }) => {
                if self.tenure.is_some() {
                    self.poll_eagerly();
                }
                self.incarnation = Some(incarnation);
                self.store_identity = state.store_identity;
                self.known_epoch = None;
                self.cache = DocumentCache::default();
                if let Some(identity) = self.store_identity.clone() {
                    // A new incarnation hasn't acted on any document, so there is nothing to
                    // verify.
                    self.served.membership.mark_verified(&self.served.keyspace, identity);
                }
                self.join(incarnation, until);
            }
            None => {
                self.incarnation = None;
                let cause = state.cause.unwrap_or(LostCause::Expired);
                self.dispatch(Event::MembershipLost(cause));
            }
        }
    }

    /// Starts a new tenure. The state machine cancels any runs from the previous one.
    fn join(&mut self, incarnation: Incarnation, until: Moment) {
        self.dispatch(Event::Joined { incarnation, until });
        let served = &self.served;
        let context = &served.context;
        let lease = Lease::new(
            Key::scoped(&context.group, "shard", served.keyspace.as_str()),
            context.member_id.clone(),
            FencingToken::new(incarnation.get()),
            served.store_id.clone(),
        );
        let tenure = Tenure {
            incarnation,
            window: SharedWindow::open(context, lease, until, self.signals.clone()),
            backend: Arc::new(context.backend.clone()),
        };
        if let Some(previous) = self.tenure.replace(tenure) {
            previous.window.close(LostCause::Expired);
        }
    }

    // Commands from the service.

    fn handle_commands(&mut self) {
        let commands = self.served.take_commands();
        self.release_all_dropped();
        if let Some(how) = commands.stop {
            self.stop_serving(how);
        }
        if let Some(request) = commands.serve {
            self.serve(request);
        }
        self.ask_to_move(&commands.given_up);
        if commands.reload {
            self.reload();
        }
    }

    fn serve(&mut self, request: ServeRequest) {
        if self.shutdown != Shutdown::NotBegun {
            return; // The service detects the shutdown on its own.
        }
        let mut config = ShardRunnerConfig::new(request.config.drain_timeout);
        config.overlap = request.handoff() == Handoff::Immediate;
        if request.config.items.is_some() {
            info!(keyspace = %self.served.keyspace, "serving items");
        } else {
            info!(keyspace = %self.served.keyspace, layout = %request.layout, "serving");
        }
        self.list_check = request
            .config
            .items
            .clone()
            .map(|source| ListCheck::new(source, self.served.failing.clone()));
        self.planning = self.start_planner(&request);
        self.serving = Some(request);
        self.served.state.send_modify(|state| {
            state.serving = true;
            state.mismatch = None;
        });
        self.announce();
        // Reread the document, since the last read may predate this service.
        self.reload();
        self.dispatch(Event::Serve(config));
    }

    fn start_planner(&self, request: &ServeRequest) -> Option<DropGuard> {
        let context = &self.served.context;
        let keyspace = self.served.keyspace.clone();
        let settings = &request.config;
        let mut config = PlannerConfig::new(keyspace, request.layout, settings.routing);
        config.handoff = request.handoff();
        config.reshard_interval = settings.reshard_interval;
        config.grace_period = settings.grace_period;
        config.drain_timeout = settings.drain_timeout;
        config.ttl = context.timing.ttl();
        config.items = settings.items.is_some();
        config.stall_limit = settings.stall_limit;
        config.max_document_bytes = self.served.store.max_document_bytes();
        let list_check = self.list_check.clone();
        planner::serve(
            context,
            &self.served.membership,
            config,
            settings.strategy.clone(),
            list_check,
        )
    }

    fn stop_serving(&mut self, how: Stop) {
        let Some(request) = &self.serving else {
            return;
        };
        let within = request.config.drain_timeout;
        info!(keyspace = %self.served.keyspace, "stopped serving");
        self.planning = None;
        self.recovery.clear();
        if how == Stop::Drop {
            for run in self.runs.values() {
                run.state.lose(LostCause::Released);
            }
        }
        // Keep the handler registered for this step, so it can release any shards still in its
        // queue.
        self.dispatch(Event::Drain { within });
        self.serving = None;
        self.announce();
        self.served.state.send_modify(|state| state.serving = false);
    }

    /// Drains the keyspace for shutdown. If this member has a static name and a grace period, the
    /// profile is left unchanged so that its shards stay reserved (S5). Otherwise the shards are
    /// handed off without waiting for the node's other work.
    fn drain_for_shutdown(&mut self) {
        let has_grace_period =
            self.serving.as_ref().is_some_and(|request| !request.config.grace_period.is_zero());
        self.shutdown = if has_grace_period && self.served.context.has_static_name {
            let context = &self.served.context;
            let until = match context.drain_time_left() {
                Some(left) if context.holds_leases => {
                    Some(context.now() + left + context.timing.ttl())
                }
                Some(_) | None => None,
            };
            Shutdown::KeepShards { until }
        } else {
            Shutdown::ReleaseShards
        };
        let within = match &self.serving {
            Some(request) => request.config.drain_timeout,
            None => self.served.context.drain_timeout,
        };
        self.dispatch(Event::Drain { within });
        self.served.state.send_modify(|state| state.serving = false);
    }

    /// Updates the profile to show whether this node can accept shards. New shards can't start
    /// while an earlier incarnation's work is still running, so the node doesn't accept any until
    /// that work stops.
    fn announce(&mut self) {
        let is_serving = match self.shutdown {
            Shutdown::NotBegun => self.serving.is_some(),
            Shutdown::ReleaseShards => false,
            Shutdown::KeepShards { .. } => return,
        };
        let has_leftover_runs = self.runs.values().any(|run| run.incarnation != self.incarnation);
        let accepts_shards = is_serving && !has_leftover_runs;
        if accepts_shards != self.announced_serving {
            self.announced_serving = accepts_shards;
            self.served.membership.set_serving(&self.served.keyspace, accepts_shards);
        }
    }
}

impl ServeRequest {
    fn handoff(&self) -> Handoff {
        match self.layout {
            coordinator_core::Layout::Fixed { .. } => Handoff::Barrier,
            coordinator_core::Layout::Dense => self.config.handoff,
        }
    }
}
