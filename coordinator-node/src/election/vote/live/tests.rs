use std::time::Duration;

use coordinator_core::trust::LeaseTiming;
use coordinator_memory::MemoryStore;

use super::*;
use crate::election::vote::voter::Candidacy;
use crate::election::vote::{Quorum, VoteConfig};
use crate::{ElectionConfig, Node};

/// The only voter in an election.
struct Candidate {
    live: LiveLocks,
    claim: Claim,
    timing: LeaseTiming,
    _running: (Candidacy, Node),
}

impl Candidate {
    async fn start(store: &MemoryStore) -> Self {
        let backend = store.connect("a");
        let locks = backend.locks.clone().expect("backend should have locks");
        let node = Node::builder("g").member("a").backend(backend);
        let node = node.start().await.expect("node should start");
        let key = Key::from("g/election/e");
        let timing = ElectionConfig::new("e")
            .by_vote(Quorum::Live)
            .check(&node.inner.context, node.inner.context.lease_ttl_limit())
            .expect("config should be valid");
        let config =
            VoteConfig { key: key.clone(), name: "e".into(), quorum: Quorum::Live, timing };
        let (context, membership) = (&node.inner.context, &node.inner.membership);
        let votes = node.inner.voters.votes(context, membership, config);
        let votes = votes.expect("voter should start");
        let id = context.next_claim();
        Self {
            live: LiveLocks::new(context, votes.clone(), locks),
            claim: Claim::new(key, "a".into(), context.instance, id, timing.ttl()),
            timing,
            _running: (votes.campaign(None), node),
        }
    }

    async fn acquire(&self) -> FencingToken {
        loop {
            if let Ok(Acquisition::Granted(token)) = self.live.acquire(&self.claim).await {
                return token;
            }
            let turn = self.live.votes.wait_turn(&self.claim).await;
            turn.expect("voter should be running");
        }
    }

    async fn renew(&self, token: FencingToken) -> Option<Renewal> {
        self.live.renew(&self.claim, token).await.ok()
    }
}

/// W4, T1: the node loses the vote while its lease is still valid in the store, and then
/// reacquires the lease. The stored lease must cover the new trust window.
#[tokio::test(start_paused = true)]
async fn a_lease_that_outlived_its_votes_is_renewed_before_reuse() {
    let store = MemoryStore::new();
    let candidate = Candidate::start(&store).await;
    let Candidate { live, claim, .. } = &candidate;
    let token = candidate.acquire().await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    // End the voting term without notifying the store.
    let term = live.term_of(claim).expect("claim should have won the vote");
    live.votes.yield_term(claim, term).await;
    assert_eq!(candidate.renew(token).await, Some(Renewal::Lost));
    tokio::time::sleep(Duration::from_secs(1)).await;
    store.link("a").clock_jump(Duration::from_secs(8));

    let again = candidate.acquire().await;
    let holder = live.holder(&claim.key).await.expect("store should respond");
    let holder = holder.expect("lease should be held");
    assert_eq!(holder.token, again);
    let left = holder.free_in.expect("store should report the expiry");
    assert!(left >= candidate.timing.window(), "lease expires in {left:?}");
    assert_eq!(again, token, "the test must reacquire the same grant");
}

/// V2, T1: the lease ends while the voting term is still valid, and the node acquires a new one.
/// The term must cover the new trust window.
#[tokio::test(start_paused = true)]
async fn a_term_that_outlived_its_lease_is_confirmed_before_reuse() {
    let store = MemoryStore::new();
    let candidate = Candidate::start(&store).await;
    let Candidate { live, claim, .. } = &candidate;
    let window = candidate.timing.window();
    let first = candidate.acquire().await;
    let term = live.term_of(claim);
    assert!(store.expire_lease(claim.key.clone()));
    tokio::time::sleep(window / 2).await;

    let second = candidate.acquire().await;
    assert!(second > first);
    assert_eq!(live.term_of(claim), term, "the test must reuse the term");
    tokio::time::sleep(window * 3 / 4).await;
    assert_eq!(candidate.renew(second).await, Some(Renewal::Renewed));
}
