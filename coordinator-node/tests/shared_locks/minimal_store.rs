//! A backend with only the required methods, so it has no wait queue or notifications.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Acquisition, Claim, FencingToken, Holder, Key, LockBackend, LockError, MemberId, Release,
    Renewal, StoreId, async_trait,
};
use coordinator_memory::MemoryStore;
use coordinator_node::{Node, WorkResult};
use futures_util::future::try_join_all;

use super::waiting;
use crate::support::{pass, within};

struct Minimal(Arc<dyn LockBackend>);

#[async_trait]
impl LockBackend for Minimal {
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
        _: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        self.0.release(claim, token, None).await
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        self.0.holder(key).await
    }

    fn store(&self) -> StoreId {
        self.0.store()
    }
}

async fn node(store: &MemoryStore, name: &str) -> Node {
    let mut backend = store.connect(name);
    backend.locks = Some(Arc::new(Minimal(backend.locks.unwrap())));
    Node::builder("test")
        .member(name)
        .backend(backend)
        .start()
        .await
        .unwrap()
}

async fn job() -> WorkResult {
    pass(0.1).await;
    Ok(())
}

/// Q4.
#[tokio::test(start_paused = true)]
async fn looping_holders_do_not_starve_a_slower_process() {
    let store = MemoryStore::new();
    let (a, b) = (node(&store, "a").await, node(&store, "b").await);
    store.link("b").delay(Duration::from_millis(7));
    for _ in 0..3 {
        let (semaphore, write) = (a.semaphore("s", 1), a.rw_lock("rw").write());
        waiting(async move { while semaphore.run(|_| job()).await.is_ok() {} }).await;
        waiting(async move { while write.run(|_| job()).await.is_ok() {} }).await;
    }
    within(4.0, b.semaphore("s", 1).run(|_| job()))
        .await
        .unwrap();
    within(4.0, b.rw_lock("rw").write().run(|_| job()))
        .await
        .unwrap();
    within(4.0, b.rw_lock("rw").read().run(|_| job()))
        .await
        .unwrap();
}

/// Q4.
#[tokio::test(start_paused = true)]
async fn more_waiters_than_tickets_are_all_served() {
    let store = MemoryStore::new();
    let semaphore = node(&store, "a").await.semaphore("s", 2);
    let jobs = (0..50).map(|_| semaphore.run(|_| job()));
    within(20.0, try_join_all(jobs)).await.unwrap();
}
