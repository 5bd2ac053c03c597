//! The trait of lock backends, which grant leases on named keys, with its requests and answers.

use std::collections::BTreeMap;
use std::future::pending;
use std::time::Duration;

use async_trait::async_trait;

use crate::errors::{LockError, UNSUPPORTED};
use crate::guarantees::Guarantees;
use crate::names::{Key, MemberId, StoreId};
use crate::numbers::{ClaimId, FencingToken, Instance};
use crate::trust::MAX_TTL;

/// One attempt at a lease, identified by (instance, id).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claim {
    /// The key of the lease.
    pub key: Key,
    /// The member that claims it. Used for display, and for hand-overs.
    pub owner: MemberId,
    /// The member's instance, so that a restarted process with the same name is not taken for the
    /// old one.
    pub instance: Instance,
    /// Identifies the attempt within its instance. Rises with each new attempt.
    pub id: ClaimId,
    /// How long the grant lasts, by the store's clock, counted from the grant or the last renewal.
    pub ttl: Duration,
    /// The highest token of this key that the caller has seen. The token of the grant will be
    /// higher (K1).
    pub floor: Option<FencingToken>,
    /// For a renewal: whether the caller still trusts the grant, by its own clock. Only then may
    /// the renewal restore the grant in a store that lost its data (I6). True by default.
    pub trusted: bool,
}

impl Claim {
    /// A claim without a floor.
    pub fn new(key: Key, owner: MemberId, instance: Instance, id: ClaimId, ttl: Duration) -> Self {
        Self {
            key,
            owner,
            instance,
            id,
            ttl,
            floor: None,
            trusted: true,
        }
    }

    /// The same claim, with the highest token that the caller has seen.
    pub fn floor(mut self, floor: Option<FencingToken>) -> Self {
        self.floor = floor;
        self
    }

    /// The same claim, to renew a grant that is no longer trusted, or not yet (T3).
    pub fn untrusted(mut self) -> Self {
        self.trusted = false;
        self
    }
}

/// The answer to [`LockBackend::acquire`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Acquisition {
    /// The claim has the lease, with this token.
    Granted(FencingToken),
    /// Another claim holds the lease, or it is free and reserved for a moment for another member.
    HeldBy(Holder),
}

/// The holder of a lease, according to the store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// The holder, or the member for which a released lease is kept for a moment.
    pub owner: MemberId,
    /// Its instance.
    pub instance: Instance,
    /// The token of its grant.
    pub token: FencingToken,
    /// How long the lease lasts unless it is renewed, by the store's clock at the answer. `None` if
    /// unknown.
    pub free_in: Option<Duration>,
}

impl Holder {
    /// A holder whose lease ends at an unknown time.
    pub fn new(owner: MemberId, instance: Instance, token: FencingToken) -> Self {
        Self {
            owner,
            instance,
            token,
            free_in: None,
        }
    }

    /// The same holder, with the time for which its lease lasts unless it is renewed.
    pub fn free_in(mut self, span: Duration) -> Self {
        self.free_in = Some(span);
        self
    }
}

/// The answer to [`LockBackend::renew`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The lease lasts for another TTL, by the store's clock, counted from when it handled the
    /// request.
    Renewed,
    /// The grant has ended. It never comes back.
    Lost,
}

/// The answer to [`LockBackend::release`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Release {
    /// The claim had the lease, which is free now.
    Released,
    /// The lease had ended already. Nothing changed.
    NotHeld,
}

/// The optional features of a lock backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct LockCapabilities {
    /// [`LockBackend::wait_turn`] returns soon after a release. Without this, waiters poll.
    pub wakes: bool,
    /// Waiters get the lease in the order in which they began to wait.
    pub fair: bool,
    /// An [`LockBackend::alarm`] means that the store may have taken this live process for dead,
    /// and may have granted the lease to another. The holder then stops acting until a renewal
    /// succeeds that was sent later. Without this flag, an alarm only brings the next renewal
    /// forward.
    pub pauses: bool,
}

impl LockCapabilities {
    /// No optional features.
    pub const fn new() -> Self {
        Self {
            wakes: false,
            fair: false,
            pauses: false,
        }
    }

    /// Adds that waiters are woken.
    pub const fn wakes(mut self) -> Self {
        self.wakes = true;
        self
    }

    /// Adds that waiters are served in order.
    pub const fn fair(mut self) -> Self {
        self.fair = true;
        self
    }

    /// Adds that an alarm pauses the holder.
    pub const fn pauses(mut self) -> Self {
        self.pauses = true;
        self
    }
}

/// Grants leases on keys. Each grant of a key has a higher fencing token than the one before.
///
/// # Contract
/// 1. At every instant of the backend's own clock, a key has at most one lease that has not
///    expired. All processes share that clock and the leases.
/// 2. A grant lasts `claim.ttl` from the grant or its last renewal, never less. Work may outlive
///    the async runtime on which the backend was connected, and trusts its lease meanwhile. So any
///    evidence that the holder's process is alive, for example an open connection, must last until
///    the last `Arc` of the backend is dropped. Each guard of a lease holds one. The last one may
///    be dropped on any thread, without a runtime.
/// 3. A key's tokens strictly increase over all grants ever made, through release, expiry and
///    restart. They exceed `claim.floor`, unless that is more than a day ahead of the store. A
///    new token is at least the store's clock in milliseconds, because a count would repeat after a
///    data loss (K1).
/// 4. If a claim is sent twice, as identified by (instance, id), while its grant lasts, it is one
///    grant with one token, and the second request does not prolong it. A claim that was released
///    is `Rejected` for as long as the store remembers it: until the key's next grant, or for about
///    2 minutes (K3).
/// 5. `renew` and `release` affect only the grant with the same key, instance and token. For an
///    expired grant they return `Lost` and `NotHeld`. Nothing revives it.
/// 6. `acquire` answers at once, and does not wait for the holder.
/// 7. `release` says that the work has stopped. It is valid after a loss, too. With `next`, the
///    lease is kept for that member for up to a second, if the backend can.
/// 8. `holder` returns only leases that have not expired.
/// 9. `wait_turn`, `changed` and `alarm` are hints. They may return at any time, for no reason, and
///    neither grant nor end anything. A backend with the capability `wakes` returns from
///    `wait_turn` soon after each release. The waiter that was woken has a second to acquire the
///    lease with the same claim, then the next one is woken. A backend with the capability `pauses`
///    returns from `alarm`, or fails it, whenever the store may have taken the live holder for
///    dead. If that happens during `acquire` or `renew`, the answer is not `Granted` or `Renewed`
///    but [`LockError::Indeterminate`].
/// 10. A backend that lost its data grants nothing until every lease that it may have lost has
///     ended ([`LockError::Quarantined`], rule I2). Meanwhile a holder that trusts its lease may
///     restore it by `renew` with its old token, if the store knows of no higher one (I6). Without
///     trust ([`Claim::trusted`]) a renewal is refused like a grant: `Quarantined`, or `Lost`.
/// 11. A malformed key, or a TTL that the namespace does not allow, is `Rejected`.
///
/// # Fencing
/// The resource that a lease protects does not know of the lease. Only the token that comes with
/// each write tells it that the writer is not a former holder.
///
/// # Ordering
/// Calls on one key are linearizable. Nothing is promised across keys.
///
/// # Cancel safety
/// `acquire`, `renew`, `release` and `holder` are not cancel safe: a dropped call may still take
/// effect, as after [`LockError::Indeterminate`]. `wait_turn`, `changed` and `alarm` are.
///
/// # Errors
/// An error means that there was no answer. "Another claim holds the key" is an answer, and is
/// `Ok`.
#[async_trait]
pub trait LockBackend: Send + Sync + 'static {
    /// `async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError>`
    ///
    /// Requests the lease on `claim.key`. Does not wait for its holder.
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError>;

    /// `async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError>`
    ///
    /// Prolongs the grant to a full TTL from now.
    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError>;

    /// `async fn release(&self, claim, token, next) -> Result<Release, LockError>`
    ///
    /// Tells the store that the work under this grant has stopped, and frees the lease if it is
    /// still held. Also sent after a loss. Never sent while work may still run.
    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError>;

    /// `async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError>`
    ///
    /// Returns the present holder of the lease.
    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError>;

    /// `async fn holders(&self, prefix: &Key) -> Result<BTreeMap<Key, Holder>, LockError>`
    ///
    /// Lists the held leases whose keys begin with `prefix`, which includes a group and its `/`.
    /// The list is for operators: it is not atomic, and may be slow. The default is `Rejected`.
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
    /// Waits until the lease may be available for this claim. A hint: the caller then acquires
    /// again. Cancel safe. The default never returns, and the caller polls.
    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let _ = claim;
        pending().await
    }

    /// `async fn changed(&self, key: &Key) -> Result<(), LockError>`
    ///
    /// Waits until the holder of the lease may have changed. A hint. Cancel safe. The default never
    /// returns.
    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        let _ = key;
        pending().await
    }

    /// `async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError>`
    ///
    /// Waits until this grant may be lost, or about to be. A hint: the caller then renews the lease
    /// at once, which shows whether it still holds it. With [`LockCapabilities::pauses`], the work
    /// also pauses until that renewal succeeds. Cancel safe. The default never returns, and the
    /// holder notices a loss by its next renewal.
    async fn alarm(&self, claim: &Claim, token: FencingToken) -> Result<(), LockError> {
        let _ = (claim, token);
        pending().await
    }

    /// The optional features of the backend.
    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new()
    }

    /// Identifies the store and its namespace. Two backends with the same id grant from one set of
    /// leases.
    fn store(&self) -> StoreId;

    /// The guarantees that the store was found to give.
    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
    }

    /// The longest TTL that the store accepts, which is the namespace's `max_ttl` (I4). Nodes reject
    /// a longer one without asking the store. 30 s by default.
    fn ttl_limit(&self) -> Duration {
        MAX_TTL
    }
}
