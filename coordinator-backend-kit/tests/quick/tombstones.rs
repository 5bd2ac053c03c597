//! Tests that a group's record stays small.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{Incarnation, Instance, Join, Joined, MembershipStore};
use tokio::time::sleep;

use crate::{Map, SECOND};

/// A service that keeps restarting.
struct Service {
    map: Map,
    members: Arc<dyn MembershipStore>,
    has_static_name: bool,
    starts: u128,
}

impl Service {
    async fn new(has_static_name: bool) -> Self {
        let map = Map::default();
        let members = map.connect("n", Duration::ZERO).await.members.unwrap();
        Self { map, members, has_static_name, starts: 0 }
    }

    async fn start(&mut self, name: &str) -> Incarnation {
        self.starts += 1;
        let instance = Instance::from_random(self.starts);
        let mut join = Join::new("g".into(), name.into(), instance, SECOND);
        join.fixed = self.has_static_name;
        match self.members.join(&join).await.unwrap() {
            Joined::Member { incarnation, .. } => incarnation,
            Joined::Taken(by) => panic!("taken by {by:?}"),
        }
    }

    /// Restarts under a new name each time, as `exec` does by default.
    async fn restart(&mut self, times: usize, leaves: bool) {
        for _ in 0..times {
            let name = format!("host-{:05}", self.starts);
            let incarnation = self.start(&name).await;
            if leaves {
                self.members.leave(&"g".into(), &name.into(), incarnation).await.unwrap();
            }
            sleep(SECOND * 2).await;
        }
    }

    fn stored_bytes(&self) -> usize {
        let data = self.map.data.lock();
        data.records.values().map(|it| it.value.len()).sum()
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_keeps_only_the_newest_tombstones() {
    let (mut service, mut started) = (Service::new(true).await, Vec::new());
    for _ in 0..200 {
        started.push(service.start("a").await);
        sleep(SECOND * 2).await;
    }
    assert!(started.is_sorted_by(|a, b| a < b));
    let snapshot = service.members.snapshot(&"g".into()).await.unwrap();
    let kept: Vec<_> = snapshot.members.iter().map(|it| it.incarnation).collect();
    // A join keeps 128 departed members, and then adds its own entry.
    assert_eq!(kept, started[200 - 129..]);
}

mod load {
    use super::Service;

    async fn assert_growth_stops(has_static_name: bool, leaves: bool) {
        let mut service = Service::new(has_static_name).await;
        // Both the entries and the retired names are at their limits now.
        service.restart(257, leaves).await;
        let full = service.stored_bytes();
        service.restart(100, leaves).await;
        let later = service.stored_bytes();
        assert!(later <= full, "grew from {full} to {later} bytes");
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_leave_under_new_names_do_not_accumulate() {
        assert_growth_stops(true, true).await;
    }

    #[tokio::test(start_paused = true)]
    async fn members_that_expire_under_new_names_do_not_accumulate() {
        assert_growth_stops(false, false).await;
    }
}
