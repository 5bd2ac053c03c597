//! A lock backend that lacks some of the memory backend's optional features.

use std::sync::Arc;
use std::time::Duration;

use coordinator_intercept::{Interceptor, intercept_with};
use coordinator_node::core::__private::first_change;
use coordinator_node::core::{
    Backend, Claim, Holder, Key, LockBackend, LockCapabilities, LockError, async_trait,
};
use tokio::time::sleep;

const HINT_DELAY: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
pub(super) struct Features {
    /// Without wait queues, hints wake every waiter, and the first to ask after a release wins.
    pub(super) queues: bool,
    /// Without requests for several keys, a writer acquires every slot, as version 0.1.2 does.
    pub(super) batches: bool,
}

pub(super) fn reduce(mut backend: Backend, features: Features) -> Backend {
    if !(features.queues && features.batches) {
        backend.locks = intercept_with(backend.clone(), Arc::new(features)).locks;
    }
    backend
}

#[async_trait]
impl Interceptor for Features {
    async fn holders_of(
        &self,
        store: &dyn LockBackend,
        keys: &[Key],
    ) -> Result<Option<Vec<Option<Holder>>>, LockError> {
        if !self.batches {
            return Ok(None);
        }
        store.holders_of(keys).await
    }

    async fn vacate(&self, store: &dyn LockBackend, keys: &[Key]) -> Result<Vec<bool>, LockError> {
        if !self.batches {
            return Ok(vec![false; keys.len()]);
        }
        store.vacate(keys).await
    }

    async fn wait_turn(&self, store: &dyn LockBackend, claim: &Claim) -> Result<(), LockError> {
        if self.queues {
            return store.wait_turn(claim).await;
        }
        self.lock_changed(store, &claim.key).await?;
        // One member is farther from the store, so it loses every race.
        if claim.owner.as_str().starts_with("m1") {
            sleep(HINT_DELAY * 50).await;
        }
        Ok(())
    }

    async fn lock_changed(&self, store: &dyn LockBackend, key: &Key) -> Result<(), LockError> {
        if self.queues {
            return store.changed(key).await;
        }
        if store.holder(key).await?.is_some() {
            store.changed(key).await?;
        }
        // The process that released the lease gets a head start, as it does on a real network.
        sleep(HINT_DELAY).await;
        Ok(())
    }

    /// Watches each key separately, as a backend without this method does.
    async fn any_lock_changed(
        &self,
        store: &dyn LockBackend,
        keys: &[Key],
    ) -> Result<usize, LockError> {
        let changes = keys.iter().map(|key| self.lock_changed(store, key));
        first_change(changes.collect()).await
    }

    fn lock_capabilities(&self, store: &dyn LockBackend) -> LockCapabilities {
        if self.queues {
            return store.capabilities();
        }
        LockCapabilities::new().wakes()
    }
}
