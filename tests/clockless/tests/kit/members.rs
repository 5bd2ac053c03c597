//! Heartbeats, and watches that fall behind.

use coordinator_backend_kit::clockless::RecordName;
use coordinator_core::{HeartbeatOutcome, Swapped};
use tokio::time::{Instant, sleep, timeout};

use crate::support::{MAX_TTL, SECOND, TTL, World, settle};

/// Y5.
#[tokio::test(start_paused = true)]
async fn a_heartbeat_under_the_old_identity_never_outlasts_the_quarantine() {
    let (world, x, _y) = World::with_two().await;
    let incarnation = x.joined().await;
    let identity = async |beat| match x.heartbeat(incarnation, beat).await {
        HeartbeatOutcome::Alive { memory, .. } => memory,
        ended => panic!("{ended:?}"),
    };
    let old = identity(1).await;
    x.stop_background();
    world.server.erase(&RecordName::identity());
    let (lost_at, mut beat) = (Instant::now(), 2);
    while identity(beat).await == old {
        assert!(lost_at.elapsed() + TTL < MAX_TTL);
        sleep(SECOND).await;
        beat += 1;
    }
}

/// Y6.
#[tokio::test(start_paused = true)]
async fn either_a_late_heartbeat_or_the_tombstone_wins() {
    for (delay, is_ended) in [(2, false), (4, true)] {
        let (_world, x, planner) = World::with_two().await;
        let incarnation = x.joined().await;
        planner.stop_background();
        sleep(SECOND * 9).await;
        x.delay_next_swap("member", SECOND * delay);
        planner.delay_next_swap("member", SECOND * 2);
        let (beat, swapped) = tokio::join!(x.heartbeat(incarnation, 1), async {
            sleep(SECOND).await;
            planner.swap(|it| it.ended = vec![(x.join.id.clone(), incarnation)]).await
        });
        assert_eq!(matches!(swapped.unwrap(), Swapped::Stored(_)), is_ended);
        assert_eq!(beat == HeartbeatOutcome::Expired, is_ended);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_watch_is_reopened_whether_or_not_the_process_writes() {
    for writes in [true, false] {
        let (world, x, y) = World::with_two().await;
        let incarnation = x.joined().await;
        y.connection.stall_watches();
        x.swap(|_| ()).await.unwrap();
        world.server.take_traffic();
        if writes {
            y.joined().await;
        }
        x.heartbeat(incarnation, 1).await;
        let limit = if writes { TTL } else { TTL * 3 };
        timeout(limit, y.assignments.changed(&"g".into(), &"s".into(), None))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(world.server.take_traffic().watches, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_identity_refreshes_the_mirror() {
    let (world, x, y) = World::with_two().await;
    let (group, incarnation) = ("g".into(), x.joined().await);
    let backup = world.server.backup();
    x.heartbeat(incarnation, 1).await;
    settle().await;
    let known = y.members.snapshot(&group).await.unwrap().versions;
    y.connection.stall_watches();
    world.server.restore(&backup);
    y.quarantined().await;
    timeout(SECOND * 3, y.members.changed(&group, known)).await.unwrap().unwrap();
    assert_eq!(world.server.quarantines(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_member_is_neither_listed_nor_ended() {
    let (world, x, y) = World::with_two().await;
    let (incarnation, _) = (x.joined().await, y.joined().await);
    world.server.edit(&"member.g.p0".to_owned().into(), |it| {
        it.value = "junk".into();
    });
    sleep(MAX_TTL * 2).await;
    let snapshot = y.members.snapshot(&"g".into()).await.unwrap();
    assert!(snapshot.members.iter().map(|it| &it.id).eq([&y.join.id]));
    y.swap(|it| it.ended = vec![(x.join.id.clone(), incarnation)]).await.unwrap_err();
}
