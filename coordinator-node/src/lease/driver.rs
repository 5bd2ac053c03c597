//! Drives one lease machine over a lock backend. A single task sends all requests of a lease, from
//! the campaign to the last reply, so that a late renewal cannot follow the release (W6).

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::machine::lease::{
    Action, Config, Event, Lease as Machine, Outcome, Patience,
};
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{
    BoxError, Claim, ErrorKind, FencingToken, Key, Lease, LockBackend, LockError, LostCause,
    MemberId, Moment,
};
use futures_util::StreamExt;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, trace, warn};

use super::LeaseState;
use super::held::{HeldLease, LeaseHandle};
use super::requests::{Reply, Requests};
use super::term_record::TermRecord;
use crate::active_work::WorkTicket;
use crate::context::Context;
use crate::errors::AcquireError;
use crate::telemetry;
use crate::watch;

/// The configuration of one campaign.
#[derive(Clone)]
pub(crate) struct CampaignConfig {
    pub(crate) key: Key,
    /// The name for users, logs and metrics: `election/scheduler`.
    pub(crate) name: String,
    /// The label in metrics. Its values are few, even where names are many.
    pub(crate) label: String,
    pub(crate) trust: LeaseTiming,
    pub(crate) patience: Patience,
    pub(crate) stall_limit: Option<Duration>,
    pub(crate) drain_timeout: Duration,
    pub(crate) floor: Option<FencingToken>,
    /// Notified when a term begins or ends here, so that observers look at once.
    pub(crate) changed: Arc<Notify>,
}

/// The outcome of a campaign. `None`: the single attempt found the lease held by another.
pub(crate) type CampaignResult = Result<Option<HeldLease>, AcquireError>;

/// Starts a campaign at once, and returns the wait for its lease. Dropping the future withdraws from
/// the queue; if a grant is under way, the driver releases it.
pub(crate) fn campaign(
    context: &Arc<Context>,
    locks: &Arc<dyn LockBackend>,
    config: CampaignConfig,
) -> impl Future<Output = CampaignResult> + use<> {
    let name = config.name.clone();
    let (send, elected) = oneshot::channel();
    let withdraw = CancellationToken::new();
    let driver = Driver::new(context, locks, config, withdraw.clone(), send);
    // The driver ends by itself: its time is limited by the lease's own TTL and by `stopping`.
    drop(context.tasks.spawn(driver.run()));
    let withdraw = withdraw.drop_guard();
    async move {
        let answer = elected.await;
        drop(withdraw);
        answer.unwrap_or(Err(AcquireError::ShuttingDown { name }))
    }
}

struct Driver {
    context: Arc<Context>,
    config: CampaignConfig,
    machine: Machine,
    requests: Requests,
    elected: Option<oneshot::Sender<CampaignResult>>,
    withdraw: CancellationToken,
    work_stopped: CancellationToken,
    drain: mpsc::Receiver<Option<MemberId>>,
    drain_sender: mpsc::Sender<Option<MemberId>>,
    finished: watch::Sender<Option<Outcome>>,
    state: Option<Arc<LeaseState>>,
    record: Option<Box<TermRecord>>,
    work: Option<WorkTicket>,
    pending_release: Option<WorkTicket>,
    error: Option<LockError>,
    started_at: Moment,
    pauses_on_alarm: bool,
    /// The request id of the last renewal that was sent.
    last_renewal: Option<u64>,
    lost: bool,
    done: bool,
}

impl Driver {
    fn new(
        context: &Arc<Context>,
        locks: &Arc<dyn LockBackend>,
        config: CampaignConfig,
        withdraw: CancellationToken,
        elected: oneshot::Sender<CampaignResult>,
    ) -> Self {
        let claim = Claim::new(
            config.key.clone(),
            context.member_id.clone(),
            context.instance,
            context.next_claim(),
            config.trust.ttl(),
        )
        .floor(config.floor);
        let machine = Machine::new(
            Config {
                claim: claim.clone(),
                trust: config.trust,
                patience: config.patience,
                wakes: locks.capabilities().wakes,
                stall_limit: config.stall_limit,
            },
            context.now(),
            context.fork_random(),
        );
        let interval = config.trust.clock_check_interval();
        context.clock.check_at_least_every(interval);
        let requests = Requests::new(context, locks, claim, config.label.clone());
        let (drain_sender, drain) = mpsc::channel(4);
        Self {
            context: context.clone(),
            config,
            machine,
            requests,
            elected: Some(elected),
            withdraw,
            work_stopped: CancellationToken::new(),
            drain,
            drain_sender,
            finished: watch::Sender::new(None),
            state: None,
            record: None,
            work: None,
            pending_release: None,
            error: None,
            started_at: context.now(),
            pauses_on_alarm: locks.capabilities().pauses,
            last_renewal: None,
            lost: false,
            done: false,
        }
    }

    /// Biased: answers come before deadlines, so that a renewal that arrived in time counts. A late
    /// one extends nothing, because the machine checks the clock first. Deadlines come before the
    /// requests of users, because they must be kept however many of those arrive.
    async fn run(mut self) {
        let (mut withdrawn, mut stopped, mut draining) = (false, false, false);
        self.dispatch(Event::Tick);
        while !self.done {
            let deadline = self.machine.deadline();
            tokio::select! {
                biased;
                () = self.context.stopping.cancelled() => self.abandon(),
                Some(reply) = self.requests.in_flight.next() => self.handle_reply(reply),
                hint = self.requests.turn.answer() => {
                    // Without a hint, the machine retries by its own timer.
                    if hint.is_ok() {
                        self.dispatch(Event::Turn);
                    }
                }
                alarm = self.requests.alarm.answer() => self.handle_alarm(&alarm),
                () = self.context.clock.sleep_until(deadline) => self.tick(),
                () = self.work_stopped.cancelled(), if !stopped => {
                    stopped = true;
                    self.dispatch(Event::WorkStopped);
                    self.work = None;
                }
                () = self.withdraw.cancelled(), if !withdrawn && self.state.is_none() => {
                    withdrawn = true;
                    self.requests.turn.cancel();
                    self.dispatch(Event::Withdraw);
                }
                () = self.context.draining.cancelled(), if !draining => {
                    draining = true;
                    self.drain(None);
                }
                Some(next) = self.drain.recv() => {
                    draining |= self.context.draining.is_cancelled();
                    self.drain(next);
                }
            }
        }
    }

    fn handle_reply(&mut self, reply: Reply) {
        self.log_reply(&reply);
        self.error = reply.error.or(self.error.take());
        // The caller is told if the store refused for good, or if the campaign makes only one
        // attempt. The machine goes on, and releases what may have been granted.
        if let Event::Failed { kind, .. } = reply.event
            && self.state.is_none()
            && (kind == ErrorKind::Rejected || self.config.patience == Patience::Once)
        {
            self.report_failure(kind);
        }
        self.dispatch(reply.event);
    }

    /// Handles the store's hint that the grant may have ended: a renewal finds out.
    fn handle_alarm(&mut self, alarm: &Result<(), LockError>) {
        if self.pauses_on_alarm {
            // Pauses on an error, too: without an alarm, a loss would go unnoticed.
            self.pause();
        } else if alarm.is_err() {
            return;
        }
        self.dispatch(Event::Alarm);
    }

    /// Pauses the work until a renewal succeeds that is sent from now on. The store may have taken
    /// this process for dead, and may have granted the lease to another. An unreachable store
    /// proves nothing: it may have granted the lease just before.
    fn pause(&mut self) {
        let Some(state) = self.state.clone() else {
            return;
        };
        state.pause();
        info!(key = %self.config.key, token = %state.lease_info().token, "paused until a renewal is answered");
        if let Some(request) = self.last_renewal.take() {
            // If this renewal is unanswered, its answer no longer counts, and the next one is sent
            // now.
            let kind = ErrorKind::Indeterminate;
            self.dispatch(Event::Failed { request, kind });
        }
        let at = state.last_progress();
        self.dispatch(Event::Progress { at });
    }

    fn tick(&mut self) {
        if let Some(state) = &self.state {
            let at = state.last_progress();
            self.dispatch(Event::Progress { at });
        }
        self.dispatch(Event::Tick);
    }

    /// Asks the work to finish, for a shutdown or a transfer. A campaign without a lease is
    /// withdrawn when the node shuts down.
    fn drain(&mut self, next: Option<MemberId>) {
        if let Some(record) = &mut self.record {
            record.drain(&self.context, next.as_ref());
        }
        if self.state.is_some() {
            let within = self.config.drain_timeout;
            return self.dispatch(Event::Drain { within, next });
        }
        if self.context.draining.is_cancelled() {
            let name = self.config.name.clone();
            self.answer(Err(AcquireError::ShuttingDown { name }));
            self.dispatch(Event::Withdraw);
        }
    }

    /// Ends the driver because the node stops. Work that did not end in time may still run, so the
    /// lease is not released: it expires by itself.
    fn abandon(&mut self) {
        self.lose(LostCause::Overran);
        let by = self.context.now() + LeaseTiming::with_drift(self.config.trust.ttl());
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

    /// Starts a request. Its answer arrives as an event of its own.
    fn perform(&mut self, action: Action) {
        match action {
            Action::Acquire {
                request,
                floor,
                deadline,
            } => self.requests.acquire(request, floor, deadline),
            Action::WaitTurn => self.requests.wait_turn(),
            Action::Renew {
                request,
                token,
                deadline,
            } => {
                self.last_renewal = Some(request);
                let trusted = self.state.as_ref().is_some_and(|state| !state.is_paused());
                self.requests.renew(request, token, deadline, trusted);
            }
            Action::Release {
                request,
                token,
                next,
                deadline,
            } => self.requests.release(request, token, next, deadline),
            Action::Elected { token, until } => self.lead(token, until),
            Action::Trust { until } => self.extend_trust(until),
            Action::Drain { deadline } => {
                debug!(key = %self.config.key, in_ = ?deadline.since(self.context.now()), "draining");
                if let Some(state) = &self.state {
                    state.drain();
                }
            }
            Action::Lose { cause } => self.lose(cause),
            Action::Finish(outcome) => self.finish(outcome),
        }
    }

    fn extend_trust(&mut self, until: Moment) {
        let Some(state) = &self.state else { return };
        if let Err(lost) = state.extend(until) {
            // The guard saw the end of trust between our reading of the clock and now.
            return self.dispatch(Event::TrustEnded { cause: lost.cause });
        }
        if state.is_paused() {
            state.resume();
            info!(key = %self.config.key, "resumed");
        }
        // Listens again only after a renewal was answered, so that a false alarm costs at most one
        // renewal.
        self.requests.listen(state.lease_info().token);
    }

    /// Logs and counts an answer.
    fn log_reply(&mut self, reply: &Reply) {
        let outcome = match &reply.event {
            Event::Renewed { .. } => "renewed",
            Event::Gone { .. } => "lost",
            Event::Failed { .. } => "failed",
            _ => "",
        };
        if self.state.is_some() && !outcome.is_empty() {
            let labels = [("key", self.config.label.as_str()), ("outcome", outcome)];
            telemetry::count(telemetry::RENEWALS, 1, &labels);
        }
        if let Event::Failed { kind, .. } = reply.event {
            let error = reply.error.as_ref().map(ToString::to_string);
            debug!(key = %self.config.key, ?kind, error, "no answer");
        }
    }

    /// Reports the store's last error to a caller that still waits.
    fn report_failure(&mut self, kind: ErrorKind) {
        let name = self.config.name.clone();
        let source: BoxError = match self.error.take() {
            Some(error) => Box::new(error),
            None => "the store did not answer in time".into(),
        };
        self.answer(Err(if kind == ErrorKind::Rejected {
            AcquireError::Rejected { name, source }
        } else {
            AcquireError::Unavailable { name, source }
        }));
    }

    fn answer(&mut self, answer: CampaignResult) {
        if let Some(elected) = self.elected.take() {
            // If the caller has given up, the lease in the answer is dropped, and thereby released.
            drop(elected.send(answer));
        }
    }

    fn lead(&mut self, token: FencingToken, until: Moment) {
        let (context, config) = (&self.context, &self.config);
        let (key, member) = (&config.key, &context.member_id);
        let waited = context.now().since(self.started_at);
        info!(group = %context.group, %member, %key, %token, ?waited, "elected");
        let labels = [("key", config.label.as_str())];
        telemetry::count(telemetry::TERMS, 1, &labels);
        telemetry::gauge(telemetry::LEADING, 1.0, &labels);
        telemetry::observe(telemetry::ACQUIRE_SECONDS, waited.as_secs_f64(), &labels);
        let (store, clock) = (self.requests.locks.store(), context.clock.clone());
        let lease = Lease::new(key.clone(), member.clone(), token, store);
        let state = LeaseState::new(lease, clock, config.stall_limit, until);
        let state = Arc::new(state.keeping(&context.backend));
        self.requests.turn.cancel();
        self.requests.listen(token);
        let ttl = config.trust.ttl();
        self.work = Some(context.work.begin(&config.name, config.drain_timeout));
        self.pending_release = Some(context.pending_releases.begin(&config.name, ttl));
        self.record = TermRecord::begin(context, state.lease_info());
        self.state = Some(state.clone());
        self.config.changed.notify_waiters();
        self.answer(Ok(Some(HeldLease {
            state,
            handle: LeaseHandle {
                drain: self.drain_sender.clone(),
                finished: self.finished.subscribe(),
            },
            work_stopped: Arc::new(self.work_stopped.clone().drop_guard()),
            ttl,
            _backend: self.requests.locks.clone(),
        })));
        if self.context.draining.is_cancelled() {
            self.drain(None);
        }
    }

    /// Ends the term, once. The first cause counts (W6), even if the guard saw it before the
    /// driver.
    fn lose(&mut self, cause: LostCause) {
        let Some(state) = &self.state else { return };
        if std::mem::replace(&mut self.lost, true) {
            return;
        }
        self.requests.alarm.cancel();
        let cause = state.lose(cause);
        if let Some(record) = self.record.take() {
            record.end(&self.context, cause);
        }
        let CampaignConfig { key, label, .. } = &self.config;
        let token = state.lease_info().token;
        let (group, member) = (&self.context.group, &self.context.member_id);
        if cause == LostCause::Overran {
            warn!(%group, %member, %key, %token, "still busy at its drain timeout: it is cut short");
            self.context.cut_short(&self.config.name);
        } else {
            info!(%group, %member, %key, %token, %cause, "lost");
        }
        let cause = cause.to_string();
        let labels = [("key", label.as_str()), ("cause", &cause)];
        telemetry::count(telemetry::TERMS_LOST, 1, &labels);
        telemetry::gauge(telemetry::LEADING, 0.0, &[("key", label)]);
        self.config.changed.notify_waiters();
    }

    fn finish(&mut self, outcome: Outcome) {
        debug!(key = %self.config.key, ?outcome, "campaign finished");
        // A caller that still waits is told why the campaign ended.
        match outcome {
            Outcome::HeldBy(_) => self.answer(Ok(None)),
            Outcome::NoAnswer(kind) => self.report_failure(kind),
            Outcome::Withdrawn | Outcome::Released | Outcome::Unconfirmed { .. } => {
                let name = self.config.name.clone();
                self.answer(Err(AcquireError::ShuttingDown { name }));
            }
        }
        self.work = None;
        self.pending_release = None;
        self.config.changed.notify_waiters();
        self.finished.send_replace(Some(outcome));
        self.done = true;
    }
}
