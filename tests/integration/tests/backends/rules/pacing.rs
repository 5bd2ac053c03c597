//! Counters that are far ahead of the store's clock advance no faster than the clock (K1).

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use coordinator_core::{
    Acquisition, Claim, ClaimId, Epoch, FencingToken, Group, Incarnation, Instance, Join, Joined,
    Swap, Swapped,
};

use crate::rules::store::Store;

const TTL: Duration = Duration::from_secs(30);
/// Enough that some request would be faster than a millisecond, even on a busy machine.
const ROUNDS: u64 = 200;

#[tokio::test]
async fn postgres_paces_counters_that_are_ahead_of_its_clock() {
    if let Some(store) = Store::postgres().await {
        assert_paced(&store).await;
    }
}

#[tokio::test]
async fn redis_paces_counters_that_are_ahead_of_its_clock() {
    if let Some(store) = Store::redis().await {
        assert_paced(&store).await;
    }
}

async fn assert_paced(store: &Store) {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let floor = (now.as_secs() + 36_000) * 1000;
    let (group, instance) = (Group::from("g"), Instance::from_bytes([1; 16]));
    let backend = store.backend.clone();
    let (locks, members) = (backend.locks.unwrap(), backend.members.unwrap());
    let assignments = backend.assignments.unwrap();
    let mut fastest = [Duration::MAX; 3];
    let mut epoch = None;
    for round in 1..=ROUNDS {
        let claim = Claim::new("g/k".into(), "m".into(), instance, ClaimId::new(round), TTL)
            .floor(Some(FencingToken::new(floor)));
        match timed(&mut fastest[0], locks.acquire(&claim)).await {
            Ok(Acquisition::Granted(token)) => locks.release(&claim, token, None).await.unwrap(),
            other => panic!("{other:?}"),
        };

        let mut join = Join::new(group.clone(), format!("m{round}").into(), instance, TTL);
        join.floor = Some(Incarnation::new(floor));
        match timed(&mut fastest[1], members.join(&join)).await {
            Ok(Joined::Member { incarnation, .. }) => {
                members.leave(&group, &join.id, incarnation).await.unwrap()
            }
            other => panic!("{other:?}"),
        };

        let mut swap = Swap::new(group.clone(), "k".into(), FencingToken::new(1), "".into());
        (swap.expected, swap.floor) = (epoch, Some(Epoch::new(floor)));
        match timed(&mut fastest[2], assignments.swap(&swap)).await {
            Ok(Swapped::Stored(stored)) => epoch = Some(stored),
            other => panic!("{other:?}"),
        }
    }
    assert!(
        fastest.iter().all(|took| *took >= Duration::from_millis(1)),
        "the fastest grant, join and swap took {fastest:?}"
    );
}

async fn timed<T>(fastest: &mut Duration, request: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let response = request.await;
    *fastest = began.elapsed().min(*fastest);
    response
}
