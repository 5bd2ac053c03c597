//! The state that one member keeps for a schedule across terms.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::Mutex;
use coordinator_core::{
    Backoff, BoxError, CheckpointError, CheckpointStore, ErrorKind, Keyspace, Position,
};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::known::Known;
use super::plan::{Definition, Plan, earlier};
use super::poller::{Subscription, View};
use super::record::Record;
use crate::election::Election;
use crate::node::inner::NodeInner;
use crate::runtime::backend_call::call_within;
use crate::runtime::logins::Request;

pub(super) type StopSignal = Shared<BoxFuture<'static, ()>>;

/// What this member's latest attempt revealed about the member itself.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) enum Fitness {
    #[default]
    Fit,
    /// Other members should get the later runs.
    SteppedAside,
    /// Other members should also get the current run.
    Declined,
}

/// How long a leader keeps its lease.
pub(super) enum Tenure<'a> {
    /// Until it is asked to drain.
    Standing,
    /// For at most one attempt.
    OneAttempt {
        /// Held while the leader is making requests, and while the attempt is starting.
        permit: Option<SemaphorePermit<'a>>,
        /// Lets the leader wait for an attempt that isn't due yet (J6).
        slot: Option<SemaphorePermit<'a>>,
    },
}

pub(super) struct Scheduler {
    pub(super) node: Arc<NodeInner>,
    pub(super) store: Arc<dyn CheckpointStore>,
    pub(super) keyspace: Keyspace,
    pub(super) election: Election,
    pub(super) definition: Definition,
    pub(super) views: Subscription,
    pub(super) stop: StopSignal,
    pub(super) started: Instant,
    pub(super) known: Mutex<Known>,
}

impl Scheduler {
    /// Returns the plan that a term would start with, given the stored record.
    pub(super) fn recover(&self, stored: Option<&Record>, view: &View) -> Plan<'_> {
        let mut known = self.known.lock();
        let rolled_back = known.observe(&self.definition.name, stored, view);
        let started = earlier(view.now, self.started.elapsed());
        let known = (known.record.clone(), rolled_back);
        Plan::recover(&self.definition, known, view, started)
    }

    pub(super) fn decode(&self, position: Option<&Position>) -> Result<Option<Record>, BoxError> {
        position.map(Record::decode).transpose().map_err(|error| {
            let text = format!(
                "checkpoint `{}` does not contain a schedule ({error}); choose a different name",
                self.keyspace
            );
            text.into()
        })
    }

    pub(super) fn is_stopped(&self) -> bool {
        // A shared future wakes all of its clones, so this poll doesn't displace another waker.
        let stop = tokio::task::unconstrained(self.stop.clone());
        stop.now_or_never().is_some()
    }

    /// Retries an idempotent request until it succeeds or is rejected.
    pub(super) async fn retry<T, Fut>(
        &self,
        request: impl Fn() -> Fut,
    ) -> Result<T, CheckpointError>
    where
        Fut: Future<Output = Result<T, CheckpointError>>,
    {
        let (context, name) = (&self.node.context, &self.keyspace);
        let mut backoff = Backoff::new(Duration::from_millis(20), context.timing.renew_every());
        loop {
            let response = call_within(context.timing.ttl(), request()).await;
            if let Ok(response) = &response {
                context.logins.observe(Request::Checkpoint, response);
            }
            match response {
                Ok(Err(error)) if error.kind() != ErrorKind::Rejected => {
                    debug!(%name, %error, "checkpoint request failed");
                }
                Ok(response) => return response,
                Err(error) => debug!(%name, error, "checkpoint request failed"),
            }
            sleep(backoff.next(&mut context.fork_random())).await;
        }
    }
}
