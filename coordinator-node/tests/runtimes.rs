//! Using a node outside the runtime that started it.

#[cfg(all(feature = "memory", feature = "schedule"))]
mod foreign;

use coordinator_memory::MemoryStore;
use coordinator_node::{Backend, Node, ShardConfig, Topic};
use tokio::runtime::Runtime;

use crate::support::{pass, within};

const NEWS: Topic<String> = Topic::new("news");

fn runtime() -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

/// Starts a node with the default executor, as real backends do.
async fn start() -> Node {
    let backend = Backend { executor: None, ..MemoryStore::new().connect("a") };
    let builder = Node::builder("test").backend(backend);
    builder.start().await.unwrap()
}

async fn assert_fails<T, E: ToString>(call: impl IntoFuture<Output = Result<T, E>>) {
    let outcome = within(1.0, call.into_future()).await;
    let error = outcome.err().expect("call should fail").to_string();
    assert!(error.contains("runtime"), "{error}");
}

#[test]
fn work_fails_on_a_node_whose_runtime_has_ended() {
    let a = runtime().block_on(start());
    runtime().block_on(async {
        assert_fails(a.election("e").run(async |_| Ok(()))).await;
        assert_fails(a.election("e").campaign()).await;
        assert_fails(a.election("e").transfer_to(a.id())).await;
        assert_fails(a.lock("l").run(async |_| Ok(()))).await;
        assert_fails(a.lock("l").acquire()).await;
        assert_fails(a.lock("l").try_acquire()).await;
        assert_fails(a.sharding("s").run(async |_| Ok(()))).await;
        assert_fails(a.sharding("s").run_dense(async |_| Ok(()))).await;
        assert_fails(a.shards("s")).await;
        #[cfg(feature = "schedule")]
        assert_fails(Box::pin(a.schedule("s", "@daily").run(async |_| Ok(())))).await;
        assert_fails(a.bus().publish(&NEWS, &String::new())).await;
        assert_fails(a.bus().subscribe(&NEWS)).await;
        assert_fails(a.lock("l").try_run(async |_| Ok(()))).await;
        assert!(a.hold_drain("http").is_err());
        assert!(a.health().runtime_ended);
        assert!(!a.health().is_ready());
        within(5.0, a.shutdown()).await.unwrap_err();
    });
}

#[test]
fn pending_calls_return_when_the_runtime_shuts_down() {
    let first = runtime();
    let a = first.block_on(start());
    let _term = first.block_on(a.election("e").campaign()).unwrap();
    let mut standby = Box::pin(a.election("e").run(async |_| Ok(())));
    let sharding = a.sharding(ShardConfig::new("run", 1));
    let mut sharding = Box::pin(sharding.run(async |_| Ok(())));
    let (mut news, mut shards) = first.block_on(async {
        let news = a.bus().subscribe(&NEWS).await.unwrap();
        let mut shards = a.shards(ShardConfig::new("manual", 1)).await.unwrap();
        drop(shards.next().await);
        tokio::select! {
            () = pass(5.0) => (news, shards),
            ended = &mut standby => panic!("{ended:?}"),
            ended = &mut sharding => panic!("{ended:?}"),
        }
    });
    let (mut members, mut router) = (a.members(), a.router("none"));
    let mut observer = a.election("none").observe();
    drop(first);
    runtime().block_on(async {
        assert!(within(1.0, news.next()).await.is_none());
        assert_fails(standby).await;
        assert_fails(sharding).await;
        assert!(within(1.0, shards.next()).await.is_none());
        assert!(!within(1.0, members.changed()).await);
        assert!(!within(1.0, router.changed()).await);
        assert!(within(1.0, observer.leader()).await.is_none());
        within(1.0, a.draining()).await;
    });
}

#[test]
fn a_completed_shutdown_keeps_its_outcome_after_the_runtime_has_ended() {
    let a = runtime().block_on(async {
        let a = start().await;
        a.shutdown().await.unwrap();
        a
    });
    runtime().block_on(async {
        a.shutdown().await.unwrap();
        a.election("e").run(async |_| Ok(())).await.unwrap();
    });
}

#[test]
fn a_lease_outlives_the_runtime_of_its_caller() {
    let main = runtime();
    let a = main.block_on(start());
    let mut acquire = Box::pin(a.lock("l").acquire());
    // The first poll starts the lease's task.
    runtime().block_on(async { assert!(futures_util::poll!(&mut acquire).is_pending()) });
    main.block_on(async {
        let held = acquire.await.unwrap();
        pass(60.0).await;
        held.token().unwrap();
    });
}
