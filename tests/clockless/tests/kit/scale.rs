//! What each activity costs at a usual size, and at ten times that size.

use std::time::Duration;

use coordinator_backend_kit::clockless::RecordName;
use coordinator_clockless_sim::store::Traffic;
use coordinator_core::Backend;
use coordinator_node::{Node, ShardConfig};
use tokio::time::sleep;

use crate::support::{Process, SECOND, TTL, World};

async fn start(world: &World) -> (Process, Node) {
    let process = world.start(0).await;
    process.connection.configure(|it| it.latency = Duration::from_millis(3));
    let builder = Node::builder("g").backend(process.backend.clone());
    (process, builder.start().await.unwrap())
}

fn work(node: &Node, shards: u16) {
    tokio::spawn(node.election("e").run(async |term| {
        term.draining().await;
        Ok(())
    }));
    let sharding = node.sharding(ShardConfig::new("s", shards));
    tokio::spawn(sharding.run(async |shard| {
        shard.draining().await;
        Ok(())
    }));
}

/// Returns the traffic of `activity` and the 30 s after it.
async fn measure(world: &World, activity: impl Future<Output = ()>) -> Traffic {
    world.server.take_traffic();
    activity.await;
    sleep(TTL * 3).await;
    world.server.take_traffic()
}

#[tokio::test(start_paused = true)]
async fn requests_grow_linearly_with_the_fleet_and_listings_do_not_grow() {
    for members in [5, 50] {
        let (world, mut fleet) = (World::new(), Vec::new());
        let shards = members * 12;
        let startup = measure(&world, async {
            for _ in 0..members {
                fleet.push(start(&world).await);
            }
            for (_, node) in &fleet {
                work(node, shards);
            }
        });
        let startup = startup.await;
        let idle = measure(&world, async {}).await;
        let join = measure(&world, async {
            fleet.push(start(&world).await);
            work(&fleet[usize::from(members)].1, shards);
        });
        let join = join.await;
        let mut remove_leader = async || {
            let leader = fleet[0].1.leader_of("e").await.unwrap().unwrap().id;
            fleet.remove(fleet.iter().position(|it| *it.1.id() == leader).unwrap())
        };
        let (_, leader) = remove_leader().await;
        let shutdown = measure(&world, async { leader.shutdown().await.unwrap() }).await;
        let (process, _leader) = remove_leader().await;
        let crash = measure(&world, async { process.machine.crash() }).await;

        let members = u64::from(members);
        for (activity, traffic, per_member, lists) in [
            ("startup", startup, 80, members + 10),
            ("idle", idle, 15, 0),
            ("join", join, 45, 2),
            ("shutdown", shutdown, 40, 5),
            // The leader may also be the planner, whose successor starts with several listings.
            ("crash", crash, 35, 6),
        ] {
            println!("{members} members, {activity}: {traffic:?}");
            assert!(traffic.requests <= per_member * members + 30);
            assert!(traffic.lists <= lists);
        }
        for (process, _) in fleet {
            process.machine.crash();
        }
    }
}

/// Starts a process like `exec --lock`, which doesn't join the group.
async fn start_locker(world: &World) -> Node {
    let backend = Backend { members: None, ..world.start(0).await.backend };
    Node::builder("g").backend(backend).start().await.unwrap()
}

async fn use_locks(world: &World, names: usize) {
    let node = start_locker(world).await;
    for name in 0..names {
        let guard = node.lock(name.to_string()).acquire().await.unwrap();
        guard.release().await.unwrap();
    }
    node.shutdown().await.unwrap();
}

/// Y9.
#[tokio::test(start_paused = true)]
async fn the_cost_of_one_lock_does_not_depend_on_the_number_of_recent_names() {
    let mut costs = Vec::new();
    for names in [200, 2_000] {
        let world = World::new();
        world.server.omit_freed_leases();
        use_locks(&world, names).await;
        costs.push(measure(&world, use_locks(&world, 1)).await);
    }
    assert_eq!(costs[0], costs[1]);
    assert_eq!((costs[0].listed, costs[0].lists), (1, 0));
}

/// Y9.
#[tokio::test(start_paused = true)]
async fn omitted_leases_can_be_read_and_are_cleaned_up_later() {
    let world = World::new();
    world.server.omit_freed_leases();
    use_locks(&world, 20).await;
    let x = world.start(0).await;
    world.server.take_traffic();
    assert_eq!(x.locks.holder(&"g/lock/0".into()).await.unwrap(), None);
    sleep(SECOND * 60).await;
    assert_eq!(world.server.records("lease").len(), 20);
    sleep(SECOND * 300).await;
    assert_eq!(world.server.records("lease"), []);
    let traffic = world.server.take_traffic();
    assert_eq!((traffic.lists, traffic.watches), (1, 0));
}

/// Y9, I5.
#[tokio::test(start_paused = true)]
async fn a_store_with_only_omitted_leases_is_not_trusted_to_be_new() {
    let world = World::new();
    world.server.omit_freed_leases();
    use_locks(&world, 1).await;
    world.server.erase(&RecordName::identity());
    let x = world.start_with(0, |kit| kit.trust_empty_store(true)).await;
    x.quarantined().await;
}
