//! The janitor.

use std::time::Duration;

use coordinator_backend_kit::__private::without_probe;
use coordinator_clockless_sim::store::Defect;
use coordinator_core::ErrorKind;
use coordinator_node::Node;
use tokio::time::sleep;

use crate::support::{HOUR_MILLIS, SECOND, TTL, World, settle};

const MINUTE: Duration = Duration::from_mins(1);

/// K3, Y3.
#[tokio::test(start_paused = true)]
async fn a_dead_process_is_cleaned_up_without_a_quarantine() {
    let (world, _y, _z) = World::with_two().await;
    let x = world.start(5).await;
    let (token, _) = (x.granted().await, x.joined().await);
    x.swap(|_| ()).await.unwrap();
    drop(x);
    let counts = || ["lease", "member", "assignment"].map(|it| world.server.records(it).len());
    for (minutes, expected) in [(2, [1, 1, 1]), (2, [0, 1, 1]), (55, [0, 1, 1]), (3, [0, 0, 1])] {
        sleep(MINUTE * minutes).await;
        assert_eq!(counts(), expected);
    }
    assert!(world.start(-5).await.granted().await > token);
    assert_eq!(world.server.quarantines(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_expiry_is_stored_so_that_new_processes_need_not_wait() {
    let (world, x, _) = World::with_two().await;
    x.granted().await;
    sleep(MINUTE).await;
    world.start(-5).await.granted().await;
}

#[tokio::test(start_paused = true)]
async fn a_short_lived_process_cleans_up_after_one_that_does_not() {
    let world = World::new();
    let x = world.start_with(0, |kit| kit.cleanup(false)).await;
    // An old, dead member must not prevent the cleanup.
    x.joined().await;
    sleep(MINUTE * 5).await;
    x.release(x.granted().await).await;
    sleep(MINUTE * 5).await;
    assert_eq!(world.server.records("lease").len(), 1);
    world.start(0).await;
    assert_eq!(world.server.records("lease"), []);
}

#[tokio::test(start_paused = true)]
async fn a_new_member_makes_room_in_a_store_that_is_full_of_departed_ones() {
    let world = World::new();
    for age in [MINUTE * 3, MINUTE] {
        let x = world.start(0).await;
        let incarnation = x.joined().await;
        let left = x.members.leave(&x.join.group, &x.join.id, incarnation);
        left.await.unwrap();
        drop(x);
        sleep(age).await;
    }
    world.server.freeze_count();
    let backend = world.start_with(0, without_probe).await.backend;
    let builder = Node::builder("g").member("q").backend(backend);
    let _node = builder.start().await.unwrap();
    let members = world.server.records("member");
    let names: Vec<_> = members.iter().map(|it| it.0.as_str()).collect();
    assert_eq!(names, ["member.g.p1", "member.g.q"]);
    assert_eq!(world.server.quarantines(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_fast_clock_does_not_hasten_cleanup() {
    let (world, x, y) = World::with_two().await;
    x.joined().await;
    x.release(x.granted().await).await;
    y.machine.wall_step(HOUR_MILLIS);
    world.start(5).await;
    sleep(TTL * 10).await;
    assert_eq!(world.server.records("lease").len(), 1);
}

/// K3, Y2.
#[tokio::test(start_paused = true)]
async fn a_create_that_is_delayed_past_a_cleanup_grants_nothing() {
    let (world, x, y) = World::with_two().await;
    y.stop_background();
    y.delay_next_swap("lease", SECOND);
    let (late, token) = tokio::join!(y.acquire(), async {
        settle().await;
        let token = x.granted().await;
        x.release(token).await;
        // Nothing is held, so this process can't tell that its clock is fast.
        world.start(5).await;
        token
    });
    assert_eq!(late, Err(ErrorKind::Indeterminate));
    y.blocked().await;
    sleep(TTL).await;
    assert!(y.granted().await > token);
}

#[tokio::test(start_paused = true)]
async fn a_suspended_process_does_not_mistake_a_cleanup_for_data_loss() {
    let (world, x, y) = World::with_two().await;
    let token = x.granted().await;
    y.stop_background();
    y.machine.clock_rate(0.0);
    x.release(token).await;
    sleep(MINUTE * 10).await;
    assert_eq!(y.locks.holder(&y.claim.key).await.unwrap(), None);
    assert_eq!(world.server.quarantines(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_released_record_outlasts_the_longest_ttl() {
    let world = World::new();
    let mut x = world.start_with(0, |kit| kit.max_ttl(MINUTE * 5)).await;
    let y = world.start(0).await;
    x.claim.ttl = MINUTE * 5;
    let token = x.granted().await;
    y.stop_background();
    x.release(token).await;
    sleep(MINUTE * 4).await;
    y.granted().await;
}

#[tokio::test(start_paused = true)]
async fn a_declined_deletion_is_not_repeated() {
    let (world, x, _) = World::with_two().await;
    x.release(x.granted().await).await;
    world.server.sabotage(Defect::DeniesDeletes);
    sleep(MINUTE * 5).await;
    world.server.take_traffic();
    sleep(MINUTE * 5).await;
    assert_eq!(world.server.take_traffic().requests, 0);
}
