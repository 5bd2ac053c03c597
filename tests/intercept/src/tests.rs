use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, Claim, ClaimId, ErrorKind, Feed, FeedEvent, Frame, Instance, LockBackend,
    LockError, Start, Topic, async_trait,
};
use coordinator_memory::MemoryStore;
use tokio::time::{Instant, timeout};

use crate::{Action, Call, Interceptor, intercept, intercept_with};

const SECOND: Duration = Duration::from_secs(1);
const INSTANCE: Instance = Instance::from_bytes([1; 16]);

fn claim() -> Claim {
    Claim::new("k".into(), "a".into(), INSTANCE, ClaimId::new(1), 10 * SECOND)
}

fn locks(store: &MemoryStore, action: fn() -> Action) -> Arc<dyn LockBackend> {
    let backend = intercept(store.connect("a"), move |_| action());
    backend.locks.unwrap()
}

async fn is_held(store: &MemoryStore) -> bool {
    let locks = store.connect("observer").locks.unwrap();
    locks.holder(&claim().key).await.unwrap().is_some()
}

/// Each of these methods has a default that would give a different result.
#[tokio::test(start_paused = true)]
async fn optional_and_hidden_methods_reach_the_store() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let calls = seen.clone();
    let backend = intercept(MemoryStore::new().connect("a"), move |call| {
        calls.lock().unwrap().push(matches!(call, Call::Vacate([_])));
        Action::Forward
    });
    let (locks, checkpoints) = (backend.locks.unwrap(), backend.checkpoints.unwrap());
    assert_eq!(locks.vacate(&["k".into()]).await.unwrap(), [true]);
    assert!(locks.capabilities().fair);
    assert!(checkpoints.store_time(&"g".into()).await.unwrap().is_some());
    assert!(checkpoints.next_change().is_some());
    assert_eq!(*seen.lock().unwrap(), [true, false]);
}

#[test]
fn missing_parts_stay_missing() {
    let backend = intercept(Backend::default(), |_| Action::Forward);
    assert_eq!(format!("{backend:?}"), format!("{:?}", Backend::default()));
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_has_the_chosen_error_and_does_not_reach_the_store() {
    let store = MemoryStore::new();
    let kind = async |action| {
        let acquired = locks(&store, action).acquire(&claim()).await;
        acquired.unwrap_err().kind()
    };
    assert_eq!(kind(|| Action::unavailable("")).await, ErrorKind::Unavailable);
    assert_eq!(kind(|| Action::indeterminate("")).await, ErrorKind::Indeterminate);
    assert_eq!(kind(|| Action::rejected("")).await, ErrorKind::Rejected);
    let quarantined = ErrorKind::Quarantined { ends_within: SECOND };
    assert_eq!(kind(|| Action::quarantined(SECOND)).await, quarantined);
    assert!(!is_held(&store).await);
}

#[tokio::test(start_paused = true)]
async fn a_delayed_request_reaches_the_store_and_a_hanging_one_does_not() {
    let (store, claim) = (MemoryStore::new(), claim());
    let hanging = locks(&store, || Action::Hang);
    assert!(timeout(SECOND, hanging.acquire(&claim)).await.is_err());
    assert!(!is_held(&store).await);

    let (delayed, start) = (locks(&store, || Action::Delay(SECOND)), Instant::now());
    delayed.acquire(&claim).await.unwrap();
    assert_eq!(start.elapsed(), SECOND);
    assert!(is_held(&store).await);
}

#[tokio::test(start_paused = true)]
async fn an_interceptor_can_replace_responses_and_feed_events() {
    struct LosesResponses;

    #[async_trait]
    impl Interceptor for LosesResponses {
        async fn acquire(
            &self,
            store: &dyn LockBackend,
            claim: &Claim,
        ) -> Result<Acquisition, LockError> {
            store.acquire(claim).await?;
            Err(LockError::indeterminate("acquire", &claim.key, "lost"))
        }

        async fn next_event(&self, feed: &mut dyn Feed) -> Option<FeedEvent> {
            feed.next().await.and(Some(FeedEvent::Disconnected))
        }
    }

    let store = MemoryStore::new();
    let backend = intercept_with(store.connect("a"), Arc::new(LosesResponses));
    backend.locks.unwrap().acquire(&claim()).await.unwrap_err();
    assert!(is_held(&store).await);

    let (bus, topic) = (backend.bus.unwrap(), Topic::new("t"));
    let frame = Frame::new(topic.clone(), "a".into(), INSTANCE, "payload".into());
    let mut feed = bus.subscribe(&[topic], Start::Now).await.unwrap();
    bus.publish(&[frame]).await.unwrap();
    assert_eq!(feed.next().await, Some(FeedEvent::Disconnected));
}
