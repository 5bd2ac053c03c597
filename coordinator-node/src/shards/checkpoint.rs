//! Loads and saves fenced shard checkpoints.

pub(super) mod deferred;

use std::fmt::Display;
use std::future::{Future, pending};
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator_backend_kit::__private::{Blocked, observe_blocked};
use coordinator_core::{
    Backoff, BoxError, Checkpoint, CheckpointError, CheckpointStore, Document, ErrorKind,
    FencingToken, Keyspace, Load, Lost, LostCause, Position, Save, ShardId, Slot, StoreTime,
};
use futures_util::FutureExt as _;
use tokio::sync::SemaphorePermit;
use tokio_util::sync::{CancellationToken, DropGuard};
use tracing::{debug, warn};

use super::OwnedShard;
use crate::errors::SaveError;
use crate::runtime::backend_call::CALL_TIMEOUT;
use crate::runtime::context::EarlyStop;
use crate::runtime::logins::Request;
use crate::runtime::portable::{sleep, timeout};
use crate::runtime::tasks::{Ended, Handle};
use crate::shards::keyspace::ShardLease;
use crate::telemetry;

/// How long a fencing statement can take before it is reported.
const SLOW_FENCE: Duration = Duration::from_secs(3);
/// How much of an unparsable position its error quotes.
const MAX_QUOTED_CHARS: usize = 120;

impl OwnedShard {
    /// Returns the shard's last saved position, or `None` if there isn't one.
    ///
    /// This also claims the checkpoint, which stops previous owners from saving to it. Call this
    /// method before you start processing.
    ///
    /// If the store is unavailable, this retries until the member loses the shard. Cancel safe.
    ///
    /// # Errors
    /// - [`SaveError::Lost`] if this member no longer owns the shard. Stop working on it.
    /// - [`SaveError::Malformed`] if the stored position can't be parsed as `P`. An unparsable
    ///   checkpoint is never treated as a missing one.
    pub async fn load<P>(&self) -> Result<Option<P>, SaveError>
    where
        P: FromStr,
        P::Err: Into<BoxError>,
    {
        let position = outcome(&self.lease, spawn_claim(self.lease.clone()).await)?;
        let Some(position) = position else {
            return Ok(None);
        };
        position.as_str().parse::<P>().map(Some).map_err(|error| SaveError::Malformed {
            keyspace: self.lease.checkpoint_keyspace.clone(),
            shard: self.lease.checkpoint_shard,
            found: position.as_str().chars().take(MAX_QUOTED_CHARS).collect(),
            source: error.into(),
        })
    }

    /// Saves `position` as the shard's checkpoint. It is stored as text, up to 64 KiB. An earlier
    /// save never overwrites a later one.
    ///
    /// If the store is unavailable, this retries until the member loses the shard. If you drop the
    /// future after polling it, the save continues in the background and any handoff waits for it.
    ///
    /// # Errors
    /// Returns [`SaveError::Lost`] if this member no longer owns the shard. Stop working on it.
    pub fn save<P: Display>(
        &self,
        position: P,
    ) -> impl Future<Output = Result<(), SaveError>> + Send + 'static + use<P> {
        let position = Position::new(position.to_string());
        let lease = self.lease.clone();
        let number = self.lease.served.next_save();
        save_numbered(lease, number, position)
    }
}

/// Saves `position`, unless a save with a higher number has landed.
async fn save_numbered(
    lease: Arc<ShardLease>,
    number: u64,
    position: Position,
) -> Result<(), SaveError> {
    let ended = spawn_save(lease.clone(), number, position).await;
    outcome(&lease, ended)
}

// These two aren't generic or async, so that the application's crate doesn't compile the tasks.

fn spawn_claim(lease: Arc<ShardLease>) -> Handle<Result<Option<Position>, SaveError>> {
    let purpose =
        if lease.claimed.load(Ordering::Acquire) { Purpose::Progress } else { Purpose::Startup };
    let tasks = lease.served.context.tasks.clone();
    tasks.spawn(async move {
        deferred::flush(&lease).await?;
        claim(&lease, purpose).await
    })
}

fn spawn_save(
    lease: Arc<ShardLease>,
    number: u64,
    position: Position,
) -> Handle<Result<(), SaveError>> {
    let tasks = lease.served.context.tasks.clone();
    tasks.spawn(async move { save(&lease, number, position).await })
}

/// Reads the checkpoint store's clock. Like `load`, this retries until the shard is lost.
pub(super) async fn store_time(lease: &Arc<ShardLease>) -> Result<Option<StoreTime>, SaveError> {
    let owned = lease.clone();
    let read = lease.served.context.tasks.spawn(async move {
        let store = store(&owned)?;
        let group = &owned.served.context.group;
        retry(&owned, "load", Purpose::Startup, || store.store_time(group)).await
    });
    outcome(lease, read.await)
}

/// Why the work makes a checkpoint request.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    /// It needs its position before it can start.
    Startup,
    /// It may have processed something, so a handoff must wait for the request.
    Progress,
}

/// Waits for a turn in the node's queue of item requests. Shards don't queue.
async fn turn(lease: &ShardLease, purpose: Purpose) -> Option<SemaphorePermit<'_>> {
    lease.item.as_ref()?;
    // Queuing behind other items isn't a stall.
    let _waiting = lease.state.waiting();
    tokio::select! {
        biased;
        permit = lease.served.context.item_checkpoints.acquire() => permit.ok(),
        () = lease.state.draining(), if purpose == Purpose::Startup => {
            // The first member of a fleet gets every item. Don't make the others wait for
            // thousands of loads that it won't use. Ending the lease cancels this future.
            lease.state.lose(LostCause::Released);
            pending().await
        }
    }
}

/// Converts a checkpoint task's outcome. Cancellation means the node has stopped, which ends the
/// lease.
pub(super) fn outcome<T>(
    lease: &ShardLease,
    ended: Ended<Result<T, SaveError>>,
) -> Result<T, SaveError> {
    match ended {
        Ended::Done(outcome) => outcome,
        Ended::Cancelled => Err(lost(lease, LostCause::Released)),
        Ended::Panicked(message) => Err(SaveError::Unavailable {
            keyspace: lease.checkpoint_keyspace.clone(),
            shard: lease.checkpoint_shard,
            source: format!("the checkpoint store panicked: {message}").into(),
        }),
    }
}

/// Raises the fence to our token and reads the position (C1).
async fn claim(lease: &Arc<ShardLease>, purpose: Purpose) -> Result<Option<Position>, SaveError> {
    let store = store(lease)?;
    let context = &lease.served.context;
    let token = FencingToken::from(lease.token);
    let load =
        || store.load(&context.group, &lease.checkpoint_keyspace, lease.checkpoint_shard, token);
    match retry(lease, "load", purpose, load).await? {
        Load::Loaded(position) => {
            lease.claimed.store(true, Ordering::Release);
            count_outcome(lease, "load", "done");
            Ok(position)
        }
        Load::Fenced { by } => Err(fenced(lease, "load", by).await),
    }
}

async fn save(lease: &Arc<ShardLease>, number: u64, position: Position) -> Result<(), SaveError> {
    if !lease.claimed.load(Ordering::Acquire) {
        // The store rejects saves for unclaimed shards.
        claim(lease, Purpose::Progress).await?;
    }
    let store = store(lease)?;
    let group = lease.served.context.group.clone();
    let keyspace = lease.checkpoint_keyspace.clone();
    let token = FencingToken::from(lease.token);
    let checkpoint =
        Checkpoint::new(group, keyspace, lease.checkpoint_shard, token, position).number(number);
    match retry(lease, "save", Purpose::Progress, || store.save(&checkpoint)).await? {
        // `Superseded` means a later position is already stored.
        Save::Saved | Save::Superseded => {
            count_outcome(lease, "save", "done");
            Ok(())
        }
        Save::Fenced { by: Some(by) } => Err(fenced(lease, "save", by).await),
        Save::Fenced { by: None } => {
            lease.claimed.store(false, Ordering::Release);
            count_outcome(lease, "save", "refused");
            Err(rejected(lease, "the store has lost this node's claim on the shard".into()))
        }
    }
}

fn name_in_health(keyspace: &Keyspace, shard: ShardId) -> String {
    format!("checkpoint/{keyspace}/{shard}")
}

/// Lists a fencing statement in the health report if it takes too long, until the result is dropped.
/// The statement runs in the application's transaction, so we can't see what it is waiting for (F3).
pub(super) fn watch_fence(lease: &ShardLease) -> DropGuard {
    let served = &lease.served;
    let shard = lease.shard;
    let keyspace = served.keyspace.clone();
    let recoveries = served.context.recoveries.clone();
    let report = async move {
        sleep(SLOW_FENCE).await;
        let error = BoxError::from(
            "still waiting to fence a transaction; look for an open transaction that has fenced the \
             same shard, and commit it, roll it back, or terminate its session",
        );
        let recovery = recoveries.running(name_in_health(&keyspace, shard));
        recovery.blocked(&*error);
        pending::<()>().await;
    };
    let finished = CancellationToken::new();
    let report = finished.clone().run_until_cancelled_owned(report);
    served.context.tasks.spawn_untracked(report.map(drop));
    finished.drop_guard()
}

/// Retries until the store responds or the shard is lost.
pub(super) async fn retry<T, Fut>(
    lease: &ShardLease,
    operation: &'static str,
    purpose: Purpose,
    call: impl Fn() -> Fut,
) -> Result<T, SaveError>
where
    Fut: Future<Output = Result<T, CheckpointError>> + Unpin,
{
    let context = &lease.served.context;
    let mut backoff = Backoff::new(Duration::from_millis(20), context.timing.max_retry_delay());
    let mut random = context.fork_random();
    let mut last_error: Option<CheckpointError> = None;
    // An open transaction can block the request indefinitely, so list it in the health report (F3).
    let mut recovery = None;
    let mut on_blocked = |error: Blocked| {
        let recovery = recovery.get_or_insert_with(|| {
            context.recoveries.running(name_in_health(&lease.served.keyspace, lease.shard))
        });
        recovery.failed(ErrorKind::Unavailable, &error);
    };
    loop {
        let request = async {
            let _permit = turn(lease, purpose).await;
            timeout(CALL_TIMEOUT, observe_blocked(call(), &mut on_blocked)).await
        };
        let response = lease.state.run(request).await;
        if let Ok(Ok(response)) = &response {
            context.logins.observe(Request::Checkpoint, response);
        }
        let error = match response {
            Ok(Ok(Ok(response))) => {
                lease.state.progress();
                return Ok(response);
            }
            Ok(Ok(Err(error))) => error,
            Ok(Err(_)) => {
                CheckpointError::indeterminate(operation, &lease.served.keyspace, "timed out")
            }
            Err(lost) => return Err(retry_error(lease, last_error, lost)),
        };
        if error.kind() == ErrorKind::Rejected {
            return Err(rejected(lease, error.into()));
        }
        debug!(keyspace = %lease.served.keyspace, shard = %lease.shard, operation, error = %error, "checkpoint request failed");
        last_error = Some(error);
        let delay = sleep(backoff.next(&mut random));
        if let Err(lost) = lease.state.run(delay).await {
            return Err(retry_error(lease, last_error, lost));
        }
    }
}

/// Returns the last store error if the lease expired while retrying, and `Lost` otherwise.
fn retry_error(lease: &ShardLease, last_error: Option<CheckpointError>, lost: Lost) -> SaveError {
    match last_error {
        Some(error) if lost.cause == LostCause::Expired => SaveError::Unavailable {
            keyspace: lease.checkpoint_keyspace.clone(),
            shard: lease.checkpoint_shard,
            source: error.into(),
        },
        Some(_) | None => SaveError::Lost(lost),
    }
}

/// Ends our lease, because another owner has claimed the shard or an operator has reset it.
///
/// A supervised program would be killed along with its other shards, so it only drains after a
/// reset. That is safe because the shard can't move until we ack (O4).
async fn fenced(lease: &ShardLease, operation: &'static str, by: FencingToken) -> SaveError {
    count_outcome(lease, operation, "refused");
    let is_supervised = lease.served.context.early_stop == Some(EarlyStop::Membership);
    if is_supervised && Box::pin(was_reset(lease, by)).await {
        warn!(keyspace = %lease.served.keyspace, work = %lease.work(),
            "an operator reset the checkpoint; restarting the program");
        lease.state.drain();
        let key = lease.state.lease_info().key.clone();
        return SaveError::Lost(Lost::new(key, LostCause::Superseded));
    }
    warn!(keyspace = %lease.served.keyspace, shard = %lease.shard, token = %lease.token, %by,
        "checkpoint rejected; the shard has a new owner or its checkpoint was reset");
    let error = lost(lease, LostCause::Superseded);
    lease.served.reload();
    error
}

/// Returns whether our grant has survived the assignment that the fence came from.
async fn was_reset(lease: &ShardLease, fence: FencingToken) -> bool {
    let served = &lease.served;
    let context = &served.context;
    let load = context.load_document(&*served.store, &served.keyspace, context.now());
    let Ok(Ok(Some(stored))) = lease.state.run(load).await else {
        return false;
    };
    Document::decode(stored.epoch, &stored.document).is_ok_and(|document| {
        let slot = document.slots.get(usize::from(lease.shard.get()));
        fence <= document.epoch.into() && slot.and_then(Slot::token) == Some(lease.token)
    })
}

fn lost(lease: &ShardLease, cause: LostCause) -> SaveError {
    let cause = lease.state.lose(cause);
    SaveError::Lost(Lost::new(lease.state.lease_info().key.clone(), cause))
}

fn rejected(lease: &ShardLease, source: BoxError) -> SaveError {
    SaveError::Rejected {
        keyspace: lease.checkpoint_keyspace.clone(),
        shard: lease.checkpoint_shard,
        source,
    }
}

fn store(lease: &ShardLease) -> Result<Arc<dyn CheckpointStore>, SaveError> {
    match &lease.served.context.backend.checkpoints {
        Some(store) => Ok(store.clone()),
        None => Err(SaveError::MissingPart { keyspace: lease.served.keyspace.clone() }),
    }
}

fn count_outcome(lease: &ShardLease, operation: &str, outcome: &str) {
    let keyspace = lease.served.keyspace.as_str();
    let labels = [("keyspace", keyspace), ("operation", operation), ("outcome", outcome)];
    telemetry::count(telemetry::CHECKPOINTS, 1, &labels);
}
