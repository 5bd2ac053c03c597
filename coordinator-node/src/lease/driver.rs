//! Drives the lease state machine against a lock backend, with one task per campaign.
//!
//! The state machine decides when to acquire, renew and release, and when the trust window ends.
//! The driver makes the following decisions itself, so the lease model does not cover them:
//!
//! - It pauses the work after an alarm until a new renewal succeeds (P17), and only marks a renewal
//!   as trusted while the work may use the lease (T3).
//! - It remembers the store identity of the last renewal that extended the trust window, and sends
//!   it with the release (I9).
//! - It delays a release until in-flight renewals have completed or timed out (W6).
//! - It fails acquire requests locally while a required guarantee is missing.
//! - It refuses grants in a group that has moved or is partly imported (Z2).
//! - It withdraws campaigns and shortens drain timeouts during shutdown (W8).
//! - It delays a `try_acquire` until this node's pending releases of the same key have completed.

mod failures;
mod polling;
mod requests;
mod term;

use std::sync::Arc;

use coordinator_backend_kit::__private::{Blocked, NewQuarantine};
use coordinator_core::machine::lease::{Action, Config, Event, LeaseMachine, Outcome, Patience};
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{
    Claim, ErrorKind, Holder, LockBackend, LockError, LostCause, MemberId, MemoryId,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{RwLock, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, trace};

use self::failures::Blockage;
use super::long_wait::{Blocker, LongWait};
use super::settings::CampaignConfig;
use super::state::{HeldLease, LeaseState};
use super::term_record::TermRecord;
use crate::errors::AcquireError;
use crate::runtime::active_work::WorkTicket;
use crate::runtime::call_slot::CallSlot;
use crate::runtime::context::Context;
use crate::runtime::leading_gauge::Leading;
use crate::runtime::local_claims::LocalClaim;
use crate::runtime::logins::Request;
use crate::runtime::watch;
use crate::telemetry;

/// The result of a campaign. `None` means that the caller asked not to wait and the lease was
/// already held.
pub(crate) type CampaignResult = Result<Option<HeldLease>, AcquireError>;

/// Starts a campaign immediately, and returns a future for its lease. Dropping the future withdraws
/// the campaign, and the driver releases any grant that arrives later.
pub(crate) fn campaign(
    context: &Arc<Context>,
    locks: &Arc<dyn LockBackend>,
    config: CampaignConfig,
) -> impl Future<Output = CampaignResult> + use<> {
    let name = config.name.clone();
    let (sender, elected) = oneshot::channel();
    let withdraw = CancellationToken::new();
    match context.check_accepts(config.kind, &name) {
        Ok(()) => {
            let driver = Driver::new(context, locks, config, withdraw.clone(), sender);
            // Detach the driver task. It exits when it is done with the lease or when `stopping` is
            // canceled.
            drop(context.tasks.spawn(driver.run()));
        }
        Err(refused) => drop(sender.send(Err(refused))),
    }
    let withdraw = withdraw.drop_guard();
    async move {
        // A driver always responds, unless its task is dropped.
        let response = elected.await.unwrap_or(Err(AcquireError::RuntimeEnded { name }));
        if let Ok(Some(_)) = response {
            withdraw.disarm();
        }
        response
    }
}

struct Reply {
    request: u64,
    /// `None` if the request timed out.
    response: Option<Result<Response, LockError>>,
    /// The transaction that the request waited for, if any.
    blocked: Option<Blocked>,
}

struct Response {
    event: Event,
    /// For a renewal during a quarantine, the store identity that it was applied under.
    identity: Option<MemoryId>,
}

impl From<Event> for Response {
    fn from(event: Event) -> Self {
        Self { event, identity: None }
    }
}

#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Driver {
    context: Arc<Context>,
    config: CampaignConfig,
    machine: LeaseMachine,
    wait: LongWait,
    blockage: Option<Box<Blockage>>,
    /// Whether the store has made a grant that is still waiting for the fence.
    has_blocked_grant: bool,
    /// Whether the campaign has sent an acquire request, so that any further one follows a wait.
    has_asked: bool,
    /// Whether any request has failed, and may therefore still take effect.
    has_failed: bool,
    local_claim: LocalClaim,
    /// This node's earlier claims on the key that are still being released. Only used by
    /// single-attempt campaigns.
    earlier_releases: Vec<CancellationToken>,

    // Store requests.
    locks: Arc<dyn LockBackend>,
    claim: Claim,
    in_flight: FuturesUnordered<BoxFuture<'static, Reply>>,
    /// Waits for a hint that the lease may be free. Canceling it gives up our place in the queue.
    turn: CallSlot<Result<(), LockError>>,
    /// Waits for a hint that the grant may have been lost.
    alarm: CallSlot<Result<(), LockError>>,
    pauses_on_alarm: bool,
    /// Renewals take a read lock and releases take a write lock, so a release is never sent while a
    /// renewal is in flight (W6). Renewals don't block each other, because one sent before an alarm
    /// may never complete.
    renewing: Arc<RwLock<()>>,
    /// The request IDs of the renewals in flight, oldest first.
    renewals: Vec<u64>,

    // Channels to the caller, and later to the guard.
    elected: Option<oneshot::Sender<CampaignResult>>,
    withdraw: CancellationToken,
    work_stopped: CancellationToken,
    drain: mpsc::Receiver<Option<MemberId>>,
    drain_sender: mpsc::Sender<Option<MemberId>>,
    finished: watch::Sender<Option<Outcome>>,

    // Set once the term has started.
    state: Option<Arc<LeaseState>>,
    record: Option<Box<TermRecord>>,
    leading: Option<Leading>,
    work: Option<WorkTicket>,
    pending_release: Option<WorkTicket>,
    lost: bool,
}

impl Driver {
    fn new(
        context: &Arc<Context>,
        locks: &Arc<dyn LockBackend>,
        config: CampaignConfig,
        withdraw: CancellationToken,
        elected: oneshot::Sender<CampaignResult>,
    ) -> Self {
        let mut claim = Claim::new(
            config.key.clone(),
            config.owner.as_ref().unwrap_or(&context.member_id).clone(),
            context.instance,
            context.next_claim(),
            config.timing.ttl(),
        )
        .floor(config.floor);
        claim.survives_restarts = config.survives_restarts;
        let machine = LeaseMachine::new(
            Config {
                claim: claim.clone(),
                trust: context.lease_timing(config.timing),
                patience: config.patience,
                wakes: locks.capabilities().wakes,
                stall_limit: config.stall_limit,
            },
            context.now(),
            context.fork_random(),
        );
        context.clock.check_at_least_every(config.timing.clock_check_interval());

        let (drain_sender, drain) = mpsc::channel(4);
        let earlier_releases = match config.patience {
            Patience::Once => context.claims.being_released(&config.key),
            Patience::Wait => Vec::new(),
        };
        let id = (config.key.clone(), claim.id);
        let work_stopped = CancellationToken::new();
        Self {
            context: context.clone(),
            config,
            machine,
            wait: LongWait::new(context.now()),
            blockage: None,
            has_blocked_grant: false,
            has_asked: false,
            has_failed: false,
            local_claim: context.claims.register(id, withdraw.clone(), work_stopped.clone()),
            earlier_releases,
            locks: locks.clone(),
            claim,
            in_flight: FuturesUnordered::new(),
            turn: CallSlot::new(),
            alarm: CallSlot::new(),
            pauses_on_alarm: locks.capabilities().pauses,
            renewing: Arc::default(),
            renewals: Vec::new(),
            elected: Some(elected),
            withdraw,
            work_stopped,
            drain,
            drain_sender,
            finished: watch::Sender::new(None),
            state: None,
            record: None,
            leading: None,
            work: None,
            pending_release: None,
            lost: false,
        }
    }

    /// Runs the campaign and its term.
    ///
    /// Responses are polled before deadlines, so a renewal that arrived in time is honored. A late
    /// response can't extend the lease, because the state machine checks the clock first. Deadlines
    /// are polled before user requests, so a flood of requests can't delay a deadline.
    async fn run(mut self) {
        if !self.earlier_releases.is_empty() && !self.wait_for_earlier_releases().await {
            return;
        }
        self.dispatch(Event::Tick);

        let mut withdrawn = false;
        let mut stopped = false;
        let mut draining = false;
        while self.finished.borrow().is_none() {
            let waiting = !withdrawn && self.state.is_none();
            let may_warn = waiting && self.config.role.warns_of_long_wait();
            let deadline = [self.machine.deadline(), may_warn.then_some(self.wait.warn_at)]
                .into_iter()
                .flatten()
                .min();
            tokio::select! {
                biased;
                () = self.context.stopping.cancelled() => self.abandon(),
                Some(reply) = self.in_flight.next() => self.handle_reply(reply),
                hint = self.turn.response() => {
                    // If waiting for a hint fails, the state machine falls back to its retry timer.
                    if hint.is_ok() {
                        self.dispatch(Event::Turn);
                    }
                }
                alarm = self.alarm.response() => self.handle_alarm(&alarm),
                () = self.context.clock.sleep_until(deadline) => self.tick(may_warn),
                () = self.work_stopped.cancelled(), if !stopped => {
                    stopped = true;
                    self.dispatch(Event::WorkStopped);
                    self.work = None;
                }
                () = self.withdraw.cancelled(), if waiting => {
                    withdrawn = true;
                    self.turn.cancel();
                    self.dispatch(Event::Withdraw);
                }
                () = self.context.cutoff_for(self.config.kind).cancelled(), if waiting => {
                    self.report_shutdown();
                    self.withdraw.cancel();
                }
                () = self.context.draining.cancelled(), if !draining && self.state.is_some() => {
                    draining = true;
                    self.drain(None);
                }
                Some(next) = self.drain.recv() => {
                    draining |= self.context.draining.is_cancelled();
                    self.drain(next);
                }
            }
        }

        if self.has_blocked_grant && self.state.is_none() {
            Box::pin(self.outlast_blocked_grant()).await;
        }
    }

    /// Waits up to one request timeout for this node's pending releases, so a single attempt
    /// doesn't race with them. Returns `false` if the caller canceled.
    async fn wait_for_earlier_releases(&mut self) -> bool {
        let released = async {
            for release in &self.earlier_releases {
                release.cancelled().await;
            }
        };
        let deadline = self.context.now() + self.config.timing.request_timeout();
        let released = self.context.clock.timeout_at(deadline, released);
        self.withdraw.run_until_cancelled(released).await.is_some()
    }

    fn handle_reply(&mut self, Reply { request, response, blocked }: Reply) {
        if let Some(response) = &response {
            self.context.logins.observe(Request::Lease, response);
        }
        self.record_outcome(response.as_ref(), blocked);
        self.renewals.retain(|renewal| *renewal != request);

        let Response { event, identity } = match response {
            Some(Ok(response)) => response,
            Some(Err(error)) => self.failed(request, Some(error)).into(),
            None => self.failed(request, None).into(),
        };
        if let Event::Held { holder, .. } = &event {
            self.wait.blocker = Blocker::from(holder);
        } else if let Event::Granted { .. } = event {
            self.context.quarantine.record_grant();
        }
        if self.state.is_none() && matches!(event, Event::Held { .. } | Event::Failed { .. }) {
            self.context.admission.record_wait();
            if let Some(refused) = &self.config.refused {
                refused.cancel();
            }
        }

        let outcome = match event {
            Event::Renewed { .. } => Some("renewed"),
            Event::Gone { .. } => Some("lost"),
            Event::Failed { .. } => Some("failed"),
            _ => None,
        };
        if self.state.is_some()
            && let Some(outcome) = outcome
        {
            let labels = [("key", self.config.label.as_str()), ("outcome", outcome)];
            telemetry::count(telemetry::RENEWALS, 1, &labels);
        }

        let is_renewed = matches!(event, Event::Renewed { .. });
        self.dispatch(event);
        // Check the trust window after the response has arrived. If it is open now, then nobody
        // held the lease under an earlier identity since our grant (I9).
        if is_renewed && identity.is_some() && self.is_trusted() {
            self.claim.renewed_under = identity;
        }
    }

    /// Returns the event for a failed request. A timeout counts as an unknown outcome.
    fn failed(&mut self, request: u64, error: Option<LockError>) -> Event {
        self.has_failed = true;
        let kind = error.as_ref().map_or(ErrorKind::Indeterminate, LockError::kind);
        debug!(key = %self.config.key, ?kind, error = error.as_ref().map(ToString::to_string), "lease request failed");
        if let Some(error) = &error {
            self.wait.blocker = Blocker::Error(error.to_string());
        }
        if let ErrorKind::Quarantined { ends_within } = kind {
            self.context.record_quarantine(ends_within);
        }
        // Report the error to the caller if we won't retry. The state machine keeps running so that
        // it can release the lease if the request actually succeeded.
        if kind == ErrorKind::Rejected || self.config.patience == Patience::Once {
            self.report_failure(kind, error);
        }
        Event::Failed { request, kind }
    }

    /// Handles a hint that the grant may have been lost. Sends a renewal to check whether the grant
    /// is still valid.
    fn handle_alarm(&mut self, alarm: &Result<(), LockError>) {
        let is_new_quarantine = matches!(
            alarm,
            Err(LockError::Unavailable { source, .. }) if source.is::<NewQuarantine>()
        );
        if is_new_quarantine {
            // The lease isn't in doubt (I9), but it may be before the renewal completes (P17).
            if let Some(state) = &self.state {
                self.listen(state.lease_info().token);
            }
        } else if self.pauses_on_alarm {
            // Pause on errors too, because without a working alarm we wouldn't notice losing the
            // lease.
            self.pause();
        } else if alarm.is_err() {
            return;
        }
        self.dispatch(Event::Alarm);
    }

    /// Pauses the work until a renewal sent after this point succeeds. Even if the store is now
    /// unreachable, it may have declared this process dead and reassigned the lease.
    fn pause(&mut self) {
        let Some(state) = self.state.clone() else {
            return;
        };
        state.pause();
        info!(key = %self.config.key, token = %state.lease_info().token, "work paused until the store confirms the lease");
        for request in std::mem::take(&mut self.renewals) {
            // Ignore the responses to in-flight renewals, and send a new one now.
            self.dispatch(Event::Failed { request, kind: ErrorKind::Indeterminate });
        }
        self.dispatch(Event::Progress { at: state.last_progress() });
    }

    /// Returns whether the work may use the lease right now.
    fn is_trusted(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.token().is_ok())
    }

    fn tick(&mut self, may_warn: bool) {
        if may_warn && self.context.now() >= self.wait.warn_at {
            self.wait.warn(&self.context, self.config.kind, &self.config.key);
        }
        if let Some(state) = &self.state {
            self.dispatch(Event::Progress { at: state.last_progress() });
        }
        self.dispatch(Event::Tick);
    }

    /// Asks the work to drain for a shutdown or transfer.
    fn drain(&mut self, next: Option<MemberId>) {
        if let Some(record) = &mut self.record {
            record.drain(&self.context, next.as_ref());
        }
        if !self.config.role.is_work() {
            return;
        }
        let within = self.context.drain_limit(self.config.drain_timeout);
        self.dispatch(Event::Drain { within, next });
    }

    /// Returns `ShuttingDown` to the caller, if it is still waiting.
    fn report_shutdown(&mut self) {
        self.respond(Err(AcquireError::ShuttingDown { name: self.config.name.clone() }));
    }

    /// Stops the driver when the node stops. The work may still be running, so the lease is left to
    /// expire instead of being released.
    fn abandon(&mut self) {
        self.lose(LostCause::Overran);
        let by = self.context.now() + LeaseTiming::with_drift(self.config.timing.ttl());
        self.finish(Outcome::Unconfirmed { by });
    }

    fn dispatch(&mut self, event: Event) {
        let now = self.context.now();
        trace!(key = %self.config.key, ?event, "lease event");
        for action in self.machine.step(now, event) {
            trace!(key = %self.config.key, ?action, "lease action");
            self.perform(action);
        }
    }

    /// Performs an action without blocking. Responses arrive later as events.
    fn perform(&mut self, action: Action) {
        match action {
            Action::Acquire { request, floor, deadline } => self.acquire(request, floor, deadline),
            Action::WaitTurn => self.wait_turn(),
            Action::Renew { request, token, deadline } => self.renew(request, token, deadline),
            Action::Release { request, token, next, deadline } => {
                self.release(request, token, next, deadline);
            }
            Action::Elected { token, until } => self.lead(token, until),
            Action::Trust { until } => self.extend_trust(until),
            Action::Drain { deadline } => {
                debug!(key = %self.config.key, within = ?deadline.since(self.context.now()), "draining");
                if let Some(state) = &self.state {
                    state.drain();
                }
            }
            Action::Lose { cause } => self.lose(cause),
            Action::Finish(outcome) => self.finish(outcome),
        }
    }

    fn respond(&mut self, response: CampaignResult) {
        if let Some(elected) = self.elected.take() {
            // If the caller is gone, dropping the result releases the lease.
            drop(elected.send(response));
        }
    }

    fn finish(&mut self, outcome: Outcome) {
        debug!(key = %self.config.key, ?outcome, "campaign finished");
        match outcome {
            Outcome::HeldBy(ref holder) if self.is_own_unreleased_claim(holder) => {
                self.report_unreleased_claim();
            }
            Outcome::HeldBy(_) => self.respond(Ok(None)),
            Outcome::NoAnswer(kind) => self.report_failure(kind, None),
            Outcome::Withdrawn | Outcome::Released | Outcome::Unconfirmed { .. } => {
                self.report_shutdown();
            }
        }
        self.work = None;
        self.pending_release = None;
        self.config.changed.notify_waiters();
        self.finished.send_replace(Some(outcome));
    }

    fn is_own_unreleased_claim(&self, holder: &Holder) -> bool {
        holder.instance == self.context.instance
            && self.earlier_releases.iter().any(|ended| !ended.is_cancelled())
    }
}
