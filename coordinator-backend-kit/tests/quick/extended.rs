//! Simulations of large fleets, which take several seconds of CPU time.

use std::sync::Arc;
use std::time::Duration;

use coordinator_core::{
    Epoch, Heartbeat, HeartbeatOutcome, Instance, Join, Joined, KeyspaceReport,
};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{Map, SECOND};

/// Emulates the load after a new plan: every node reports a change and responds to each
/// notification with a heartbeat.
#[tokio::test(start_paused = true)]
async fn the_heartbeats_of_a_large_group_do_not_starve_each_other() {
    let map = Map { queue: Some(Arc::default()), ..Map::default() };
    let (began, ttl, mut members) = (Instant::now(), SECOND * 10, Vec::new());
    for number in 0..50 {
        let store = map.connect("n", Duration::ZERO).await.members.unwrap();
        let join =
            Join::new("g".into(), number.to_string().into(), Instance::from_random(number), ttl);
        let Ok(Joined::Member { incarnation, .. }) = store.join(&join).await else {
            panic!("the join should succeed");
        };
        members.push(async move {
            let mut latencies = Vec::new();
            for count in (1..).take_while(|_| began.elapsed() < ttl * 2) {
                let mut beat = Heartbeat::new("g".into(), join.id.clone(), incarnation, count, ttl);
                let seen = Epoch::new(began.elapsed().as_secs() / 5);
                beat.report.insert("k".into(), KeyspaceReport { seen, draining: [].into() });
                let sent = Instant::now();
                let is_alive =
                    matches!(store.heartbeat(&beat).await, Ok(HeartbeatOutcome::Alive { .. }));
                latencies.push(if is_alive { sent.elapsed() } else { ttl });
                let known = store.snapshot(&join.group).await.unwrap().versions;
                tokio::time::timeout(ttl / 3, store.changed(&join.group, known)).await.ok();
            }
            latencies
        });
    }
    let mut latencies = JoinSet::from_iter(members).join_all().await.concat();
    latencies.sort();
    // Delays are random, so check the median instead of individual heartbeats.
    let median = latencies[latencies.len() / 2];
    assert!(median < SECOND / 2, "{median:?}");
}
