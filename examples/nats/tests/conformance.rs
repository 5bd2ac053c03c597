//! Runs the conformance suite with a separate server for each check.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod server;

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, RecordBackend};
use coordinator_conformance::proxy::Proxy;
use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, async_trait};
use coordinator_nats_example::{NatsBus, NatsStore};
use coordinator_node::{Node, ShardConfig};
use server::Server;

const MAX_TTL: Duration = Duration::from_secs(30);

async fn connect(url: &str, namespace: &str) -> Backend {
    let store = NatsStore::connect(url, namespace).await.unwrap();
    let settings =
        RecordBackend::new(format!("nats:{namespace}")).max_ttl(max_ttl_for(namespace, MAX_TTL));
    let backend = settings.trust_empty_store(true).connect(store).await.unwrap();
    backend.with_bus(NatsBus::connect(url, namespace).await.unwrap())
}

/// A check's server, with one proxy per connection.
#[derive(Clone)]
struct Network {
    url: String,
    proxies: Arc<Mutex<Vec<Arc<Proxy>>>>,
}

#[async_trait]
impl Faults for Network {
    async fn forget(&self, namespace: &str) -> Fault {
        let client = async_nats::connect(&self.url).await.unwrap();
        let bucket = async_nats::jetstream::new(client).get_key_value(namespace).await;
        bucket.unwrap().stream.purge().await.unwrap();
        Fault::Done
    }

    async fn cut(&self, _: &str, connection: usize) -> Fault {
        let proxy = self.proxies.lock()[connection].clone();
        proxy.cut().await;
        Fault::Done
    }

    async fn heal(&self, _: &str, connection: usize) -> Fault {
        self.proxies.lock()[connection].heal();
        Fault::Done
    }
}

fn fixture() -> Fixture<Backend> {
    // In multi-process checks, the second process reuses the first one's server.
    let server = inherited_address().is_none().then(Server::start).flatten();
    let Some(url) = inherited_address().or_else(|| Some(server.as_ref()?.url.clone())) else {
        return Fixture::shared(async |_: &str| None)
            .expect_skips([Skip::NoPart, Skip::NoSecondProcess]);
    };
    let network = Network { url: url.clone(), proxies: Arc::default() };
    let faults = network.clone();
    let connect = async move |namespace: &str| {
        let _kept_alive = &server;
        let proxy = Arc::new(Proxy::before(&network.url).await.unwrap());
        network.proxies.lock().push(proxy.clone());
        connect(&proxy.url(&network.url), namespace).await
    };
    Fixture::from(connect)
        .address(move |_| url.clone())
        .faults(faults)
        .adjustable_max_ttl()
        .patience(Duration::from_secs(30))
        .expect_skips([
            Skip::NoRestart,
            Skip::NoRollBack,
            Skip::NotFair,
            Skip::NotDurable,
            Skip::TooSlow,
        ])
}

mod extended {
    use super::fixture;

    coordinator_conformance::backend!(nats, fixture());
}

#[tokio::test]
async fn the_next_node_resumes_from_the_checkpoint() {
    let Some(server) = Server::start() else {
        return;
    };
    for expected in 0..2_u64 {
        let backend = connect(&server.url, "fleet").await;
        let node = Node::builder("g").backend(backend).start().await.unwrap();
        let (sender, mut loaded) = tokio::sync::mpsc::unbounded_channel();
        let work = node.sharding(ShardConfig::new("k", 1)).run(async move |shard| {
            let position: u64 = shard.load().await?.unwrap_or(0);
            shard.save(position + 1).await?;
            sender.send(position)?;
            shard.draining().await;
            Ok(())
        });
        let (worked, ()) = tokio::join!(work, async {
            let position = tokio::time::timeout(MAX_TTL, loaded.recv()).await;
            assert_eq!(position.unwrap(), Some(expected));
            node.shutdown().await.unwrap();
        });
        worked.unwrap();
    }
}
