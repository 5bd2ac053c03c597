//! Renewals that are waiting for others to join their batch (P20).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_core::{
    Backend, Claim, Clock, FencingToken, LockBackend, LockError, MemoryId, Moment, Renewal,
    async_trait,
};
use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_node::{LockConfig, Node};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::postgres::store::{Store, claim, granted};
use crate::postgres::waits::{LONG, LONG_TTL, with_time_stopped};

#[derive(Default)]
struct ManualClock(Mutex<Duration>);

impl Clock for ManualClock {
    fn now(&self) -> Moment {
        Moment::since_origin(*self.0.lock().expect("poisoned"))
    }

    fn steady(&self) -> Moment {
        self.now()
    }

    fn wall_millis(&self) -> u64 {
        0
    }
}

/// Renews another lease first, so that the intercepted renewal just misses a batch.
struct MissesBatch {
    other_claim: Claim,
    other_token: FencingToken,
    missed: Notify,
}

#[async_trait]
impl Interceptor for MissesBatch {
    async fn renew_with_identity(
        &self,
        store: &dyn LockBackend,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        store.renew(&self.other_claim, self.other_token).await?;
        self.missed.notify_one();
        store.renew_with_identity(claim, token).await
    }
}

/// P20, W6: the release must follow the renewal, whose delay can't elapse while time is stopped.
#[tokio::test]
async fn a_release_does_not_wait_out_its_renewals_delay() {
    let Some(store) = Store::shared().await else {
        return;
    };
    let locks = store.locks().await;
    let other_claim = claim("other", "a");
    let other_token = granted(&locks, &other_claim).await;
    let interceptor = Arc::new(MissesBatch { other_claim, other_token, missed: Notify::new() });
    let clock = Arc::new(ManualClock::default());
    let backend = Backend { locks: Some(locks), clock: Some(clock.clone()), ..Backend::default() };
    let backend = intercept_with(backend, interceptor.clone());
    let node = Node::builder("g").backend(backend).start().await.expect("cannot start");
    let held = node.lock(LockConfig::new("l").ttl(LONG_TTL)).acquire().await.expect("cannot lock");

    *clock.0.lock().expect("poisoned") = LONG_TTL / 2;
    timeout(LONG, interceptor.missed.notified()).await.expect("the lock was not renewed");

    with_time_stopped("the lock is released", held.release()).await.expect("cannot release");
    let is_released = "select released from {schema}.row_lease where key <> 'other'";
    assert!(store.scalar::<bool>(is_released).await);
}
