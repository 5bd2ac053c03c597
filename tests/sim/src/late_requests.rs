//! A proxy that holds back writes, and delivers them long after their sender has given up.
//!
//! No timeout or TTL limits the delay. A write can arrive at any point of the fault phase, even after
//! its process has crashed, or after the store has restarted or lost its data. Reads aren't held
//! back, because a read whose reply nobody awaits is the same as a lost one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::core::{
    Acquisition, AssignmentError, AssignmentStore, Backend, Checkpoint, CheckpointError,
    CheckpointStore, Claim, ClaimId, Eviction, FencingToken, Group, Heartbeat, HeartbeatOutcome,
    Incarnation, Instance, Join, Joined, Key, Keyspace, Leave, Load, LockBackend, LockError,
    MemberId, MembershipError, MembershipStore, MemoryId, PlannerFence, Release, Renewal, Save,
    ShardId, StoredCheckpoint, Swap, Swapped, async_trait,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::bounds::Timing;
use super::observation::Observation;
use super::observer::Observer;

tokio::task_local! {
    static DELIVERING: ();
}

/// Returns whether the store is handling a late request right now.
pub(crate) fn is_delivering() -> bool {
    DELIVERING.try_with(|()| ()).is_ok()
}

/// The writes that are being held back, for all members.
pub(crate) struct LateRequests {
    /// The proxy's own connection, which no member's fault affects.
    store: Backend,
    ttl: Duration,
    timeout: Duration,
    state: Mutex<State>,
    has_new: Notify,
}

struct State {
    random: StdRng,
    /// For each affected member, the probability that each kind of write is held back. The kinds
    /// differ so that, for example, an acquire can succeed while all its renewals fail.
    risks: BTreeMap<usize, BTreeMap<&'static str, f64>>,
    new: Vec<Held>,
    /// The claims whose late acquires are waiting for their key.
    claims: Vec<Weak<(Instance, ClaimId)>>,
    targets_until: Option<Instant>,
    unconfirmed_since: BTreeMap<(Instance, ClaimId), Instant>,
    keeps_some_for_last: bool,
    holds_swaps: bool,
    /// The writes that arrive as the run's last fault, in order.
    last: Vec<Held>,
}

struct Held {
    write: BoxFuture<'static, ()>,
    /// The claim, if the write is an acquire.
    acquires: Option<Claim>,
}

impl LateRequests {
    pub(crate) fn new(seed: u64, timing: &Timing, store: &MemoryStore) -> Arc<Self> {
        Arc::new(Self {
            store: store.connect("proxy"),
            ttl: timing.ttl,
            timeout: timing.request,
            state: Mutex::new(State {
                random: StdRng::seed_from_u64(seed ^ 0x1a7e_5e4d),
                risks: BTreeMap::new(),
                new: Vec::new(),
                claims: Vec::new(),
                targets_until: None,
                unconfirmed_since: BTreeMap::new(),
                keeps_some_for_last: false,
                holds_swaps: false,
                last: Vec::new(),
            }),
            has_new: Notify::new(),
        })
    }

    /// Puts the proxy between a member and the store.
    pub(crate) fn wrap(
        self: &Arc<Self>,
        host: usize,
        backend: Backend,
        observer: Observer,
    ) -> Backend {
        let proxy = self.clone();
        intercept_with(backend, Arc::new(Client { proxy, host, observer }))
    }

    /// Starts holding back some of a member's writes.
    pub(crate) fn begin(&self, host: usize) {
        self.lock().risks.insert(host, BTreeMap::new());
    }

    /// Lets a member's new writes pass. Those that were held back stay in flight.
    pub(crate) fn end(&self, host: usize) {
        self.lock().risks.remove(&host);
    }

    /// Also disturbs the campaigns that have a late acquire in flight. Independent faults almost never
    /// line up so that one grant expires unconfirmed, and the late acquire creates the next (T1).
    pub(crate) fn target_campaigns_until(&self, end: Instant) {
        self.lock().targets_until = Some(end);
    }

    /// Keeps some of the writes that are held back from now on for [`Self::deliver_last`].
    pub(crate) fn keep_some_for_last(&self) {
        self.lock().keeps_some_for_last = true;
    }

    /// Holds back every member's swaps until [`Self::deliver_last`].
    pub(crate) fn hold_swaps(&self) {
        self.lock().holds_swaps = true;
    }

    /// Delivers the writes that were kept for the run's last fault.
    pub(crate) async fn deliver_last(&self) {
        self.lock().holds_swaps = false;
        let last = std::mem::take(&mut self.lock().last);
        for held in last {
            DELIVERING.scope((), held.write).await;
        }
    }

    /// Delivers each write at a random time before `end`. Runs until it is dropped.
    pub(crate) async fn deliver_until(self: Arc<Self>, end: Instant) {
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => {}
                () = self.has_new.notified() => {
                    let new = std::mem::take(&mut self.lock().new);
                    in_flight.extend(new.into_iter().map(|held| self.deliver(held, end)));
                }
            }
        }
    }

    async fn deliver(&self, held: Held, end: Instant) {
        let (delay, waits_for_key) = {
            let random = &mut self.lock().random;
            let left = end.saturating_duration_since(Instant::now());
            let longest = left.min([self.ttl, self.ttl * 3, left][random.random_range(0..3)]);
            (longest.mul_f64(random.random()), random.random_bool(0.7))
        };
        sleep(delay).await;
        match (held.acquires.filter(|_| waits_for_key), &self.store.locks) {
            (Some(claim), Some(locks)) => self.acquire_when_free(&**locks, &claim).await,
            _ => DELIVERING.scope((), held.write).await,
        }
    }

    /// Delivers an acquire once its key is free, which a contended key rarely is. A targeted one waits
    /// until it is granted. Denied attempts have no effect, so that is the same as a single arrival.
    async fn acquire_when_free(&self, locks: &dyn LockBackend, claim: &Claim) {
        let in_flight = Arc::new((claim.instance, claim.id));
        self.lock().claims.push(Arc::downgrade(&in_flight));
        while let Ok(holder) = locks.holder(&claim.key).await {
            if holder.is_none() {
                let response = DELIVERING.scope((), locks.acquire(claim)).await;
                if !matches!(response, Ok(Acquisition::HeldBy(_))) || !self.targets(claim) {
                    return;
                }
            }
            drop(locks.changed(&claim.key).await);
        }
    }

    /// Returns whether to disturb a campaign, because one of its late acquires is waiting for the key.
    fn targets(&self, claim: &Claim) -> bool {
        let (id, state) = ((claim.instance, claim.id), self.lock());
        state.targets_until.is_some_and(|end| Instant::now() < end)
            && state.claims.iter().filter_map(Weak::upgrade).any(|it| *it == id)
    }

    /// Delays a waiter's hint, so that a late acquire's grant is old by the time the waiter finds it.
    async fn wait_turn(&self, store: &dyn LockBackend, claim: &Claim) -> Result<(), LockError> {
        let is_targeted = self.targets(claim);
        store.wait_turn(claim).await?;
        if is_targeted {
            sleep(self.ttl / 4).await;
        }
        Ok(())
    }

    /// Drops the renewals that would confirm a claim's first grant, until that grant has expired.
    fn before(&self, call: Call<'_>) -> Action {
        if let Call::Renew(claim) = call
            && !claim.trusted
            && self.targets(claim)
        {
            let id = (claim.instance, claim.id);
            let since = *self.lock().unconfirmed_since.entry(id).or_insert_with(Instant::now);
            if since.elapsed() < claim.ttl {
                return Action::unavailable("the connection is down");
            }
        }
        Action::Forward
    }

    fn holds_back(&self, host: usize, kind: &'static str) -> bool {
        let State { random, risks, holds_swaps, .. } = &mut *self.lock();
        if *holds_swaps && kind == "swap" {
            return true;
        }
        let Some(risks) = risks.get_mut(&host) else {
            return false;
        };
        let draw = || [0.0, 0.3, 0.7, 1.0][random.random_range(0..4)];
        let risk = *risks.entry(kind).or_insert_with(draw);
        random.random_bool(risk)
    }

    /// Keeps a write for later, and waits until its sender times out or sees its connection reset.
    async fn hold(&self, held: Held) {
        let is_reset = {
            let state = &mut *self.lock();
            if state.holds_swaps || (state.keeps_some_for_last && state.random.random_bool(0.3)) {
                state.last.push(held);
            } else {
                state.new.push(held);
                self.has_new.notify_one();
            }
            state.random.random_bool(0.3)
        };
        sleep(self.timeout / if is_reset { 100 } else { 1 }).await;
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One process's connection to the proxy.
struct Client {
    proxy: Arc<LateRequests>,
    host: usize,
    observer: Observer,
}

/// Each entry has an [`Interceptor`] method, the store's call on owned copies of its arguments, its
/// claim if it is an acquire, and anything to observe when it is sent. Brackets name the method that
/// copies a borrowed `Option`.
macro_rules! hold_back {
    ($(
        $part:ident: $store:ident fails with $error:ident {$(
            $method:ident($($arg:ident: $type:ty $([$copy:ident])?),*) -> $response:ty
                = $call:ident($($owned:expr),*) $(, acquires $claim:expr)? $(=> $observation:expr)?;
        )*}
    )*) => {
        #[async_trait]
        impl Interceptor for Client {
            fn before(&self, call: Call<'_>) -> Action {
                self.proxy.before(call)
            }

            async fn wait_turn(&self, store: &dyn LockBackend, claim: &Claim) -> Result<(), LockError> {
                self.proxy.wait_turn(store, claim).await
            }
        $($(
            async fn $method(&self, store: &dyn $store, $($arg: $type),*) -> Result<$response, $error> {
                $(self.observer.observe($observation);)?
                let (proxy, kind) = (&self.proxy, stringify!($method));
                let direct = proxy.store.$part.as_ref();
                let Some(direct) = direct.filter(|_| proxy.holds_back(self.host, kind)).cloned() else {
                    return store.$call($($arg),*).await;
                };
                let acquires = None $(.or(Some($claim.clone())))?;
                $(let $arg = $arg $(.$copy())? .to_owned();)*
                let write = Box::pin(async move { drop(direct.$call($($owned),*).await) });
                proxy.hold(Held { write, acquires }).await;
                Err($error::indeterminate(kind, "*", "the request is delayed"))
            }
        )*)*}
    };
}

hold_back! {
    locks: LockBackend fails with LockError {
        acquire(claim: &Claim) -> Acquisition = acquire(&claim), acquires claim;
        renew(claim: &Claim, token: FencingToken) -> Renewal = renew(&claim, token);
        renew_with_identity(claim: &Claim, token: FencingToken) -> (Renewal, Option<MemoryId>)
            = renew_with_identity(&claim, token);
        release(claim: &Claim, token: FencingToken, next: Option<&MemberId> [cloned]) -> Release
            = release(&claim, token, next.as_ref()) => Observation::Releases(claim.key.clone(), token);
        vacate(keys: &[Key]) -> Vec<bool> = vacate(&keys);
    }
    members: MembershipStore fails with MembershipError {
        join(join: &Join) -> Joined = join(&join);
        heartbeat(heartbeat: &Heartbeat) -> HeartbeatOutcome = heartbeat(&heartbeat);
        leave(group: &Group, id: &MemberId, incarnation: Incarnation) -> Leave
            = leave(&group, &id, incarnation);
        evict(group: &Group, id: &MemberId, incarnation: Incarnation) -> Eviction
            = evict(&group, &id, incarnation);
    }
    assignments: AssignmentStore fails with AssignmentError {
        lead(group: &Group, keyspace: &Keyspace, token: FencingToken) -> PlannerFence
            = lead(&group, &keyspace, token);
        swap(swap: &Swap) -> Swapped = swap(&swap);
    }
    checkpoints: CheckpointStore fails with CheckpointError {
        load_checkpoint(group: &Group, keyspace: &Keyspace, shard: ShardId, token: FencingToken) -> Load
            = load(&group, &keyspace, shard, token);
        save(checkpoint: &Checkpoint) -> Save = save(&checkpoint);
        replace(group: &Group, keyspace: &Keyspace, shard: ShardId, new: &StoredCheckpoint) -> bool
            = replace(&group, &keyspace, shard, &new);
        delete(group: &Group, keyspace: &Keyspace, shard: ShardId, up_to: FencingToken) -> bool
            = delete(&group, &keyspace, shard, up_to);
    }
}
