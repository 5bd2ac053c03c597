//! A lock backend without wait queues, on which the first caller to ask after a release wins.

use std::sync::Arc;
use std::time::Duration;

use coordinator_node::core::{
    Acquisition, Backend, Claim, FencingToken, Guarantees, Holder, Key, LockBackend,
    LockCapabilities, LockError, MemberId, Release, Renewal, StoreId, async_trait,
};
use tokio::time::sleep;

const HINT_DELAY: Duration = Duration::from_millis(1);

/// Replaces the backend's wait queues with hints that wake every waiter.
pub(super) fn without_queues(mut backend: Backend) -> Backend {
    backend.locks = backend.locks.map(|locks| Arc::new(Unfair(locks)) as _);
    backend
}

struct Unfair(Arc<dyn LockBackend>);

#[async_trait]
impl LockBackend for Unfair {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        self.0.acquire(claim).await
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        self.0.renew(claim, token).await
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.0.release(claim, token, next).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.0.holder(key).await
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        self.changed(&claim.key).await?;
        // One member is farther from the store, so it loses every race.
        if claim.owner.as_str().starts_with("m1") {
            sleep(HINT_DELAY * 50).await;
        }
        Ok(())
    }

    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        if self.0.holder(key).await?.is_some() {
            self.0.changed(key).await?;
        }
        // The process that released the lease gets a head start, as it does on a real network.
        sleep(HINT_DELAY).await;
        Ok(())
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes()
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }

    fn guarantees(&self) -> Guarantees {
        self.0.guarantees()
    }

    fn ttl_limit(&self) -> Duration {
        self.0.ttl_limit()
    }
}
