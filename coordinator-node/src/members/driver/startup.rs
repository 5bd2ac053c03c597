//! Decides when the node has started, or has failed to start.

use coordinator_core::MAX_TTL;
use coordinator_core::MembershipError;
use tracing::warn;

use super::Driver;
use crate::errors::StartError;
use crate::members::MembershipRequest;

impl Driver {
    /// Reports a successful start, once the roster includes this node.
    pub(super) fn report_started(&mut self) {
        if self.shared.state.borrow().incarnation.is_some() {
            self.finish_start();
        }
    }

    pub(super) fn join_failed(&mut self, error: MembershipError) {
        let is_quarantined = matches!(error, MembershipError::Quarantined { .. });
        if is_quarantined && self.shared.context.starts_in_quarantine {
            self.finish_start();
        }
        self.check_start_failure(Some(error));
    }

    fn finish_start(&mut self) {
        if let Some(started) = self.started.take()
            && started.send(Ok(())).is_err()
        {
            // The caller canceled startup, so leave the group.
            self.shared.request(MembershipRequest::Leave);
        }
    }

    pub(super) fn report_duplicate_name(&mut self) {
        let context = &self.shared.context;
        warn!(member = %context.member_id, "another running process has this member name; give each a unique name");
        // The identity is unknown until the first join succeeds.
        self.update_state(|state| state.is_duplicate = state.store_identity.is_none());
        self.fail_start(self.shared.duplicate_name_error());
    }

    /// Fails startup on a non-retryable error, or if the store has been unresponsive for too long.
    pub(super) fn check_start_failure(&mut self, error: Option<MembershipError>) {
        if self.started.is_none() {
            return;
        }
        let context = &self.shared.context;
        let group = context.group.clone();
        let waited = context.now().since(self.began);
        let timeout = context.timing.window().min(MAX_TTL);
        let has_timed_out = context.now().since(self.last_response_at) >= timeout;
        match error {
            Some(error @ MembershipError::Rejected { .. }) => {
                self.fail_start(StartError::Rejected {
                    group,
                    what: "the membership",
                    source: error.into(),
                });
            }
            Some(error) if has_timed_out => {
                self.fail_start(StartError::Unavailable { group, waited, source: error.into() });
            }
            // Wait for the next request to fail, so we have an error to report.
            Some(_) | None => {}
        }
    }

    fn fail_start(&mut self, error: StartError) {
        if let Some(started) = self.started.take() {
            self.done = true;
            // The caller may have stopped waiting.
            drop(started.send(Err(error)));
        }
    }
}
