//! A minimal implementation of the lock backend contract, for one key.

use coordinator_core::machine::lease::Event;
use coordinator_core::{ErrorKind, FencingToken, Holder, Instance, MemberId};

use super::{Defect, TTL};
use crate::clock::duration;

/// The expiry time of a lease that never expires.
pub(super) const NEVER: u32 = u32::MAX;

/// Identifies an attempt to acquire the lease by node index and attempt number.
pub(super) type Attempt = (usize, u32);

/// A request to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StoreRequest {
    Acquire { floor: Option<FencingToken> },
    Renew { token: FencingToken },
    Release { token: FencingToken },
}

/// A lease that was granted.
#[derive(Debug, Clone, Copy)]
pub(super) struct Grant {
    pub(super) attempt: Attempt,
    pub(super) token: FencingToken,
    pub(super) ends: u32,
}

/// The store's data.
#[derive(Debug, Clone, Default)]
pub(super) struct Store {
    pub(super) grant: Option<Grant>,
    /// The attempt that last released the lease. Cleared on the next grant.
    pub(super) released: Option<Attempt>,
    /// The newest token. It survives data loss; a real store uses wall-clock time to achieve this
    /// (K1).
    pub(super) last: FencingToken,
    /// The end of the quarantine, if there is one (I2).
    pub(super) quarantined_until: u32,
}

impl Store {
    /// Simulates total data loss.
    pub(super) fn lose_data(&mut self, now: u32, defect: Option<Defect>) {
        let quarantine = if defect == Some(Defect::NoQuarantine) { 0 } else { TTL };
        self.grant = None;
        self.released = None;
        self.quarantined_until = now + quarantine;
        if defect == Some(Defect::TokensReset) {
            self.last = FencingToken::default();
        }
    }

    /// Returns the lease if it hasn't expired.
    pub(super) fn held(&self, now: u32) -> Option<Grant> {
        self.grant.filter(|grant| now < grant.ends)
    }

    /// Handles a request. `request` is the request number assigned by the sender.
    pub(super) fn serve(
        &mut self,
        now: u32,
        attempt: Attempt,
        operation: StoreRequest,
        request: u64,
        defect: Option<Defect>,
    ) -> Event {
        match operation {
            StoreRequest::Acquire { floor } => self.acquire(now, attempt, floor, request, defect),
            StoreRequest::Renew { token } => self.renew(now, attempt, token, request, defect),
            StoreRequest::Release { token } => {
                if self.held(now).is_some_and(|held| held.token == token) {
                    self.grant = None;
                    self.released = Some(attempt);
                }
                Event::Released { request }
            }
        }
    }

    fn acquire(
        &mut self,
        now: u32,
        attempt: Attempt,
        floor: Option<FencingToken>,
        request: u64,
        defect: Option<Defect>,
    ) -> Event {
        match self.held(now) {
            Some(held) if held.attempt == attempt => Event::Granted { request, token: held.token },
            Some(held) => Event::Held { request, holder: holder(held, now) },
            None if now < self.quarantined_until => {
                let ends_within = duration(self.quarantined_until - now);
                let kind = ErrorKind::Quarantined { ends_within };
                Event::Failed { request, kind }
            }
            None if self.released == Some(attempt) => {
                Event::Failed { request, kind: ErrorKind::Rejected }
            }
            None => {
                let token = FencingToken::new(self.last.max(floor.unwrap_or_default()).get() + 1);
                self.last = token;
                self.released = None;
                self.grant = Some(Grant { attempt, token, ends: ends(now, defect) });
                Event::Granted { request, token }
            }
        }
    }

    fn renew(
        &mut self,
        now: u32,
        attempt: Attempt,
        token: FencingToken,
        request: u64,
        defect: Option<Defect>,
    ) -> Event {
        let held = self.held(now);
        let same = held.is_some_and(|held| held.token == token);
        // I6: the quarantine guarantees that no other member has acquired the lease since the data
        // loss.
        let forgotten = now < self.quarantined_until && held.is_none_or(|held| held.token < token);
        if !same && !forgotten {
            return Event::Gone { request };
        }
        self.last = self.last.max(token);
        self.grant = Some(Grant { attempt, token, ends: ends(now, defect) });
        Event::Renewed { request }
    }
}

fn ends(now: u32, defect: Option<Defect>) -> u32 {
    match defect {
        Some(Defect::ShortLease) => now + TTL - 2,
        Some(Defect::NeverExpires) => NEVER,
        Some(
            Defect::TrustFromReply
            | Defect::TrustFromRepeat
            | Defect::ForgetsLateAcquire
            | Defect::NoQuarantine
            | Defect::TokensReset,
        )
        | None => now + TTL,
    }
}

fn holder(held: Grant, now: u32) -> Holder {
    let (node, attempt) = held.attempt;
    let instance = Instance::from_random(u128::from(attempt));
    let holder = Holder::new(MemberId::new(format!("m{node}")), instance, held.token);
    if held.ends == NEVER {
        return holder;
    }
    holder.free_in(duration(held.ends - now))
}
