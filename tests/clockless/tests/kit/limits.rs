//! Limits on the checkpoint rate and on record sizes.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_core::{Checkpoint, ErrorKind, FencingToken, Position, Save, ShardId};
use coordinator_node::Node;
use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::support::{Process, SECOND, TTL, World, settle};

#[tokio::test(start_paused = true)]
async fn checkpoints_are_paced_after_a_burst_and_canceled_saves_are_free() {
    let world = World::new();
    let x = world.start_with(0, |kit| kit.checkpoint_rate(2.try_into().unwrap())).await;
    let (store, shard, token) =
        (x.backend.checkpoints.unwrap(), ShardId::new(0), FencingToken::new(1));
    store.load(&"g".into(), &"s".into(), shard, token).await.unwrap();
    let save = async |number| {
        let checkpoint = Checkpoint::new("g".into(), "s".into(), shard, token, Position::new("p"));
        assert_eq!(store.save(&checkpoint.number(number)).await.unwrap(), Save::Saved);
    };
    world.server.take_traffic();
    let began = Instant::now();
    for number in 0..60 {
        save(number).await;
    }
    assert!(began.elapsed().is_zero());
    for number in 60..80 {
        timeout(SECOND / 10, save(number)).await.unwrap_err();
        save(number).await;
    }
    assert_eq!(began.elapsed().as_secs(), 10);
    assert_eq!(world.server.take_traffic().requests, 80);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_record_is_rejected_without_a_write() {
    let (world, x, _) = World::with_two().await;
    world.server.limit_values(2_000);
    let swapped = x.swap(|it| it.document = vec![0; 2_000].into()).await;
    assert_eq!(swapped, Err(ErrorKind::Rejected));
    assert_eq!(world.server.records("assignment"), []);
}

/// A member that records the items that it is running.
struct Poller {
    node: Node,
    running: Arc<Mutex<BTreeSet<String>>>,
}

impl Poller {
    async fn start(process: &Process, list: &watch::Sender<Vec<String>>) -> Self {
        let node = Node::builder("g").backend(process.backend.clone());
        let (node, running) = (node.start().await.unwrap(), Arc::<Mutex<BTreeSet<_>>>::default());
        let names = running.clone();
        tokio::spawn(node.items("set", list.subscribe()).run(async move |item| {
            names.lock().insert(item.name().to_owned());
            item.draining().await;
            names.lock().remove(item.name());
            Ok(())
        }));
        Self { node, running }
    }

    fn count(&self) -> usize {
        self.running.lock().len()
    }
}

/// S10. The short names make the slots, which grow as items move, a large part of the document.
#[tokio::test(start_paused = true)]
async fn an_item_set_that_outgrows_the_store_still_fails_over_and_rebalances() {
    for (width, least) in [(36, 150), (3, 650)] {
        let (world, x, y) = World::with_two().await;
        world.server.limit_values(8 * 1024);
        let names = |count| (0..count).map(|it: usize| format!("{it:0width$x}")).collect();
        let list = watch::Sender::new(names(20));
        let (_first, second) = (Poller::start(&x, &list).await, Poller::start(&y, &list).await);
        // Items that arrive one by one share no tokens, so a failover changes the most bytes.
        for count in (20..100).chain([1_500]) {
            list.send_replace(names(count));
            sleep(SECOND / 10).await;
        }
        sleep(TTL).await;
        x.machine.crash();
        sleep(TTL * 3).await;
        let (total, failures) = (second.count(), second.node.health().failures);
        assert!(total >= least, "{total} items are running");
        let report = format!("no room for {} of the items", 1_500 - total);
        assert!(format!("{failures:?}").contains(&report), "{failures:?}");

        let third = Poller::start(&world.start(0).await, &list).await;
        sleep(TTL * 3).await;
        let counts = (second.count(), third.count());
        assert!(counts.0.abs_diff(counts.1) <= 1, "{counts:?}");
        assert!(counts.0 + counts.1 >= least, "{counts:?}");

        list.send_replace(names(10));
        sleep(TTL * 3).await;
        assert_eq!(second.count() + third.count(), 10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_loop_discards_the_oldest_tombstones() {
    let (world, x, _) = World::with_two().await;
    world.server.limit_values(2_000);
    let mut incarnations = Vec::new();
    for _ in 0..30 {
        let incarnation = x.joined().await;
        x.members.leave(&x.join.group, &x.join.id, incarnation).await.unwrap();
        assert!(world.server.records("member")[0].1.value.len() <= 2_000);
        incarnations.push(incarnation);
    }
    let kept = x.members.snapshot(&x.join.group).await.unwrap().members;
    let kept: Vec<_> = kept.iter().map(|it| it.incarnation).collect();
    assert!(kept.len() > 1 && incarnations.ends_with(&kept));
    assert!(incarnations.is_sorted_by(|a, b| a < b));
}

#[tokio::test(start_paused = true)]
async fn large_positions_cost_more_but_do_not_starve_another_keyspace() {
    let world = World::new();
    let x = world.start_with(0, |kit| kit.checkpoint_rate(1.try_into().unwrap())).await;
    let (store, began) = (x.backend.checkpoints.unwrap(), Instant::now());
    let save = async |keyspace: &str, bytes| {
        let (shard, token, position) =
            (ShardId::new(0), FencingToken::new(1), Position::new("p".repeat(bytes)));
        store
            .save(&Checkpoint::new("g".into(), keyspace.into(), shard, token, position))
            .await
            .unwrap();
        began.elapsed().as_secs()
    };
    let (busy, quiet) = tokio::join!(join_all((0..25).map(|_| save("busy", 8_000))), async {
        settle().await;
        save("quiet", 1).await
    });
    assert_eq!((busy.last(), quiet), (Some(&21), 3));
}
