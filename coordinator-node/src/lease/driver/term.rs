//! Starts, extends and ends a term, and updates its guard and observers.

use std::sync::Arc;

use coordinator_core::machine::lease::Event;
use coordinator_core::{FencingToken, Lease, LostCause, Moment};
use tracing::{debug, info, warn};

use super::Driver;
use crate::lease::settings::CampaignConfig;
use crate::lease::state::{HeldLease, LeaseHandle, LeaseState};
use crate::lease::term_record::TermRecord;
use crate::runtime::active_work::WorkKind;
use crate::runtime::failures::Listed;
use crate::telemetry;

impl Driver {
    pub(super) fn extend_trust(&mut self, until: Moment) {
        let Some(state) = &self.state else { return };
        if let Err(lost) = state.extend(until) {
            // The guard saw the trust window expire after we read the clock.
            return self.dispatch(Event::TrustEnded { cause: lost.cause });
        }
        if state.is_paused() {
            state.resume();
            info!(key = %self.config.key, "resumed");
        }
        // Only rearm after a successful renewal, so each false alarm costs at most one renewal.
        self.listen(state.lease_info().token);
    }

    pub(super) fn lead(&mut self, token: FencingToken, until: Moment) {
        if let Some(left) = self.context.drain_time_left() {
            // A lease granted during shutdown must not extend the drain deadline (W8).
            self.config.drain_timeout = self.config.drain_timeout.min(left);
        }

        let context = &self.context;
        let config = &self.config;
        let key = &config.key;
        let member = &context.member_id;
        let waited = context.now().since(self.wait.began);
        if config.is_short_term() {
            debug!(group = %context.group, %member, %key, %token, ?waited, "elected");
        } else {
            info!(group = %context.group, %member, %key, %token, ?waited, "elected");
        }
        let labels = [("key", config.label.as_str())];
        telemetry::count(telemetry::TERMS, 1, &labels);
        self.leading = Some(context.leading.raise(&config.label));
        telemetry::observe(telemetry::ACQUIRE_SECONDS, waited.as_secs_f64(), &labels);

        let lease = Lease::new(key.clone(), member.clone(), token, self.locks.store());
        let state = Arc::new(
            LeaseState::new(lease, context.clock.clone(), config.stall_limit, until)
                .keeping(&context.backend),
        );
        let ttl = config.timing.ttl();
        self.work = config
            .role
            .is_work()
            .then(|| context.work.begin(config.kind, &config.name, config.drain_timeout));
        self.pending_release = Some(context.pending_releases.begin(config.kind, &config.name, ttl));
        if !config.is_short_term() {
            self.record = TermRecord::begin(context, state.lease_info());
        }

        let listed = match config.kind {
            WorkKind::Ownership => Listed::UntilRestart,
            WorkKind::Lock | WorkKind::Hold => Listed::Briefly,
        };
        let panic_reporter = context.failures.on_panic(config.name.clone(), listed);
        if context.work.closed().is_cancelled() {
            // Shutdown has stopped waiting for work. Return an error to the caller, which causes
            // the lease to be released below.
            self.report_shutdown();
        }

        self.local_claim.granted();
        self.state = Some(state.clone());
        self.turn.cancel();
        self.listen(token);
        self.config.changed.notify_waiters();
        self.respond(Ok(Some(HeldLease {
            state,
            handle: LeaseHandle {
                drain: self.drain_sender.clone(),
                finished: self.finished.subscribe(),
            },
            work_stopped: Arc::new(self.work_stopped.clone().drop_guard()),
            parts: None,
            ttl,
            context: self.context.clone(),
            _panic_reporter: panic_reporter,
        })));
        if self.context.draining.is_cancelled() {
            self.drain(None);
        }
    }

    /// Ends the term. This is idempotent and keeps the first recorded cause (W6), which may have
    /// come from the guard.
    pub(super) fn lose(&mut self, cause: LostCause) {
        let Some(state) = &self.state else { return };
        if self.lost {
            return;
        }
        self.lost = true;
        self.alarm.cancel();
        self.local_claim.lost();
        let cause = state.lose(cause);
        if let Some(record) = self.record.take() {
            record.end(&self.context, cause, state.deadline());
        }

        let CampaignConfig { key, label, .. } = &self.config;
        let token = state.lease_info().token;
        let group = &self.context.group;
        let member = &self.context.member_id;
        if cause == LostCause::Overran && self.config.role.is_work() {
            warn!(%group, %member, %key, %token, "work exceeded its drain timeout; canceling it");
            self.context.cut_short(&self.config.name);
        } else if cause == LostCause::Released && self.config.is_short_term() {
            debug!(%group, %member, %key, %token, %cause, "lost");
        } else {
            info!(%group, %member, %key, %token, %cause, "lost");
        }

        let cause = cause.to_string();
        let labels = [("key", label.as_str()), ("cause", &cause)];
        telemetry::count(telemetry::TERMS_LOST, 1, &labels);
        self.leading = None;
        self.config.changed.notify_waiters();
    }
}
