//! Leases on named keys: rows that end by the server's clock (R3), requested in batches.
//!
//! This works over direct connections and through poolers. They differ in how soon others learn of
//! a release or a death: at once by notifications and the proof of life, otherwise by polling.

mod batches;
mod cleanup;
mod clock_step;
mod data_loss;
mod writers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{LeaseRequests, Mutex, Refusal};
use coordinator_core::{
    Acquisition, Claim, ClaimId, ErrorKind, FencingToken, Holder, Instance, Key, LockCapabilities,
    MemberId, Release, Renewal,
};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::connections::Connections;
use crate::liveness::Liveness;
use crate::names::id_of;
use crate::notifier::NotificationKind;
use crate::query::{Param, ReadColumn as _};
use crate::row_lock_retry::RowLockRetry;
use crate::store_error::{StoreError, microseconds, quarantined};
use batches::{LeaseAnswer, Operation, Request, RequestBatcher};
use data_loss::LossDetector;
use writers::BlockingWriters;

const HOLDER: &str = "select 1::bigint, verdict, token, owner, instance, free_in, quarantine \
    from {schema}.lease_holder($1, $2)";
/// The second half of the union finds the leases of programs of schema version 1.
const HOLDERS: &str = "select 1::bigint, verdict, token, owner, instance, free_in, quarantine, k.key \
    from (select id, key from {schema}.row_lease \
            where starts_with(key, $1) and not released and expires_at > clock_timestamp() \
        union select id, key from {schema}.fence \
            where starts_with(key, $1) and not released and path <> 'row') as k, \
    {schema}.lease_holder(k.id, k.key) where verdict = 'held'";
const RAISE_FENCE: &str = "select {schema}.row_raise($1, $2, $3, $4, $5, $6, $7)";
const RAISE_UNPROVEN_FENCE: &str = "select {schema}.raise_unproven($1, $2, $3, $4, $5, $6, $7)";
const RESTORE: &str = "select renewed::text from {schema}.row_renew($1, $2, $3, $4, $5, $6, $7)";

/// How long a lease is reserved for the waiter that was notified, with a small margin.
const TURN_TIMEOUT: Duration = Duration::from_millis(1_050);
/// How often waiters check the lease at least, because notifications may be lost.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The same where nobody can listen.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// When to ask again after a request without an answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The leases of a schema.
///
/// Every guard keeps this alive, and with it the sessions that prove that this process lives (P16).
#[derive(Debug)]
pub(crate) struct LeaseStore {
    connections: Arc<Connections>,
    liveness: Arc<Liveness>,
    acquisitions: RequestBatcher,
    renewals: RequestBatcher,
    releases: RequestBatcher,
    waits: RequestBatcher,
    cancelled_waits: RequestBatcher,
    writers: BlockingWriters,
    loss_detector: LossDetector,
    _cleanup: AbortOnDropHandle<()>,
    /// For each holder, [`Liveness::session_losses`] at the time when its last successful request
    /// was sent. A missing entry means zero.
    losses_seen: Mutex<BTreeMap<(Instance, ClaimId), u64>>,
}

impl LeaseStore {
    pub(crate) fn new(connections: Arc<Connections>, liveness: Arc<Liveness>) -> Self {
        let batches = |operation| RequestBatcher::start(&connections, operation, None);
        let cancelled_waits = batches(Operation::Leave);
        Self {
            acquisitions: batches(Operation::Acquire),
            renewals: batches(Operation::Renew),
            releases: batches(Operation::Release),
            waits: RequestBatcher::start(&connections, Operation::Wait, Some(&cancelled_waits)),
            cancelled_waits,
            writers: BlockingWriters::default(),
            loss_detector: LossDetector::start(&connections),
            _cleanup: cleanup::start(&connections),
            losses_seen: Mutex::default(),
            liveness,
            connections,
        }
    }

    fn request_for(&self, claim: &Claim) -> Request {
        let schema = &self.connections.schema;
        Request {
            id: lease_id(&claim.key),
            key: claim.key.as_str().to_owned(),
            owner: claim.owner.as_str().to_owned(),
            instance: Uuid::from_bytes(claim.instance.to_bytes()),
            attempt: i64::from(claim.id),
            span: microseconds(claim.ttl),
            token: claim.floor.map(i64::from),
            old_lock: schema.advisory_key("lock", claim.key.as_str()),
            successor: None,
            notification_id: Uuid::nil(),
            trusted: claim.trusted,
            is_retry: false,
        }
    }

    async fn try_acquire(&self, claim: &Claim) -> Result<Acquisition, StoreError> {
        check_texts(claim)?;
        self.liveness.cover(claim.instance);
        loop {
            let id = lease_id(&claim.key);
            let mut answer = self.acquisitions.request(self.request_for(claim)).await?;
            clock_step::shorten(&self.connections, id, &mut answer).await;
            if matches!(answer.verdict.as_str(), "granted" | "announced") {
                self.connections.data_check.note_grant(id, answer.token());
            }
            match answer.verdict.as_str() {
                "granted" => return Ok(Acquisition::Granted(answer.token())),
                // Granted, but the fence may not be raised yet: a transaction of an older grant held
                // it, or this claim was sent twice.
                "announced" => {
                    let token = answer.token();
                    if self.raise_fence(claim, token).await? {
                        return Ok(Acquisition::Granted(token));
                    }
                    // The lease expired while it waited for the fence. Claim it again.
                }
                // "kept": released, and reserved for a successor.
                "held" | "kept" => return Ok(Acquisition::HeldBy(answer.holder())),
                "was_released" => {
                    return Err(StoreError::rejected(Refusal::ClaimReleased));
                }
                "quarantined" => return Err(quarantined(answer.quarantine)),
                "numbers" => return Err(StoreError::rejected(Refusal::NumbersExhausted)),
                // Another key has the same id.
                "taken" => return Err(self.id_collision(&claim.key).await?),
                other => return Err(StoreError::unreadable(other)),
            }
        }
    }

    /// Raises the fence of a grant. While a fenced transaction blocks this, the lease is renewed
    /// for as long as the caller waits (F3). Returns false if the grant has ended.
    async fn raise_fence(&self, claim: &Claim, token: FencingToken) -> Result<bool, StoreError> {
        let proves = self.connections.can_prove_liveness().await;
        // The grant exists already, whatever happens to its fence.
        let raise = if proves.map_err(StoreError::indeterminate)? {
            RAISE_FENCE
        } else {
            RAISE_UNPROVEN_FENCE
        };
        let raises = async {
            let mut retry = RowLockRetry::default();
            loop {
                match self.call_with_grant(raise, claim, token).await?.as_str() {
                    "raised" => return Ok(true),
                    "lost" => return Ok(false),
                    "busy" => retry.wait().await,
                    other => return Err(StoreError::unreadable(other)),
                }
            }
        };
        let raised = tokio::select! {
            // The grant exists, whatever happened to its fence: a retry with this claim gets the
            // same lease.
            raised = raises => raised.map_err(StoreError::indeterminate)?,
            never = self.writers.watch(&self.connections, claim, lease_id(&claim.key)) => match never {},
        };
        self.writers.forget(claim);
        Ok(raised)
    }

    /// Calls a function that takes a complete grant.
    async fn call_with_grant(
        &self,
        statement: &str,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<String, StoreError> {
        let parameters: [&dyn Param; _] = [
            &lease_id(&claim.key),
            &claim.key.as_str(),
            &claim.owner.as_str(),
            &Uuid::from_bytes(claim.instance.to_bytes()),
            &i64::from(claim.id),
            &i64::from(token),
            &microseconds(claim.ttl),
        ];
        let row = self.connections.call_row(statement, &parameters).await?;
        row.read(0)
    }

    async fn try_renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, StoreError> {
        check_texts(claim)?;
        self.liveness.cover(claim.instance);
        let mut request = self.request_for(claim);
        request.token = Some(i64::from(token));
        let answer = self.renewals.request(request).await?;
        match answer.verdict.as_str() {
            "renewed" => Ok(Renewal::Renewed),
            // A renewal that its sender does not trust is refused as a new grant would be: somebody
            // else may trust a later one (I6).
            "lost" | "forgotten" if !claim.trusted => Ok(Renewal::Lost),
            // The store may have forgotten the lease and its fence. Restore both, or fenced
            // transactions would be refused.
            verdict @ ("lost" | "forgotten") => {
                let is_quarantined = self.loss_detector.check(&self.connections).await;
                let renewed = (is_quarantined || verdict == "forgotten")
                    && self.call_with_grant(RESTORE, claim, token).await? == "true"
                    && self.raise_fence(claim, token).await?;
                Ok(if renewed {
                    Renewal::Renewed
                } else {
                    Renewal::Lost
                })
            }
            other => Err(StoreError::unreadable(other)),
        }
    }

    /// Reports two keys with the same 128-bit id. This practically never happens by accident, but
    /// must not go unnoticed.
    async fn id_collision(&self, key: &Key) -> Result<StoreError, StoreError> {
        let other = "select key from {schema}.row_lease where id = $1";
        let id = lease_id(key);
        let rows = self.connections.call(other, &[&id]).await?;
        let other = rows.first().map_or("", |row| row.get(0));
        Ok(StoreError::rejected(format!(
            "the keys `{key}` and `{other}` have one id: choose another name"
        )))
    }

    /// Rejects an answer if both sessions ended while it was under way: somebody else may have been
    /// granted the lease since (P17).
    async fn unless_sessions_lost<T>(
        &self,
        claim: &Claim,
        asked: impl Future<Output = Result<T, StoreError>>,
        is_held: impl FnOnce(&T) -> bool,
    ) -> Result<T, StoreError> {
        let losses = self.liveness.session_losses();
        let answer = asked.await?;
        if losses > 0 && is_held(&answer) {
            self.losses_seen
                .lock()
                .insert((claim.instance, claim.id), losses);
        }
        if self.liveness.session_losses() != losses && !self.connections.schema_waits_for_ttl() {
            let why = "the server has closed both sessions of this process meanwhile";
            return Err(StoreError::indeterminate(why));
        }
        Ok(answer)
    }

    async fn read_holder(&self, key: &Key) -> Result<LeaseAnswer, StoreError> {
        check_text("key", key.as_str())?;
        let parameters: [&dyn Param; _] = [&lease_id(key), &key.as_str()];
        let row = self.connections.call_row(HOLDER, &parameters).await?;
        let mut answer = LeaseAnswer::read(&row)?;
        clock_step::shorten(&self.connections, lease_id(key), &mut answer).await;
        Ok(answer)
    }
}

impl LeaseRequests for LeaseStore {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, StoreError> {
        let is_granted = |answer: &Acquisition| matches!(answer, Acquisition::Granted(_));
        let asked = self.try_acquire(claim);
        self.unless_sessions_lost(claim, asked, is_granted).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, StoreError> {
        let is_renewed = |answer: &Renewal| matches!(answer, Renewal::Renewed);
        let asked = self.try_renew(claim, token);
        let renewal = self.unless_sessions_lost(claim, asked, is_renewed).await;
        if let Ok(Renewal::Lost) = renewal {
            self.losses_seen.lock().remove(&(claim.instance, claim.id));
        }
        renewal
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, StoreError> {
        check_texts(claim)?;
        check_text("next member", next.map_or("", MemberId::as_str))?;
        self.losses_seen.lock().remove(&(claim.instance, claim.id));
        let mut request = self.request_for(claim);
        request.token = Some(i64::from(token));
        request.successor = next.map(|next| next.as_str().to_owned());
        match self.releases.request(request).await?.verdict.as_str() {
            "released" => Ok(Release::Released),
            "not_held" => Ok(Release::NotHeld),
            other => Err(StoreError::unreadable(other)),
        }
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, StoreError> {
        let answer = self.read_holder(key).await?;
        Ok((answer.verdict == "held").then(|| answer.holder()))
    }

    /// Waits in the store's queue until this claim is notified, or the lease is free.
    async fn wait_turn(&self, claim: &Claim) -> Result<(), StoreError> {
        check_texts(claim)?;
        let mut request = self.request_for(claim);
        let id = Uuid::from_u128(rand::random());
        request.notification_id = id;
        let mut called = self.connections.listen(NotificationKind::Lease, id);
        // Notified when the waiter before this one was called: this one is next if that one does
        // not take its turn.
        let next = format!("{id}+");
        let mut next_in_line = self.connections.listen(NotificationKind::Lease, next);
        let check_interval = if self.connections.listener().is_some() {
            CHECK_INTERVAL
        } else {
            POLL_INTERVAL
        };
        request.span = microseconds(check_interval * 2);
        let mut waiter = WaiterGuard {
            cancelled_waits: &self.cancelled_waits,
            request: Some(request.clone()),
        };
        loop {
            // A process that waits also watches others, and needs a proof for that.
            self.liveness.cover(claim.instance);
            let asked = Instant::now();
            let mut answer = self.waits.request(request.clone()).await;
            if let Ok(answer) = &mut answer {
                clock_step::shorten(&self.connections, request.id, answer).await;
            }
            let wait = match answer {
                Ok(answer) => match answer.verdict.as_str() {
                    "free" => return Ok(()),
                    "held" | "kept" => answer.free_in().min(check_interval),
                    "taken" => return Err(self.id_collision(&claim.key).await?),
                    other => return Err(StoreError::unreadable(other)),
                },
                // A waiter that left the queue now would not be notified when the lease is released.
                Err(error) if error.kind() != ErrorKind::Rejected => RETRY_INTERVAL,
                Err(error) => return Err(error),
            };
            // An expired lease causes no notification.
            let looks = async {
                tokio::select! {
                    _ = next_in_line.notified() => sleep(TURN_TIMEOUT).await,
                    () = sleep_until(asked + wait) => {}
                }
            };
            tokio::select! {
                _ = called.notified() => {
                    waiter.request = None;
                    return Ok(());
                }
                () = looks => {}
            }
        }
    }

    async fn changed(&self, key: &Key) -> Result<(), StoreError> {
        let id = lease_id(key);
        let mut changes = self.connections.listen(NotificationKind::Lease, id);
        let answer = self.read_holder(key).await?;
        let ends = match answer.verdict.as_str() {
            "held" => answer.free_in(),
            // Without a listener nobody tells us of a new holder.
            _ if self.connections.listener().is_none() => POLL_INTERVAL,
            _ => {
                changes.notified().await;
                return Ok(());
            }
        };
        drop(timeout(ends, changes.notified()).await);
        Ok(())
    }

    /// Completes when both sessions have ended since the last answer, so that the lease may be
    /// lost. Never completes where all processes wait for the TTL: there nobody is granted the
    /// lease of a living holder.
    async fn alarm(&self, claim: &Claim, _: FencingToken) -> Result<(), StoreError> {
        if self.connections.schema_waits_for_ttl() {
            return std::future::pending().await;
        }
        let known = (claim.instance, claim.id);
        let known = self.losses_seen.lock().get(&known).copied();
        self.liveness
            .session_lost_since(known.unwrap_or_default())
            .await;
        Ok(())
    }

    fn capabilities(&self) -> LockCapabilities {
        match self.connections.listener() {
            Some(_) => LockCapabilities::new().wakes().fair().pauses(),
            None => LockCapabilities::new(),
        }
    }

    async fn holders(&self, prefix: &Key) -> Result<Option<BTreeMap<Key, Holder>>, StoreError> {
        let rows = self.connections.call(HOLDERS, &[&prefix.as_str()]).await?;
        let mut holders = BTreeMap::new();
        for row in &rows {
            let key: &str = row.read(7)?;
            holders.insert(key.into(), LeaseAnswer::read(row)?.holder());
        }
        Ok(Some(holders))
    }
}

/// An entry in the wait queue. Dropping it leaves the queue, so that nobody waits for an unused
/// turn.
struct WaiterGuard<'a> {
    cancelled_waits: &'a RequestBatcher,
    request: Option<Request>,
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take() {
            self.cancelled_waits.send(request);
        }
    }
}

fn lease_id(key: &Key) -> Uuid {
    id_of("lock", key.as_str())
}

/// Checks all texts of a claim with [`check_text`].
fn check_texts(claim: &Claim) -> Result<(), StoreError> {
    check_text("key", claim.key.as_str())?;
    check_text("member", claim.owner.as_str())
}

/// Postgres text cannot contain a zero byte. One such request would fail all others in the same
/// statement.
fn check_text(field: &str, text: &str) -> Result<(), StoreError> {
    if text.contains('\0') {
        return Err(StoreError::rejected(format!(
            "the {field} holds a zero byte"
        )));
    }
    Ok(())
}
