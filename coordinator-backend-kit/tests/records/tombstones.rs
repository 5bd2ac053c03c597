//! Tests that a group's record stays small.

use std::time::Duration;

use coordinator_core::{Incarnation, Instance, Join, Joined};
use tokio::time::sleep;

use crate::{Map, SECOND};

#[tokio::test(start_paused = true)]
async fn a_crash_loop_keeps_only_the_newest_tombstones() {
    let backend = Map::default().connect("n", Duration::ZERO).await;
    let (members, mut started) = (backend.members.unwrap(), Vec::<Incarnation>::new());
    for start in 1..=300 {
        let mut join = Join::new("g".into(), "a".into(), Instance::from_random(start), SECOND);
        join.fixed = true;
        let Joined::Member {
            incarnation,
            snapshot,
            ..
        } = members.join(&join).await.unwrap()
        else {
            panic!("the name is taken");
        };
        assert!(started.last() < Some(&incarnation));
        started.push(incarnation);
        let kept: Vec<_> = snapshot.members.iter().map(|it| it.incarnation).collect();
        // A join keeps 128 tombstones, then ends the previous incarnation and adds its own.
        assert_eq!(kept, started[started.len().saturating_sub(130)..]);
        sleep(SECOND * 2).await;
    }
}
