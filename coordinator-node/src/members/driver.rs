//! Drives the membership state machine against a membership store.

mod outages;
mod requests;
mod snapshots;
mod startup;

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::membership::{
    BeatAnswer, JoinAnswer, Membership as Machine, MembershipAction as Action,
    MembershipEvent as Event,
};
use coordinator_core::{
    ErrorKind, HeartbeatOutcome, Incarnation, Joined, Leave, LostCause, MemberState,
    MembershipError, MembershipStore, MemoryId, Moment, Snapshot, Versions,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tracing::{debug, info, trace, warn};

use outages::Outages;
use requests::Reply;

use super::{Membership, MembershipRequest, MembershipState, TrustedIncarnation};
use crate::errors::StartError;
use crate::runtime::call_slot::CallSlot;
use crate::runtime::recovery::Recovery;
use crate::telemetry;

pub(super) struct Driver {
    shared: Arc<Membership>,
    store: Arc<dyn MembershipStore>,
    machine: Machine,
    requests: FuturesUnordered<BoxFuture<'static, Reply>>,
    started: Option<oneshot::Sender<Result<(), StartError>>>,
    recovery: Recovery,
    began: Moment,
    /// When the store last confirmed this membership. Initially the start time, so an outage during
    /// startup is detected too.
    last_confirmed: Moment,
    /// When the store last responded. Startup fails if the store then stays unresponsive for a full
    /// trust window.
    last_response_at: Moment,
    stored_profile: Option<StoredProfile>,
    known_versions: Versions,
    /// The number of live members in the latest snapshot.
    live_members: u32,
    /// The store's new identity after a change. It remains unverified until every keyspace has
    /// reread its assignment document.
    unverified_identity: Option<MemoryId>,
    hint: CallSlot<bool>,
    /// When to resume listening for hints. The delay grows with `idle_hints`, the number of
    /// consecutive hints without a relevant change. A node without a planner doesn't fetch reports,
    /// so a changed report keeps triggering spurious hints until something else changes.
    listen_at: Moment,
    idle_hints: u32,
    /// Delay between receiving a hint and querying the store.
    hint_delay: Duration,
    /// When a member of the latest snapshot could expire without a notification, or when to retry a
    /// failed check for that.
    expiry_check_at: Option<Moment>,
    reading_snapshot: bool,
    outages: Outages,
    done: bool,
}

/// The profile version last written to the store, and the store's identity at the time. If the
/// store loses recent writes, the profile may revert to an older version.
#[derive(PartialEq)]
struct StoredProfile {
    identity: MemoryId,
    version: u64,
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Membership>,
        store: Arc<dyn MembershipStore>,
        started: oneshot::Sender<Result<(), StartError>>,
    ) -> Self {
        let context = &shared.context;
        let now = context.now();
        Self {
            machine: Machine::new(context.heartbeat_timing(), context.fork_random(), now),
            store,
            requests: FuturesUnordered::new(),
            started: Some(started),
            recovery: context.recoveries.starting("membership"),
            began: now,
            last_confirmed: now,
            last_response_at: now,
            stored_profile: None,
            known_versions: Versions::default(),
            live_members: 0,
            unverified_identity: None,
            hint: CallSlot::new(),
            listen_at: now,
            idle_hints: 0,
            hint_delay: Duration::ZERO,
            expiry_check_at: None,
            reading_snapshot: false,
            outages: Outages::default(),
            done: false,
            shared,
        }
    }

    /// Runs the driver's event loop. Responses are polled before deadlines because they may extend
    /// the trust window.
    pub(super) async fn run(mut self) {
        self.dispatch(Event::Tick);
        while !self.done {
            let context = &self.shared.context;
            let deadline = self.deadline();
            tokio::select! {
                biased;
                () = context.stopping.cancelled() => break,
                Some(reply) = self.requests.next() => reply(&mut self),
                () = context.clock.sleep_until(deadline) => self.tick(),
                () = self.shared.requested.notified() => self.handle_requests(),
                may_have_changed = self.hint.response() => self.on_hint(may_have_changed),
            }
        }
        self.update_state(|state| {
            state.incarnation = None;
            state.cause.get_or_insert(LostCause::Released);
        });
    }

    fn deadline(&self) -> Option<Moment> {
        let listen = self.hint.is_idle().then_some(self.listen_at);
        [self.machine.deadline(), listen, self.next_expiry_check()].into_iter().flatten().min()
    }

    fn tick(&mut self) {
        let now = self.shared.context.now();
        if self.hint.is_idle() && now >= self.listen_at {
            self.listen();
        }
        if self.next_expiry_check().is_some_and(|at| now >= at) {
            self.read_snapshot();
        }
        self.dispatch(Event::Tick);
        self.check_start_failure(None);
    }

    /// Handles all requests since the last wake-up.
    fn handle_requests(&mut self) {
        let mut pending = self.shared.pending.lock();
        let verified = self
            .unverified_identity
            .as_ref()
            .is_some_and(|identity| pending.all_verified(identity));
        let heartbeat_soon = pending.requests.remove(&MembershipRequest::HeartbeatSoon);
        let rejoin = pending.requests.remove(&MembershipRequest::Rejoin);
        let abandon = pending.requests.remove(&MembershipRequest::Abandon);
        let leave = pending.requests.contains(&MembershipRequest::Leave);
        drop(pending);

        if verified && let Some(identity) = self.unverified_identity.take() {
            self.dispatch(Event::DocumentsRead(identity));
        }
        if rejoin {
            self.dispatch(Event::Rejoin);
        }
        if abandon {
            self.abandon();
        }
        self.check_work_gone();
        if heartbeat_soon {
            self.dispatch(Event::Urge);
        }
        if leave {
            self.dispatch(Event::Leave);
        }
    }

    /// Lets an abandoned incarnation leave if none of its shards are still running.
    fn check_work_gone(&mut self) {
        let is_idle = self.shared.pending.lock().all_idle();
        if is_idle {
            self.dispatch(Event::WorkGone);
        }
    }

    fn dispatch(&mut self, event: Event) {
        let now = self.shared.context.now();
        trace!(member = %self.shared.context.member_id, ?event, "membership event");
        for action in self.machine.step(now, event) {
            trace!(member = %self.shared.context.member_id, ?action, "membership action");
            self.perform(now, action);
        }
    }

    /// Rejoins as the machine does after data loss, but reports the real cause.
    fn abandon(&mut self) {
        let now = self.shared.context.now();
        for mut action in self.machine.step(now, Event::Rejoin) {
            if let Action::Ended { cause } = &mut action {
                *cause = LostCause::Expired;
            }
            self.perform(now, action);
        }
    }

    /// Performs an action without blocking. Responses arrive later as events.
    fn perform(&mut self, now: Moment, action: Action) {
        match action {
            Action::Join { request, floor } => self.join(now, request, floor),
            Action::Beat { request, incarnation, beat } => {
                self.send_heartbeat(now, request, incarnation, beat);
            }
            Action::Leave { request, incarnation } => self.leave(now, request, incarnation),
            Action::Entered { incarnation, until, memory: identity } => {
                self.begin_incarnation(incarnation, until, identity);
            }
            Action::Trusted { until } => self.update_state(|state| {
                if let Some(trusted) = &mut state.incarnation {
                    trusted.until = until;
                }
            }),
            Action::Ended { cause } => self.end_incarnation(cause),
            Action::ReadDocuments(identity) => self.read_documents(identity),
            Action::Duplicate => self.report_duplicate_name(),
            Action::Left => {
                info!(member = %self.shared.context.member_id, group = %self.shared.context.group, "left");
                self.done = true;
                self.update_state(|state| state.left = true);
            }
        }
    }

    fn on_leave_response(&mut self, request: u64, answer: &Result<Leave, MembershipError>) {
        if let Err(error) = answer {
            debug!(error = %error, "leave request failed");
        }
        // Any successful response means the incarnation has ended, whether just now or earlier.
        let confirmed = answer.is_ok();
        self.dispatch(Event::LeaveAnswered { request, confirmed });
    }

    fn on_join_response(
        &mut self,
        request: u64,
        profile_version: u64,
        answer: Result<Joined, MembershipError>,
    ) {
        let (answer, snapshot, error) = match answer {
            Ok(Joined::Member { incarnation, memory: identity, snapshot }) => {
                self.confirm();
                let expires_in = self.own_expiry(&snapshot, incarnation);
                self.stored_profile =
                    Some(StoredProfile { identity: identity.clone(), version: profile_version });
                let answer = JoinAnswer::Member { incarnation, memory: identity, expires_in };
                (answer, Some(snapshot), None)
            }
            Ok(Joined::Taken(incumbent)) => {
                info!(member = %incumbent.id, "member name is in use; waiting for the other process to leave or expire");
                let expires_in = match incumbent.state {
                    MemberState::Live { expires_in, .. } => expires_in,
                    MemberState::Due | MemberState::Ended { .. } => Duration::ZERO,
                };
                let answer = JoinAnswer::Taken {
                    incarnation: incumbent.incarnation,
                    beat: incumbent.beat,
                    expires_in,
                };
                (answer, None, None)
            }
            Err(error) => (JoinAnswer::Failed(error.kind()), None, Some(error)),
        };

        // A quarantine error doesn't count toward the startup timeout, since the store is
        // responding and reports when the quarantine will end (I2, I5).
        if matches!(error, None | Some(MembershipError::Quarantined { .. })) {
            self.last_response_at = self.shared.context.now();
        }
        match &error {
            None => self.recovery.succeeded(),
            Some(error) if self.started.is_none() => self.recovery.failed(error.kind(), error),
            Some(_) => {}
        }
        self.known_versions = Versions::default();
        self.dispatch(Event::JoinAnswered { request, answer });
        self.check_work_gone();
        if let Some(snapshot) = snapshot {
            self.apply_snapshot(snapshot);
            self.check_admission();
            self.report_started();
        }
        if let Some(error) = error {
            debug!(error = %error, "failed to join");
            self.join_failed(error);
        }
    }

    /// Returns the time until our incarnation expires, according to the store. If the join was
    /// retried, the TTL may have started at the first attempt.
    fn own_expiry(&self, snapshot: &Snapshot, incarnation: Incarnation) -> Duration {
        let context = &self.shared.context;
        let Some(member) = snapshot.get(&context.member_id, incarnation) else {
            return context.timing.ttl();
        };
        match member.state {
            MemberState::Live { evicted: false, expires_in } => expires_in,
            // Don't trust the new incarnation. The state machine rejoins once that incarnation has
            // definitely ended.
            MemberState::Live { .. } | MemberState::Due | MemberState::Ended { .. } => {
                Duration::ZERO
            }
        }
    }

    /// Records that the store has confirmed this membership. If this ends an outage, other members
    /// may have been affected too, so local planners wait one TTL before declaring any of them dead
    /// (G4).
    fn confirm(&mut self) {
        let context = &self.shared.context;
        let now = context.now();
        let previously_confirmed = std::mem::replace(&mut self.last_confirmed, now);
        if now.since(previously_confirmed) >= context.timing.ttl() {
            self.update_state(|state| state.reconnected_at = Some(now));
        }
    }

    fn on_heartbeat_response(
        &mut self,
        request: u64,
        incarnation: Incarnation,
        sent_profile_version: Option<u64>,
        answer: Result<HeartbeatOutcome, MembershipError>,
    ) {
        self.record_heartbeat(answer.as_ref().err());
        let is_current = self.incarnation() == Some(incarnation);
        let (answer, snapshot, outcome) = match answer {
            Ok(HeartbeatOutcome::Alive { memory: identity, news: snapshot }) => {
                self.confirm();
                self.record_identity(&identity);
                if is_current && let Some(profile_version) = sent_profile_version {
                    self.record_stored_profile(&identity, profile_version);
                }
                (BeatAnswer::Alive { memory: identity }, snapshot, "alive")
            }
            Ok(HeartbeatOutcome::Expired) => (BeatAnswer::Expired, None, "expired"),
            Ok(HeartbeatOutcome::Evicted) => (BeatAnswer::Evicted, None, "evicted"),
            Err(error) => (BeatAnswer::Failed(error.kind()), None, "failed"),
        };
        telemetry::count(telemetry::HEARTBEATS, 1, &[("outcome", outcome)]);

        let is_alive = matches!(answer, BeatAnswer::Alive { .. });
        self.dispatch(Event::BeatAnswered { request, answer });
        if is_alive && is_current {
            self.check_admission();
            if let Some(snapshot) = snapshot {
                self.apply_snapshot(snapshot);
            }
        }
    }

    /// Reports a heartbeat's outcome. Failed heartbeats are retried several times per second, so
    /// only the first is logged here.
    fn record_heartbeat(&self, error: Option<&MembershipError>) {
        let Some(error) = error else {
            return self.recovery.succeeded();
        };
        let is_outage = matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate);
        if is_outage && !self.recovery.is_failing() {
            warn!(member = %self.shared.context.member_id, %error, "heartbeat failed");
        }
        self.recovery.failed(error.kind(), error);
    }

    /// Resets the known versions when the store identity changes, because versions can go backward
    /// after a failover.
    fn record_identity(&mut self, identity: &MemoryId) {
        let previous = self.shared.state.borrow().store_identity.clone();
        if previous.is_some_and(|previous| previous != *identity) {
            self.known_versions = Versions::default();
        }
    }

    /// Records the latest profile version stored under this identity. Responses may arrive out of
    /// order.
    fn record_stored_profile(&mut self, identity: &MemoryId, profile_version: u64) {
        let is_newer = match &self.stored_profile {
            Some(stored) => stored.identity != *identity || stored.version < profile_version,
            None => true,
        };
        if is_newer {
            self.stored_profile =
                Some(StoredProfile { identity: identity.clone(), version: profile_version });
        }
    }

    fn begin_incarnation(&mut self, incarnation: Incarnation, until: Moment, identity: MemoryId) {
        let context = &self.shared.context;
        info!(member = %context.member_id, group = %context.group, %incarnation, "joined");
        self.unverified_identity = None;
        self.update_state(|state| {
            *state = MembershipState {
                incarnation: Some(TrustedIncarnation { incarnation, until }),
                cause: None,
                store_identity: Some(identity),
                left: false,
                isolated: false,
                is_duplicate: false,
                reconnected_at: state.reconnected_at,
            };
        });
    }

    fn end_incarnation(&mut self, cause: LostCause) {
        let context = &self.shared.context;
        if cause == LostCause::Released {
            debug!(member = %context.member_id, "leaving");
        } else {
            warn!(member = %context.member_id, group = %context.group, %cause, "membership lost");
        }
        let label = cause.to_string();
        telemetry::count(telemetry::MEMBERSHIPS_LOST, 1, &[("cause", &label)]);
        self.unverified_identity = None;
        self.update_state(|state| {
            state.incarnation = None;
            state.cause = Some(cause);
        });
        // The state machine is now waiting for the old incarnation's work to stop. Trigger a check
        // in case the work has already stopped.
        self.shared.requested.notify_one();
    }

    fn read_documents(&mut self, identity: MemoryId) {
        warn!(member = %self.shared.context.member_id, %identity, "the store identity has changed");
        self.known_versions = Versions::default();
        self.unverified_identity = Some(identity.clone());
        self.update_state(|state| state.store_identity = Some(identity));
        // If there are no keyspaces, verification completes immediately.
        self.shared.requested.notify_one();
    }

    fn incarnation(&self) -> Option<Incarnation> {
        self.machine.life().map(|(incarnation, _)| incarnation)
    }

    fn update_state(&self, change: impl FnOnce(&mut MembershipState)) {
        self.shared.state.send_modify(change);
        let current = self.shared.state.borrow().incarnation;
        self.shared
            .context
            .admission
            .set_membership(current.map(|trusted| (trusted.incarnation, trusted.until)));
    }
}
