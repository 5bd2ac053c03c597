//! E10: many members start a lease-based election simultaneously. The `votes` tests cover elections
//! by vote.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_intercept::{Action, Call, intercept};
use coordinator_memory::MemoryStore;
use coordinator_node::{ElectionConfig, Leadership, Node};
use tokio::time::sleep;

/// Counts the requests to the store.
#[derive(Debug, Default)]
struct Counters {
    requests: AtomicU64,
    terms: AtomicU64,
}

/// Runs a member that campaigns until the future is dropped.
async fn campaign(store: MemoryStore, name: String, counters: Arc<Counters>) {
    let mut backend = store.connect(name.as_str());
    let counting = counters.clone();
    let counted = intercept(backend.clone(), move |call| {
        // Waiting for an alarm sends nothing to the store.
        if !matches!(call, Call::Alarm(_)) {
            counting.requests.fetch_add(1, Ordering::Relaxed);
        }
        Action::Forward
    });
    backend.locks = counted.locks;
    let builder = Node::builder("g").backend(backend).member(name.as_str());
    let node = builder.start().await.unwrap();
    let work = |term: Leadership| {
        counters.terms.fetch_add(1, Ordering::Relaxed);
        async move {
            while term.tick(Duration::from_secs(1)).await {}
            Ok(())
        }
    };
    let election = node.election(ElectionConfig::new("leader"));
    election.run(work).await.unwrap();
}

/// E10: exactly one leader is elected, and the request count is linear in the number of members.
#[tokio::test(start_paused = true)]
async fn e10_a_simultaneous_start_elects_one_leader_with_few_requests() {
    const EACH: u64 = 8;
    for members in [3, 10, 50] {
        let store = MemoryStore::builder().seed(members).build();
        let counters = Arc::<Counters>::default();
        let name = |at| format!("m{at}");
        let campaigns: Vec<_> = (0..members)
            .map(|at| tokio::spawn(campaign(store.clone(), name(at), counters.clone())))
            .collect();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(counters.terms.load(Ordering::Relaxed), 1, "with {members} members");
        let requests = counters.requests.load(Ordering::Relaxed);
        assert!(requests >= members, "every member should send a request");
        assert!(requests <= EACH * members, "{members} members made {requests} requests");
        for campaign in campaigns {
            assert!(!campaign.is_finished(), "every member should keep campaigning");
            campaign.abort();
        }
    }
}
