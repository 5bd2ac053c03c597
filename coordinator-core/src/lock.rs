//! The [`LockBackend`] trait, which grants leases on named keys, and its request and response
//! types.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use async_trait::async_trait;

use crate::errors::{LockError, UNSUPPORTED};
use crate::guarantees::Guarantees;
use crate::names::{Key, MemberId, MemoryId, StoreId};
use crate::numbers::{ClaimId, FencingToken, Instance};
use crate::store_status::{StoreChange, StoreStatus};
use crate::ttl::MAX_TTL;

/// Stands in for the key in errors about the namespace as a whole.
pub const STORE_KEY: &str = "store settings";

/// One attempt to acquire a lease, identified by `instance` and `id`.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claim {
    /// The key to acquire.
    pub key: Key,
    /// The member making the claim. Used for display and for handoffs.
    pub owner: MemberId,
    /// The member's instance, which distinguishes a restarted process from its predecessor.
    pub instance: Instance,
    /// Identifies the attempt within its instance. Increases with each attempt.
    pub id: ClaimId,
    /// How long the lease lasts after it is granted or renewed, measured on the store's clock.
    pub ttl: Duration,
    /// The highest token the caller has seen for this key. The new token will be higher.
    // See K1.
    pub floor: Option<FencingToken>,
    /// Whether the caller's trust window is still open when it renews the lease. Only such a
    /// renewal can restore a lease after data loss. Defaults to `true`.
    // See I6.
    pub trusted: bool,
    /// For a release, the store identity that [`LockBackend::renew_with_identity`] returned while
    /// the caller's trust window was unbroken. It proves that no holder from before that identity
    /// remains.
    // See I9.
    pub renewed_under: Option<MemoryId>,
    /// Whether the lease must last until it expires, even if the holder's connections close. The
    /// holder then never has to pause, but a dead holder blocks the key for up to one TTL. Only
    /// backends with [`LockCapabilities::pauses`] use this. Defaults to `false`.
    // See P17.
    pub survives_restarts: bool,
    /// Whether the caller follows a refusal with [`LockBackend::wait_turn`], and has no earlier
    /// request with an unknown outcome. If the lease is changing hands, the backend may then report
    /// it as held instead of finding out who gets it (P19).
    #[doc(hidden)]
    pub will_queue: bool,
}

impl Claim {
    /// Creates a claim with no floor.
    pub fn new(key: Key, owner: MemberId, instance: Instance, id: ClaimId, ttl: Duration) -> Self {
        Self {
            key,
            owner,
            instance,
            id,
            ttl,
            floor: None,
            trusted: true,
            renewed_under: None,
            survives_restarts: false,
            will_queue: false,
        }
    }

    /// Sets the highest token the caller has seen.
    pub fn floor(mut self, floor: Option<FencingToken>) -> Self {
        self.floor = floor;
        self
    }

    /// Marks the claim as untrusted. Use this to renew a lease after its trust window has expired.
    // See T3.
    pub fn untrusted(mut self) -> Self {
        self.trusted = false;
        self
    }
}

/// The result of [`LockBackend::acquire`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acquisition {
    /// The lease was granted with this token.
    Granted(FencingToken),
    /// The lease is held by another claim, or briefly reserved for another member.
    HeldBy(Holder),
}

/// The holder of a lease, according to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The holder, or the member that a released lease is reserved for.
    pub owner: MemberId,
    /// The holder's instance.
    pub instance: Instance,
    /// The holder's fencing token.
    pub token: FencingToken,
    /// The time left on the lease when the store responded, if known.
    pub free_in: Option<Duration>,
    /// Whether the holder may have died long ago. A store without a clock sets this if the lease
    /// looks stale, but this process hasn't watched it for a full TTL yet. The lease is then
    /// either renewed or found to have expired within `free_in`.
    pub unconfirmed: bool,
}

impl Holder {
    /// Creates a holder with an unknown expiry time.
    pub fn new(owner: MemberId, instance: Instance, token: FencingToken) -> Self {
        Self { owner, instance, token, free_in: None, unconfirmed: false }
    }

    /// Sets the time left on the lease.
    pub fn free_in(mut self, duration: Duration) -> Self {
        self.free_in = Some(duration);
        self
    }
}

/// The result of [`LockBackend::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease now expires one TTL after the store handled the request.
    Renewed,
    /// The lease has ended and cannot be revived.
    Lost,
}

/// The result of [`LockBackend::release`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// The lease was released.
    Released,
    /// The lease had already ended. Nothing changed.
    NotHeld,
}

/// The optional features of a lock backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct LockCapabilities {
    /// Whether [`LockBackend::wait_turn`] returns soon after the lease is released. If not, waiters
    /// fall back to polling.
    pub wakes: bool,
    /// Whether waiters acquire the lease in FIFO order.
    pub fair: bool,
    /// Whether [`LockBackend::alarm`] signals that the store may have wrongly declared this process
    /// dead and reassigned its lease. If so, the holder pauses its work until a renewal sent after
    /// the alarm succeeds. Otherwise, an alarm only triggers an early renewal.
    pub pauses: bool,
}

impl LockCapabilities {
    /// Creates capabilities with no optional features.
    pub const fn new() -> Self {
        Self { wakes: false, fair: false, pauses: false }
    }

    /// Declares that the backend wakes waiters.
    pub const fn wakes(mut self) -> Self {
        self.wakes = true;
        self
    }

    /// Declares that waiters are served in FIFO order.
    pub const fn fair(mut self) -> Self {
        self.fair = true;
        self
    }

    /// Declares that the holder must pause its work after an alarm.
    pub const fn pauses(mut self) -> Self {
        self.pauses = true;
        self
    }
}

/// Grants leases on keys, with a fencing token that increases on every grant.
///
/// # Contract
/// 1. A key has at most one unexpired lease at any time, as measured by the backend's clock. All
///    processes share that clock and see the same leases.
/// 2. A lease lasts at least `claim.ttl` from when it was granted or last renewed. Work may still
///    rely on its lease after the async runtime that connected the backend has shut down. Any
///    liveness signal, such as an open connection, must therefore stay active until the last `Arc`
///    to the backend is dropped. Every lease guard holds such an `Arc`, and the last one may be
///    dropped on any thread, even outside a runtime.
/// 3. A key's tokens strictly increase, even across releases, expiries and restarts. They exceed
///    `claim.floor` unless the floor is more than a day ahead of the store's clock. A plain counter
///    would repeat after data loss, so a new token is never lower than the store's current
///    timestamp in milliseconds.
/// 4. `acquire` is idempotent. Repeating a claim (the same instance and id) while it holds the
///    lease returns the same token and does not extend the lease. A released claim is `Rejected`
///    for as long as the store remembers it: until the key's next grant, or for about 2 minutes.
/// 5. `renew` and `release` affect only the lease with the same key, instance and token. If that
///    lease has expired, they return `Lost` and `NotHeld` respectively. An expired lease is never
///    revived.
/// 6. `acquire` returns immediately, without waiting for the current holder.
/// 7. `release` signals that the work has stopped, and may be called even after the lease is lost.
///    If `next` is set, backends that support it reserve the lease for that member for up to a
///    second.
/// 8. `holder` never returns an expired lease.
/// 9. `wait_turn`, `changed` and `alarm` are hints. They may return spuriously, and never grant or
///    end a lease. With the `wakes` capability, `wait_turn` returns soon after each release. The
///    woken waiter has one second to acquire the lease with the same claim before the next waiter
///    is woken. With the `pauses` capability, `alarm` returns or fails whenever the store may have
///    wrongly declared the holder dead. If that happens during `acquire` or `renew`, the call must
///    return [`LockError::Indeterminate`] instead of `Granted` or `Renewed`.
/// 10. After data loss, the backend returns [`LockError::Quarantined`] instead of granting leases,
///     until every lease it may have lost has expired. During that time, a holder whose trust
///     window is still open can restore its lease by calling `renew` with its old token, unless the
///     store has seen a higher one. A renewal without [`Claim::trusted`] returns `Quarantined` or
///     `Lost`. A backend may end the quarantine of a single key when its holder releases it with
///     [`Claim::renewed_under`] equal to the current store identity.
/// 11. A malformed key, or a TTL outside the namespace's limits, is `Rejected`.
/// 12. `holders_of` reports the same holders as `holder`, except that it may briefly miss a grant
///     that was made through another connection. `any_changed` is a hint, like `changed`.
/// 13. `vacate` only reports a key as vacated if it had the effects of a grant and a release: the
///     key had no holder and wasn't quarantined, no earlier grant can be restored, and the store
///     rejects the fenced writes of all earlier holders. It never affects an unexpired lease.
///
/// # Fencing
/// The protected resource is unaware of the lease. It can reject writes from a former holder only
/// if every write carries the fencing token.
///
/// # Ordering
/// Calls on one key are linearizable. There is no ordering across keys.
///
/// # Cancel safety
/// `wait_turn`, `changed`, `any_changed` and `alarm` are cancel safe. `acquire`, `renew`, `release`,
/// `vacate` and `holder` are not: a dropped call may still take effect, just as with
/// [`LockError::Indeterminate`].
///
/// # Errors
/// Finding the key held by another claim is a normal outcome and is returned as `Ok`.
// See K1, K3, I2 and I6.
#[async_trait]
pub trait LockBackend: Send + Sync + 'static {
    /// `async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError>`
    ///
    /// Tries to acquire the lease on `claim.key` without waiting.
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError>;

    /// `async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError>`
    ///
    /// Extends the lease to a full TTL from now.
    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError>;

    /// `async fn renew_with_identity(&self, claim, token) -> Result<(Renewal, Option<MemoryId>), LockError>`
    ///
    /// Like [`renew`](Self::renew), but during a quarantine also returns the store identity under
    /// which the store applied this very request. Nodes call this method, and pass the identity
    /// back in [`Claim::renewed_under`].
    ///
    /// The default implementation returns no identity, so a lease that is released during a
    /// quarantine stays free until the quarantine ends.
    // See I9.
    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        Ok((self.renew(claim, token).await?, None))
    }

    /// `async fn release(&self, claim, token, next) -> Result<Release, LockError>`
    ///
    /// Reports that the work has stopped, and frees the lease if it is still held. Nodes call this
    /// even after losing the lease, but never while the work may still be running.
    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError>;

    /// `async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError>`
    ///
    /// Returns the lease's current holder.
    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError>;

    /// `async fn holders_of(&self, keys: &[Key]) -> Result<Option<Vec<Option<Holder>>>, LockError>`
    ///
    /// Returns each key's holder, in order. Semaphores and read-write locks use this to read up to
    /// 257 keys of one group in a single request.
    ///
    /// The default implementation returns `None`, and the caller then reads each key separately.
    async fn holders_of(&self, keys: &[Key]) -> Result<Option<Vec<Option<Holder>>>, LockError> {
        let _ = keys;
        Ok(None)
    }

    /// `async fn vacate(&self, keys: &[Key]) -> Result<Vec<bool>, LockError>`
    ///
    /// Supersedes all earlier grants of the keys that are free, as acquiring and releasing each one
    /// would. Returns which keys it did that for, in order. It may skip any key, and should skip one
    /// rather than wait long for a former holder's transaction.
    ///
    /// A write lock uses this on its 64 reader slots, and then acquires those that were skipped. The
    /// default implementation skips them all.
    // See Q8.
    async fn vacate(&self, keys: &[Key]) -> Result<Vec<bool>, LockError> {
        Ok(vec![false; keys.len()])
    }

    /// `async fn holders(&self, prefix: &Key) -> Result<BTreeMap<Key, Holder>, LockError>`
    ///
    /// Lists held leases whose keys start with `prefix`, which must include the group and its `/`.
    ///
    /// This is meant for administrative tools: it isn't atomic and may be slow. The default
    /// implementation returns `Rejected`.
    ///
    /// ```
    /// # use coordinator_core::{Key, LockBackend, LockError};
    /// # async fn example(locks: &dyn LockBackend) -> Result<(), LockError> {
    /// let leaders = locks.holders(&Key::scoped(&"billing".into(), "election", "")).await?;
    /// # Ok(()) }
    /// ```
    async fn holders(&self, prefix: &Key) -> Result<BTreeMap<Key, Holder>, LockError> {
        Err(LockError::rejected("list", prefix, UNSUPPORTED))
    }

    /// `async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError>`
    ///
    /// Waits until another call to `acquire` might succeed.
    ///
    /// This method is cancel safe and may return spuriously. The default implementation never
    /// returns, so callers fall back to polling.
    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let _ = claim;
        pending().await
    }

    /// `async fn changed(&self, key: &Key) -> Result<(), LockError>`
    ///
    /// Waits until the lease's holder may have changed.
    ///
    /// This method is cancel safe and may return spuriously. The default implementation never
    /// returns.
    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        let _ = key;
        pending().await
    }

    /// `async fn any_changed(&self, keys: &[Key]) -> Result<usize, LockError>`
    ///
    /// Waits until the holder of one of the keys may have changed, and returns that key's index.
    ///
    /// This method is cancel safe and may return spuriously. The default implementation calls
    /// [`changed`](Self::changed) for each key.
    async fn any_changed(&self, keys: &[Key]) -> Result<usize, LockError> {
        first_change(keys.iter().map(|key| self.changed(key)).collect()).await
    }

    /// `async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError>`
    ///
    /// Waits until the lease may have been lost, or is about to be.
    ///
    /// The caller then renews immediately to check whether it still holds the lease. With
    /// [`LockCapabilities::pauses`], it also pauses its work until the renewal succeeds.
    ///
    /// This method is cancel safe and may return spuriously. If your store only ends a lease when it
    /// expires, return `std::future::pending().await`. A wrapper must forward this method, or its
    /// holders keep working after the store has given their lease away.
    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError>;

    /// `async fn store_status(&self) -> Result<StoreStatus, LockError>`
    ///
    /// Returns the namespace's settings and its quarantine, without acquiring a lease.
    ///
    /// This is meant for administrative tools. The default implementation returns `Rejected`.
    async fn store_status(&self) -> Result<StoreStatus, LockError> {
        Err(LockError::rejected("read", STORE_KEY, UNSUPPORTED))
    }

    /// `async fn change_store(&self, change: StoreChange) -> Result<(), LockError>`
    ///
    /// Changes the namespace for all of its processes.
    ///
    /// This is meant for administrative tools. The default implementation returns `Rejected`.
    async fn change_store(&self, change: StoreChange) -> Result<(), LockError> {
        let _ = change;
        Err(LockError::rejected("change", STORE_KEY, UNSUPPORTED))
    }

    /// Hints that a release is waiting for a renewal, so the backend should stop delaying renewals
    /// to batch them. The default implementation does nothing.
    // See P20 and W6.
    fn flush_renewals(&self) {}

    /// Returns the backend's optional features, or [`LockCapabilities::new`] if it has none. A wrapper
    /// must forward this method, because [`LockCapabilities::pauses`] is a safety rule.
    fn capabilities(&self) -> LockCapabilities;

    /// Identifies the store and its namespace. Backends with the same id share the same leases.
    fn store(&self) -> StoreId;

    /// Returns the guarantees detected for this store.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }

    /// Returns the namespace's `max_ttl`, which defaults to 30 s. Nodes reject longer TTLs without
    /// contacting the store.
    // See I4.
    fn ttl_limit(&self) -> Duration {
        MAX_TTL
    }
}

/// Returns the index of the first wait that ends. Never returns if there are none.
pub async fn first_change<E>(
    mut waits: Vec<impl Future<Output = Result<(), E>> + Unpin>,
) -> Result<usize, E> {
    poll_fn(|context| {
        for (index, wait) in waits.iter_mut().enumerate() {
            if let Poll::Ready(result) = Pin::new(wait).poll(context) {
                return Poll::Ready(result.map(|()| index));
            }
        }
        Poll::Pending
    })
    .await
}
