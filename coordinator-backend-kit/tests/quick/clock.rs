//! Behavior when the store's wall clock is stepped.

use std::time::Duration;

use coordinator_conformance::Faults as _;
use coordinator_core::{Acquisition, Backend, ErrorKind, Instance, Join, MemberState};
use tokio::time::sleep;

use crate::{Map, SECOND, claim, granted};

const TTL: Duration = Duration::from_secs(10);
const HOUR: Duration = Duration::from_hours(1);

/// Creates a store whose wall clock can be stepped in either direction.
async fn store(boot: Option<u64>) -> (Map, Backend) {
    let map = Map::default();
    map.data.lock().boot = boot;
    map.data.lock().set_back = HOUR;
    let backend = map.connect("n", Duration::ZERO).await;
    (map, backend)
}

async fn hold_and_join(backend: &Backend) {
    granted(backend, &claim("k", 1, TTL)).await;
    let join = Join::new("g".into(), "m".into(), Instance::from_random(1), TTL);
    backend.members.as_ref().unwrap().join(&join).await.unwrap();
}

/// Returns the seconds left on the lease and the membership, rounded up.
async fn remaining(backend: &Backend) -> [Option<u128>; 2] {
    let (locks, members) = (backend.locks.as_ref(), backend.members.as_ref());
    let holder = locks.unwrap().holder(&"k".into()).await.unwrap();
    let snapshot = members.unwrap().snapshot(&"g".into()).await.unwrap();
    let member = match snapshot.members[0].state {
        MemberState::Live { expires_in, .. } => Some(expires_in),
        _ => None,
    };
    [holder.and_then(|it| it.free_in), member].map(|left| Some(left?.as_millis().div_ceil(1_000)))
}

async fn quarantine(backend: &Backend) -> Option<u128> {
    let locks = backend.locks.as_ref().unwrap();
    match locks.acquire(&claim("q", 1, TTL)).await.map_err(|it| it.kind()) {
        Ok(Acquisition::Granted(_)) => None,
        Err(ErrorKind::Quarantined { ends_within }) => {
            Some(ends_within.as_millis().div_ceil(1_000))
        }
        other => panic!("{other:?}"),
    }
}

/// R3: no shared monotonic clock is available with a remote store or after a reboot.
#[tokio::test(start_paused = true)]
async fn a_backward_step_extends_leases_and_members_by_at_most_their_ttl() {
    for boot in [None, Some(1)] {
        let (map, backend) = store(boot).await;
        hold_and_join(&backend).await;
        sleep(SECOND * 4).await;
        map.data.lock().boot = boot.map(|boot| boot + 1);
        map.data.lock().set_back = HOUR * 3;
        assert_eq!(remaining(&backend).await, [Some(10); 2]);
        sleep(TTL).await;
        assert_eq!(remaining(&backend).await, [None; 2]);
    }
}

/// R3.
#[tokio::test(start_paused = true)]
async fn clock_steps_do_not_affect_expiry_with_a_monotonic_clock() {
    for set_back in [Duration::ZERO, HOUR * 3] {
        let (map, backend) = store(Some(1)).await;
        hold_and_join(&backend).await;
        sleep(SECOND * 4).await;
        map.data.lock().set_back = set_back;
        assert_eq!(remaining(&backend).await, [Some(6); 2]);
        // This rewrites the group record using the new wall clock.
        let join = Join::new("g".into(), "n".into(), Instance::from_random(2), TTL);
        backend.members.as_ref().unwrap().join(&join).await.unwrap();
        assert_eq!(remaining(&backend).await, [Some(6); 2]);
        sleep(SECOND * 6).await;
        assert_eq!(remaining(&backend).await, [None; 2]);
    }
}

/// I2, R3.
#[tokio::test(start_paused = true)]
async fn a_step_extends_a_quarantine_by_at_most_max_ttl() {
    for (boot, set_back, left) in
        [(None, HOUR * 3, 30), (Some(1), HOUR * 3, 26), (Some(1), Duration::ZERO, 26)]
    {
        let (map, backend) = store(boot).await;
        map.forget("n").await;
        assert_eq!(quarantine(&backend).await, Some(30));
        sleep(SECOND * 4).await;
        map.data.lock().set_back = set_back;
        assert_eq!(quarantine(&backend).await, Some(left.into()));
        sleep(SECOND * left).await;
        assert_eq!(quarantine(&backend).await, None);
    }
}

/// The contract doesn't require `now` to return the real date.
#[tokio::test(start_paused = true)]
async fn a_store_without_calendar_time_reports_no_time() {
    let checkpoints = store(None).await.1.checkpoints.unwrap();
    assert_eq!(checkpoints.store_time(&"g".into()).await.unwrap(), None);
}
