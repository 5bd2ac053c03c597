//! A subscriber finds out when the runtime that owns its connection has shut down.

use coordinator_core::{Backend, Start, Topic, with_causes};
use coordinator_node::Node;
use tokio::runtime::Builder;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::shutdown::backend_of;
use crate::kit::{LONG, Sandbox, Store as _, Tested};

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
