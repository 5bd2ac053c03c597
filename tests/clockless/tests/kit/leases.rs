//! Expiry, tokens and foreign holders.

use std::time::Duration;

use coordinator_backend_kit::clockless::LeaseHolder;
use coordinator_clockless_sim::store::Fate;
use coordinator_core::Renewal;
use coordinator_node::Node;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{HOUR_MILLIS, MAX_TTL, SECOND, TTL, World, lease, settle};

/// Y1.
#[tokio::test(start_paused = true)]
async fn a_lease_lasts_one_ttl_whatever_the_wall_clocks_say() {
    for hours in [-5, 0, 5] {
        let world = World::new();
        let (x, y) = (world.start(0).await, world.start(hours).await);
        let began = Instant::now();
        x.granted().await;
        y.machine.wall_step(hours * HOUR_MILLIS);
        y.blocked().await;
        y.locks.wait_turn(&y.claim).await.unwrap();
        y.granted().await;
        assert_eq!(began.elapsed().as_secs(), TTL.as_secs());
    }
}

/// Y1.
#[tokio::test(start_paused = true)]
async fn a_late_renewal_defeats_a_takeover_in_flight() {
    let (_world, x, y) = World::with_two().await;
    let token = x.granted().await;
    sleep(SECOND * 9).await;
    x.delay_next_swap("lease", SECOND * 2);
    y.delay_next_swap("lease", SECOND * 2);
    let (renewal, holder) = tokio::join!(x.renew(token), async {
        sleep(SECOND).await;
        y.blocked().await
    });
    assert_eq!((renewal, holder.token), (Renewal::Renewed, token));
}

/// Y7.
#[tokio::test(start_paused = true)]
async fn tokens_follow_the_fastest_clock_through_a_wipe() {
    let world = World::new();
    let (fast, witness) = (world.start(5).await, world.start(0).await);
    let lost = fast.granted().await;
    drop(fast);
    world.server.wipe();
    witness.quarantined().await;
    sleep(MAX_TTL * 3).await;
    assert!(world.start(-5).await.granted().await > lost);
}

/// Y1, Y8.
#[tokio::test(start_paused = true)]
async fn a_new_process_watches_a_dead_holder_for_a_full_ttl() {
    let world = World::new();
    world.start(0).await.granted().await;
    sleep(TTL * 100).await;
    let began = Instant::now();
    let y = world.start(0).await;
    assert!(y.blocked().await.unconfirmed);
    y.locks.wait_turn(&y.claim).await.unwrap();
    y.granted().await;
    assert_eq!(began.elapsed().as_secs(), TTL.as_secs());
}

/// Y8.
#[tokio::test(start_paused = true)]
async fn try_acquire_waits_until_a_stale_looking_holder_renews_or_expires() {
    for (hours, is_alive, seconds) in [(0, true, 0..1), (5, true, 2..4), (5, false, 9..11)] {
        let world = World::new();
        let x = world.start(0).await;
        let holder = Node::builder("g").backend(x.backend).start().await.unwrap();
        let _guard = holder.lock("k").acquire().await.unwrap();
        if !is_alive {
            x.machine.crash();
        }
        let y = world.start(hours).await;
        let rival = Node::builder("g").backend(y.backend).start().await.unwrap();
        let began = Instant::now();
        let guard = rival.lock("k").try_acquire().await.unwrap();
        assert_eq!(guard.is_none(), is_alive);
        assert!(seconds.contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
    }
}

/// Y8.
#[tokio::test(start_paused = true)]
async fn only_one_new_process_waits_out_an_abandoned_quarantine() {
    let world = World::new();
    world.start_with(0, |kit| kit.trust_empty_store(false)).await.quarantined().await;
    sleep(MAX_TTL * 10).await;
    let x = world.start_with(0, |kit| kit.cleanup(false)).await;
    assert!(x.blocked().await.unconfirmed);
    x.locks.wait_turn(&x.claim).await.unwrap();
    x.release(x.granted().await).await;
    world.start(0).await.granted().await;
}

async fn write_as_foreigner(world: &World, ttl: Duration) {
    let name = "scheduler".to_owned();
    world.server.edit(&lease(), |it| {
        it.foreign_holder = Some(LeaseHolder { name, ttl });
    });
    settle().await;
}

#[tokio::test(start_paused = true)]
async fn a_foreign_holder_is_respected_until_it_stops_renewing() {
    let (world, x, _) = World::with_two().await;
    for _ in 0..20 {
        write_as_foreigner(&world, SECOND * 15).await;
        sleep(SECOND * 14).await;
        assert_eq!(x.blocked().await.owner.as_str(), "scheduler");
    }
    sleep(SECOND).await;
    x.granted().await;
    assert_eq!(world.server.quarantines(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_takeover_ends_the_grant_and_tokens_keep_rising() {
    let (world, x, y) = World::with_two().await;
    let token = x.granted().await;
    let alarm = timeout(SECOND, x.locks.alarm(&x.claim, token));
    let (alarm, ()) = tokio::join!(alarm, write_as_foreigner(&world, MAX_TTL));
    alarm.unwrap().unwrap();
    assert_eq!(x.renew(token).await, Renewal::Lost);
    sleep(TTL).await;
    y.blocked().await;
    write_as_foreigner(&world, Duration::ZERO).await;
    assert!(y.granted().await > token);
}

#[tokio::test(start_paused = true)]
async fn a_foreign_program_may_create_a_cleaned_up_record_again() {
    let (world, x, _janitor) = World::with_two().await;
    write_as_foreigner(&world, Duration::ZERO).await;
    x.release(x.granted().await).await;
    x.stop_background();
    sleep(TTL * 20).await;
    assert_eq!(world.server.records("lease"), []);
    write_as_foreigner(&world, TTL).await;
    x.blocked().await;
}

#[tokio::test(start_paused = true)]
async fn deleting_a_long_foreign_lease_costs_only_one_quarantine() {
    let (world, x, _) = World::with_two().await;
    write_as_foreigner(&world, Duration::from_hours(24)).await;
    world.server.erase(&lease());
    assert_eq!(x.quarantined().await, MAX_TTL);
}

/// Y8.
#[tokio::test(start_paused = true)]
async fn a_renewal_during_the_identity_read_confirms_the_holder() {
    let world = World::new();
    let x = world.start(0).await;
    let (token, y) = (x.granted().await, world.start(5).await);
    y.connection.configure(|it| it.next_load = Some(("identity", Fate::Delayed(SECOND * 4))));
    let (holder, _) = tokio::join!(y.blocked(), async {
        sleep(SECOND * 3).await;
        x.renew(token).await
    });
    assert!(!holder.unconfirmed);
}

/// Q8, Y2.
#[tokio::test(start_paused = true)]
async fn a_vacate_that_is_overtaken_by_data_loss_fails() {
    let (world, x, y) = World::with_two().await;
    let keys = ["k".into(), "other".into()];
    y.stop_background();
    y.delay_next_swap("lease", SECOND);
    let reader = async {
        sleep(SECOND / 2).await;
        x.granted().await;
        world.server.wipe();
    };
    let (vacated, ()) = tokio::join!(y.locks.vacate(&keys), reader);
    let kind = vacated.unwrap_err().kind();
    assert_eq!(kind, coordinator_core::ErrorKind::Indeterminate);
}
