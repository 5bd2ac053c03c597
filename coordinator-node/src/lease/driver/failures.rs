//! Explains the lease driver's failed requests to the caller and in the health report.

use coordinator_backend_kit::__private::Blocked;
use coordinator_core::{BoxError, ErrorKind, LockError};

use super::{Driver, Response};
use crate::errors::AcquireError;
use crate::lease::long_wait::Blocker;
use crate::runtime::recovery::Recovery;

const NO_RESPONSE: &str = "the store did not respond in time";

/// A former holder's open transaction that blocked the latest request (F3).
pub(super) struct Blockage {
    error: Blocked,
    /// Lists the error in the health report, if the campaign has no entry of its own.
    recovery: Option<Recovery>,
}

impl Driver {
    /// Updates the health report. `reported` is what the backend said while the request was pending.
    pub(super) fn record_outcome(
        &mut self,
        response: Option<&Result<Response, LockError>>,
        reported: Option<Blocked>,
    ) {
        let blocked = match response {
            Some(Ok(_)) => {
                self.has_blocked_grant = false;
                None
            }
            Some(Err(error)) => Blocked::find(error).cloned(),
            None => reported,
        };
        if let Some(error) = blocked {
            return self.record_blockage(error);
        }
        self.blockage = None;
        if let Some(persistence) = &self.config.persistence {
            match response {
                Some(Ok(_)) => persistence.recovery.succeeded(),
                Some(Err(error)) => persistence.recovery.failed(error.kind(), error),
                None => persistence.recovery.unanswered(NO_RESPONSE),
            }
        }
    }

    fn record_blockage(&mut self, error: Blocked) {
        self.has_blocked_grant = true;
        self.wait.blocker = Blocker::Error(error.to_string());
        let mut recovery = self.blockage.take().and_then(|blockage| blockage.recovery);
        match &self.config.persistence {
            Some(persistence) => persistence.recovery.blocked(&error),
            None => recovery
                .get_or_insert_with(|| self.context.recoveries.running(&self.config.name))
                .blocked(&error),
        }
        self.blockage = Some(Box::new(Blockage { error, recovery }));
    }

    /// Keeps the claim and its error listed until the grant that it leaves behind has expired.
    /// Otherwise, this node's next `try_acquire` would mistake that grant for a running holder.
    pub(super) async fn outlast_blocked_grant(&mut self) {
        let context = &self.context;
        let timing = self.config.timing;
        let expired_at = context.now() + timing.ttl() + timing.request_timeout();
        tokio::select! {
            biased;
            () = context.draining.cancelled() => {}
            () = context.stopping.cancelled() => {}
            () = context.clock.sleep_until(Some(expired_at)) => {}
        }
    }

    /// Returns an error to the caller, if it is still waiting.
    pub(super) fn report_failure(&mut self, kind: ErrorKind, error: Option<LockError>) {
        let name = self.config.name.clone();
        let source: BoxError = match (error, &self.blockage) {
            (Some(error), _) => error.into(),
            (None, Some(blockage)) => blockage.error.clone().into(),
            (None, None) => NO_RESPONSE.into(),
        };
        self.respond(Err(if kind == ErrorKind::Rejected {
            AcquireError::Rejected { name, source }
        } else {
            AcquireError::Unavailable { name, source }
        }));
    }

    /// Tells the caller that an earlier claim of this node is in the way. If that claim is itself
    /// stuck, its error is the more useful one.
    pub(super) fn report_unreleased_claim(&mut self) {
        let name = self.config.name.clone();
        let source = match self.context.recoveries.error_of(&name) {
            Some(error) => error.into(),
            None => "the store has not confirmed this node's previous release".into(),
        };
        self.respond(Err(AcquireError::Unavailable { name, source }));
    }
}
