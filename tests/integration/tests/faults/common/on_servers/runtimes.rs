//! A subscriber finds out when the runtime that owns its connection has shut down.

use std::time::Duration;

use coordinator_core::{Backend, Bytes, Start, Topic, with_causes};
use coordinator_node::Node;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::kit::{LONG, Sandbox, Store as _, Tested};
use super::shutdown::backend_of;

async fn open(url: String) -> Tested<(Backend, Node)> {
    let node = Node::builder("g").url(url).start().await?;
    Ok((backend_of(&node).expect("the store has an accessor"), node))
}

#[tokio::test]
async fn feeds_end_with_the_backends_runtime_and_subscribing_explains_why() -> Tested {
    for sandbox in Sandbox::each_with_bus() {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build()?;
        let (backend, _node) = runtime.spawn(open(sandbox.url())).await??;
        let bus = backend.bus.expect("the store has a bus");
        let mut readers = Vec::new();
        for topics in [[Topic::new("news")], [Topic::channel_named("raw")]] {
            let mut feed = bus.subscribe(&topics, Start::Now).await?;
            let reader = tokio::spawn(async move { while feed.next().await.is_some() {} });
            readers.push((topics, reader));
        }

        spawn_blocking(move || drop(runtime)).await?;

        for (topics, reader) in readers {
            timeout(LONG, reader).await??;
            let error = bus.subscribe(&topics, Start::Now).await.err();
            let error = with_causes(&error.expect("the connection is gone"));
            assert!(error.contains("keep that runtime running"), "{error}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn health_lists_a_subscription_that_stopped_with_the_backends_runtime() -> Tested {
    for sandbox in Sandbox::each_with_bus() {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build()?;
        let (backend, _first) = runtime.spawn(open(sandbox.url())).await??;
        let node = Node::builder("h").backend(backend).start().await?;
        let _news = node.bus().subscribe(&Topic::<Bytes>::new("news")).await?;

        spawn_blocking(move || drop(runtime)).await?;

        let is_listed = || {
            let mut failures = node.health().failures.into_iter();
            failures.any(|it| {
                it.name.contains("news") && it.error.contains("keep that runtime running")
            })
        };
        let listed = async {
            while !is_listed() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        assert!(timeout(LONG, listed).await.is_ok(), "{:?}", node.health());
    }
    Ok(())
}
