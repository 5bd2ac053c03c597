//! Tests randomly generated wait queues. The rules don't model a queue, so a release without a
//! named successor must behave like a handoff to the oldest waiter.
//!
//! A reservation lasts one second, which a slow machine could miss. To avoid that, waiters aren't
//! polled during a release, and the reservation is extended by [`LONG`] before anything observes
//! it.

use std::time::{Duration, Instant, UNIX_EPOCH};

use coordinator_core::rules::{HAND_OVER, LeaseRecord, RequestContext};
use coordinator_core::{
    Acquisition, Claim, ClaimId, FencingToken, Instance, Key, LockBackend, LockError, MemberId,
    Moment,
};
use futures_util::future::{BoxFuture, join_all, select_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{sleep, timeout};

use crate::rules::store::{LONG, Store};

const ROUNDS: usize = 12;
const MEMBERS: u8 = 6;
/// The timeout for detecting hangs.
const HANG: Duration = Duration::from_secs(120);

pub(crate) async fn compare(store: &Store) {
    join_all(crate::rules::seeds().map(|seed| Run::new(store, seed).play())).await;
}

struct Waiter<'a> {
    claim: Claim,
    turn: BoxFuture<'a, Result<(), LockError>>,
}

struct Run<'a> {
    store: &'a Store,
    locks: &'a dyn LockBackend,
    key: Key,
    random: StdRng,
    context: RequestContext,
    lease: LeaseRecord,
    /// The queued waiters, oldest first.
    queue: Vec<Waiter<'a>>,
    claims: u64,
}

impl<'a> Run<'a> {
    fn new(store: &'a Store, seed: u64) -> Self {
        Self {
            store,
            locks: store.backend.locks.as_deref().unwrap(),
            key: format!("seed-{seed}/lock/k").into(),
            random: StdRng::seed_from_u64(seed),
            context: RequestContext {
                now: Moment::since_origin(UNIX_EPOCH.elapsed().unwrap()),
                max_ttl: LONG,
                quarantine: None,
            },
            lease: LeaseRecord::default(),
            queue: Vec::new(),
            claims: 0,
        }
    }

    async fn play(mut self) {
        let mut holder = self.new_claim();
        // Waiting on a free lease returns immediately. This also preloads the Redis script because
        // a waiter that was paused while loading it would block all the others.
        let turn = timeout(HANG, self.locks.wait_turn(&holder)).await;
        turn.unwrap().unwrap();
        self.acquire(&holder).await;
        for _ in 0..ROUNDS {
            for _ in 0..self.random.random_range(0..3) {
                self.enqueue().await;
            }
            if self.random.random_ratio(1, 4) {
                self.cancel_waiter().await;
            }
            holder = self.pass_on(&holder).await;
            assert_eq!(self.lease.holder(self.context.now).unwrap().owner, holder.owner);
        }
    }

    /// Creates a claim for a member that isn't waiting. The claim's floor is hours ahead, so tokens
    /// don't depend on the clock.
    fn new_claim(&mut self) -> Claim {
        let name = |number| MemberId::from(format!("m{number}"));
        let is_waiting = |number| self.queue.iter().any(|it| it.claim.owner == name(number));
        let idle: Vec<_> = (0..MEMBERS).filter(|it| !is_waiting(*it)).collect();
        let number = idle[self.random.random_range(0..idle.len())];
        self.claims += 1;
        let (instance, id) = (Instance::from_random(number.into()), ClaimId::new(self.claims));
        let floor = (self.context.now.as_duration().as_secs() + 36_000) * 1000;
        Claim::new(self.key.clone(), name(number), instance, id, LONG)
            .floor(Some(FencingToken::new(floor)))
    }

    async fn enqueue(&mut self) {
        // Keep one member out of the queue so that it can make new claims.
        if self.queue.len() + 1 == usize::from(MEMBERS) {
            return;
        }
        let claim = self.new_claim();
        let (locks, waiting) = (self.locks, claim.clone());
        let mut turn = Box::pin(async move { locks.wait_turn(&waiting).await });
        tokio::select! {
            woken = &mut turn => panic!("{claim:?} didn't wait for a held lease: {woken:?}"),
            () = queue_reaches(self.store, &self.key, self.queue.len() + 1) => {}
        }
        self.queue.push(Waiter { claim, turn });
    }

    async fn cancel_waiter(&mut self) {
        if !self.queue.is_empty() {
            let place = self.random.random_range(0..self.queue.len());
            drop(self.queue.remove(place));
            queue_reaches(self.store, &self.key, self.queue.len()).await;
        }
    }

    /// Releases the lease, has other members try to acquire it out of turn, and returns the next
    /// holder.
    async fn pass_on(&mut self, holder: &Claim) -> Claim {
        let outsider = self.new_claim();
        let mut candidates: Vec<_> = self.queue.iter().map(|it| it.claim.clone()).collect();
        candidates.push(outsider.clone());
        let is_named = self.random.random_ratio(1, 3);
        if !is_named && self.queue.is_empty() {
            self.release(holder, None, None).await;
            self.acquire(&outsider).await;
            return outsider;
        }
        let choices = if is_named { candidates.len() } else { 1 };
        let place = self.random.random_range(0..choices);
        let next = candidates.remove(place);

        let before_release = Instant::now();
        let named = is_named.then_some(&next.owner);
        self.release(holder, named, Some(&next.owner)).await;
        self.store.shift_reservation(&self.key, 1).await;
        for rival in &candidates {
            let left = self.acquire(rival).await.unwrap();
            let longest = LONG + HAND_OVER;
            let shortest = longest.saturating_sub(before_release.elapsed());
            assert!((shortest..=longest).contains(&left), "reserved for {left:?}");
        }

        if place < self.queue.len() {
            self.expect_wakeup(place).await;
        } else if self.queue.is_empty() && self.random.random_bool(0.5) {
            return self.take_after_reservation().await;
        }
        self.acquire(&next).await;
        next
    }

    /// Lets the reservation expire unused. Any member may then take the lease.
    async fn take_after_reservation(&mut self) -> Claim {
        self.store.shift_reservation(&self.key, -2).await;
        self.context.now = self.context.now + HAND_OVER;
        let claim = self.new_claim();
        self.acquire(&claim).await;
        claim
    }

    async fn expect_wakeup(&mut self, expected: usize) {
        let turns = select_all(self.queue.iter_mut().map(|it| &mut it.turn));
        let (result, woken, _) = timeout(HANG, turns).await.unwrap();
        result.unwrap();
        assert_eq!(woken, expected, "{}: the wrong waiter woke up", self.key);
        drop(self.queue.remove(woken));
    }

    /// Releases the lease. The store only receives `named`, and must derive `next` from its queue.
    async fn release(&mut self, claim: &Claim, named: Option<&MemberId>, next: Option<&MemberId>) {
        self.store.keep_waiters(&self.key).await;
        let token = self.lease.token();
        let found = self.locks.release(claim, token, named).await.unwrap();
        let expected = self.lease.release(claim, token, next, self.context.now);
        assert_eq!(found, expected, "the store (left) broke the rules: {claim:?}");
    }

    /// Tries to acquire the lease. If it is unavailable, returns the remaining time reported by the
    /// store.
    async fn acquire(&mut self, claim: &Claim) -> Option<Duration> {
        // Stores differ in the instance that they report for a reservation.
        let outcome = |response: &Acquisition| match response {
            Acquisition::Granted(token) => Ok(*token),
            Acquisition::HeldBy(holder) => Err((holder.owner.clone(), holder.token)),
        };
        let found = self.locks.acquire(claim).await.unwrap();
        let expected = self.lease.acquire(claim, self.context).unwrap();
        assert_eq!(
            outcome(&found),
            outcome(&expected),
            "the store (left) broke the rules: {claim:?}"
        );
        match found {
            Acquisition::Granted(_) => None,
            Acquisition::HeldBy(holder) => holder.free_in,
        }
    }
}

async fn queue_reaches(store: &Store, key: &Key, length: usize) {
    let began = Instant::now();
    while store.queue_length(key).await != length {
        assert!(began.elapsed() < HANG, "{key} never had {length} waiters");
        sleep(Duration::from_millis(20)).await;
    }
}
