//! The state that one member keeps for a schedule across terms.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::Mutex;
use coordinator_core::{
    BoxError, CheckpointError, CheckpointStore, Document, ErrorKind, Keyspace, Member, Position,
};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use jiff::Timestamp;
use tokio::sync::SemaphorePermit;
use tokio::time::Instant;
use tracing::debug;

use super::catalog::{Origin, Table};
use super::concurrency::RunPermit;
use super::known::KnownRecord;
use super::outage::Finding;
use super::plan::{Definition, Plan, earlier};
use super::poller::{Subscription, View, request_timeout};
use super::record::{Attempt, Record, SHARD};
use super::starts::StartPermit;
use crate::election::Election;
use crate::members::Members;
use crate::node::inner::NodeInner;
use crate::runtime::backend_call::call_within;
use crate::runtime::logins::Request;
use crate::runtime::portable::sleep;
use crate::runtime::recovery::Recovery;

/// How long a leader retries a rejected request before it lets another member try.
const REJECTION_LIMIT: Duration = Duration::from_secs(2);
/// A shorter wait for a turn can't be the reason for a skipped run.
const LONG_WAIT: Duration = Duration::from_secs(1);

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
        start_permit: Option<StartPermit<'a>>,
        /// Lets the leader wait for an attempt that isn't due yet (J6).
        slot: Option<SemaphorePermit<'a>>,
        /// Acquired before the lease, unless the leader has a slot (J10).
        run_permit: Option<RunPermit>,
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
    pub(super) is_replaced: Mutex<bool>,
    /// The store's time when this member first read the record.
    pub(super) first_read: Mutex<Option<Timestamp>>,
    pub(super) on_failure: Option<FailureHook>,
    pub(super) started: Instant,
    /// The typical time between due times.
    pub(super) interval: Duration,
    /// When the latest long wait for a turn to start ended.
    pub(super) busy_until: Mutex<Option<Instant>>,
    pub(super) known_record: Mutex<KnownRecord>,
    /// Tracks checkpoint requests that fail.
    pub(super) request_recovery: Recovery,
    /// Tracks a checkpoint that doesn't contain a schedule.
    pub(super) decode_recovery: Recovery,
}

impl Scheduler {
    /// Returns the plan that a term would start with, given the stored record. Returns `None` if
    /// it is too early to give up a run, because members may still report on an outage (J11).
    pub(super) async fn recover(&self, stored: Option<&Record>, view: &View) -> Option<Plan<'_>> {
        let intact_since = match (self.plan(stored, view, None), view.intact_since) {
            (plan, Some(intact_since)) if plan.needs_reports => intact_since,
            (plan, _) => return Some(plan),
        };
        // Waiting must not delay the first run that is due after the outage.
        let next_due = self.definition.calendar.next_after(intact_since);
        let can_wait = next_due.is_none_or(|due| view.now < due);
        let finding = self.node.outages.get(&self.node.context, intact_since, view.now);
        let quiet_after = match Precompiled::new(finding).await {
            Finding::QuietAfter(time) => Some(time),
            Finding::Pending if can_wait => return None,
            Finding::Pending | Finding::Inconclusive => None,
        };
        Some(self.plan(stored, view, quiet_after))
    }

    pub(super) fn plan(
        &self,
        stored: Option<&Record>,
        view: &View,
        quiet_after: Option<Timestamp>,
    ) -> Plan<'_> {
        self.first_read.lock().get_or_insert(view.now);
        let mut known = self.known_record.lock();
        let rolled_back = known.observe(&self.definition.name, stored, view);
        let started = earlier(view.now, self.started.elapsed());
        let mut plan = Plan::recover(
            &self.definition,
            known.record.clone(),
            rolled_back,
            view,
            started,
            quiet_after,
        );
        plan.busy_until = self.busy_until(view);
        plan
    }

    /// Waits until this node may start another run.
    pub(super) async fn turn(&self) -> Option<StartPermit<'_>> {
        let queued_at = Instant::now();
        let permit = self.node.schedules.starts.acquire(self.interval).await;
        if queued_at.elapsed() >= LONG_WAIT {
            *self.busy_until.lock() = Some(Instant::now());
        }
        permit
    }

    /// Waits until the schedule's set has room for another run.
    pub(super) async fn run_permit(&self) -> RunPermit {
        let permit = self.definition.settings.concurrency.acquire().await;
        *self.busy_until.lock() = Some(Instant::now());
        permit
    }

    pub(super) fn busy_until(&self, view: &View) -> Option<Timestamp> {
        self.busy_until.lock().map(|at| earlier(view.now, at.elapsed()))
    }

    pub(super) fn decode(&self, position: Option<&Position>) -> Result<Option<Record>, BoxError> {
        let record = position.map(Record::decode).transpose().map_err(|error| {
            format!(
                "checkpoint `{}` does not contain a schedule ({error}); choose a different name",
                self.keyspace
            )
        })?;
        self.decode_recovery.succeeded();
        Ok(record)
    }

    /// Fails if the record would be shard 0 of an application's keyspace, which an earlier release
    /// has created (C1). Call this before claiming the record, which would fence off that shard's owner.
    pub(super) async fn check_name_is_free(&self) -> Result<(), BoxError> {
        let context = &self.node.context;
        // Such keyspaces can't be created any more, so only the first read needs this.
        let is_first = !self.decode_recovery.has_started();
        let Some(store) = context.backend.assignments.as_deref().filter(|_| is_first) else {
            return Ok(());
        };
        let mut backoff = context.retry_backoff();
        let stored = loop {
            match context.load_document(store, &self.keyspace, context.now()).await {
                Ok(stored) => break stored,
                // A process that only runs schedules needs no access to assignments.
                Err(error) if error.kind() == ErrorKind::Rejected => break None,
                Err(error) => self.request_recovery.failed(error.kind(), &error),
            }
            sleep(backoff.next(&mut context.fork_random())).await;
        };
        let document = stored.map(|stored| Document::decode(stored.epoch, &stored.document));
        match document {
            // An item set has its checkpoints under other names.
            Some(document) if !document.as_ref().is_ok_and(Document::is_item_set) => Err(format!(
                "keyspace `{}` uses the checkpoint that this schedule needs; rename the schedule",
                self.keyspace
            )
            .into()),
            _ => Ok(()),
        }
    }

    pub(super) fn is_stopped(&self) -> bool {
        // A shared future wakes all of its clones, so this poll doesn't displace another waker.
        let stop = tokio::task::unconstrained(self.stop.clone());
        stop.now_or_never().is_some() || *self.is_replaced.lock()
    }

    /// Stops a crontab job that was replaced while this member was cut off (J7). Call this with the
    /// lease held, because the successor claims the job first and then waits for its lease to end.
    pub(super) async fn check_for_successor(&self) -> Result<(), CheckpointError> {
        let group = &self.node.context.group;
        let definition = &self.definition;
        if !definition.settings.is_replaceable {
            return Ok(());
        }

        let read = || Table::<Origin>::read_bucket(&*self.store, group, &definition.name);
        let rows = self.retry(read).await?;
        let is_replaced = match rows.get(&definition.name) {
            // A later start means that the job was replaced, and has taken over again since.
            Some(origin) => {
                origin.successor.is_some() || origin.starts_after > definition.settings.starts_after
            }
            // A retired job's row is only deleted after many later retirements. Without those,
            // the row was lost or isn't written yet, and stopping would discard the record (J3).
            None => self
                .first_read
                .lock()
                .is_some_and(|since| rows.values().any(|row| row.retired > Some(since))),
        };
        *self.is_replaced.lock() = is_replaced;
        Ok(())
    }

    /// Returns the other live members.
    pub(super) fn peers(&self) -> Vec<Member> {
        let members = Members::new(&self.node.membership).current();
        let own_id = &self.node.context.member_id;
        members.iter().filter(|member| member.id != *own_id).cloned().collect()
    }

    /// Returns whether this is known to be the only member.
    pub(super) fn is_alone(&self) -> bool {
        self.node.context.backend.members.is_some() && self.peers().is_empty()
    }

    /// Returns whether it is certain that no other member could take a run that this one declines.
    pub(super) fn have_all_peers_declined<'f>(
        &'f self,
        attempt: &'f Attempt,
    ) -> Precompiled<'f, bool> {
        Precompiled::new(async move {
            let context = &self.node.context;
            let is_candidate =
                |member: &&Member| !attempt.declined_by.contains(&member.instance.to_string());
            let Some(store) = &context.backend.members else {
                return false;
            };
            if self.peers().iter().any(|peer| is_candidate(&peer)) {
                return false;
            }
            // The cached list may lack a member that has just joined.
            let read = call_within(request_timeout(context), store.snapshot(&context.group));
            let Ok(Ok(snapshot)) = read.await else {
                return false;
            };
            let candidates = snapshot.live().filter(is_candidate);
            candidates.map(|member| member.instance).eq([context.instance])
        })
    }

    /// Returns a view that was read after this call.
    pub(super) async fn fresh_view(&self) -> View {
        self.views.fresh(&self.node.context, &*self.store).await
    }

    /// Reads the record without the lease.
    pub(super) async fn peek(&self) -> Result<Option<Record>, BoxError> {
        let peek = || self.store.peek(&self.node.context.group, &self.keyspace, SHARD);
        // Until a listing has succeeded, a rejection may mean that the store doesn't support it.
        let is_fatal = || !self.views.can_list() || !self.request_recovery.has_started();
        let stored = self.retry_unless(is_fatal, peek).await?;
        self.views.record_listing();
        let position = stored.and_then(|stored| stored.position);
        if position.is_none() {
            Box::pin(self.check_name_is_free()).await?;
        }
        self.decode(position.as_ref())
    }

    /// Retries a leader's idempotent request until it succeeds, or is rejected at startup (T9). A
    /// lasting rejection also fails if there are other members, because their requests may work.
    pub(super) async fn retry<T, Fut>(
        &self,
        request: impl Fn() -> Fut,
    ) -> Result<T, CheckpointError>
    where
        Fut: Future<Output = Result<T, CheckpointError>>,
    {
        let began = Instant::now();
        let is_fatal = || {
            if !self.request_recovery.has_started() {
                return true;
            }
            began.elapsed() >= REJECTION_LIMIT && !self.is_alone()
        };
        self.retry_unless(is_fatal, request).await
    }

    async fn retry_unless<T, Fut>(
        &self,
        is_rejection_fatal: impl Fn() -> bool,
        request: impl Fn() -> Fut,
    ) -> Result<T, CheckpointError>
    where
        Fut: Future<Output = Result<T, CheckpointError>>,
    {
        let context = &self.node.context;
        let name = &self.keyspace;
        let mut backoff = context.retry_backoff();
        loop {
            let response = call_within(request_timeout(context), request()).await;
            if let Ok(response) = &response {
                context.logins.observe(Request::Checkpoint, response);
            }
            match response {
                Ok(Ok(response)) => {
                    self.request_recovery.succeeded();
                    return Ok(response);
                }
                Ok(Err(error)) if error.kind() == ErrorKind::Rejected && is_rejection_fatal() => {
                    self.request_recovery.clear();
                    return Err(error);
                }
                Ok(Err(error)) => {
                    debug!(%name, %error, "checkpoint request failed");
                    self.request_recovery.failed(error.kind(), &error);
                }
                Err(error) => {
                    debug!(%name, error, "checkpoint request failed");
                    self.request_recovery.unanswered(&error);
                }
            }
            sleep(backoff.next(&mut context.fork_random())).await;
        }
    }
}

/// Receives each failure that this member records, and whether its run will be retried (J8).
#[derive(Clone)]
pub(crate) struct FailureHook(pub(crate) Arc<OnFailure>);

type OnFailure = dyn Fn(&super::RunEntry, bool) + Send + Sync;

impl std::fmt::Debug for FailureHook {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FailureHook")
    }
}
