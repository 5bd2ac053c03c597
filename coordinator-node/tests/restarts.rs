//! Tests for what a node tells the store so that its leases outlast a restart.

use std::sync::{Arc, Mutex};

use coordinator_core::{
    Claim, FencingToken, LockBackend, LockError, MemoryId, Renewal, async_trait,
};
use coordinator_intercept::{Action, Call, Interceptor, intercept_with};
use coordinator_memory::MemoryStore;
use coordinator_node::{ElectionConfig, LockConfig, Node, Quorum};

use crate::support::{lead, pass};

/// Records claims, and answers renewals like a store in quarantine.
#[derive(Default)]
struct Recorder {
    acquired: Mutex<Vec<Claim>>,
    released: Mutex<Vec<Claim>>,
}

impl Recorder {
    async fn start() -> (Arc<Self>, Node) {
        let recorder = Arc::<Self>::default();
        let backend = intercept_with(MemoryStore::new().connect("a"), recorder.clone());
        let node = Node::builder("test").member("a").backend(backend);
        (recorder, node.start().await.unwrap())
    }

    /// Returns the claims since the last call, and forgets them.
    fn take(&self) -> Vec<Claim> {
        let claims = std::mem::take(&mut *self.acquired.lock().unwrap());
        assert!(!claims.is_empty());
        claims
    }
}

#[async_trait]
impl Interceptor for Recorder {
    fn before(&self, call: Call<'_>) -> Action {
        match call {
            Call::Acquire(claim) => self.acquired.lock().unwrap().push(claim.clone()),
            Call::Release(claim) => self.released.lock().unwrap().push(claim.clone()),
            _ => {}
        }
        Action::Forward
    }

    async fn renew_with_identity(
        &self,
        store: &dyn LockBackend,
        claim: &Claim,
        token: FencingToken,
    ) -> Result<(Renewal, Option<MemoryId>), LockError> {
        Ok((store.renew(claim, token).await?, Some("new".into())))
    }
}

/// P17.
#[tokio::test(start_paused = true)]
async fn every_lease_that_work_runs_under_survives_restarts_on_request() {
    for survives in [false, true] {
        let (recorder, node) = Recorder::start().await;
        let (mut election, mut lock) = (ElectionConfig::new("e"), LockConfig::new("l"));
        if survives {
            (election, lock) = (election.survive_restarts(), lock.survive_restarts());
        }
        let check = |what| {
            for claim in recorder.take() {
                assert_eq!(claim.survives_restarts, survives, "{what}: {claim:?}");
            }
        };
        drop(lead(&node.election(election)).await);
        check("election");
        drop(node.lock(lock.clone()).acquire().await.unwrap());
        check("lock");
        drop(node.semaphore(lock.clone(), 2).acquire().await.unwrap());
        check("permit");
        let shared = node.rw_lock(lock.clone());
        let reader = shared.read().acquire().await.unwrap();
        reader.release().await.unwrap();
        check("reader");
        drop(shared.write().acquire().await.unwrap());
        check("writer");
        drop(node.locks([lock, "m".into()]).acquire().await.unwrap());
        check("multi-lock");
    }
}

#[tokio::test(start_paused = true)]
async fn a_place_in_the_queue_never_survives_restarts() {
    let (recorder, node) = Recorder::start().await;
    let semaphore = node.semaphore(LockConfig::new("s").survive_restarts(), 1);
    let _permit = semaphore.acquire().await.unwrap();
    recorder.take();
    tokio::spawn(semaphore.acquire());
    pass(1.0).await;
    let mut claims = recorder.take();
    claims.retain(|claim| !claim.key.as_str().starts_with("test/semaphore/"));
    assert!(!claims.is_empty());
    assert!(claims.iter().all(|claim| !claim.survives_restarts));
}

/// I9.
#[tokio::test(start_paused = true)]
async fn a_release_names_the_identity_of_the_last_renewal() {
    let by_vote = ElectionConfig::new("e").by_vote(Quorum::Live);
    for config in [ElectionConfig::new("e"), by_vote] {
        let (recorder, node) = Recorder::start().await;
        let term = lead(&node.election(config)).await;
        pass(4.0).await;
        term.resign().await.unwrap();
        let released = recorder.released.lock().unwrap().pop().unwrap();
        assert_eq!(released.renewed_under, Some("new".into()));
    }
}
