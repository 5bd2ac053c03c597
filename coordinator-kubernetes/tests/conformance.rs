//! Runs the conformance suite on a real API server, as a user who may only access Leases.
//!
//! Some checks restart the process's shared server, so the `cluster` tests need their own binary.
#![allow(clippy::unwrap_used, reason = "test code")]

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::thread;
use std::time::Duration;

use coordinator_conformance::proxy::Proxy;
use coordinator_conformance::{Fault, Faults, Fixture, Skip, inherited_address, max_ttl_for};
use coordinator_core::{Backend, MAX_TTL, async_trait};
use coordinator_kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_servers::Kubernetes;
use coordinator_servers::skip::skip;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

/// The proxies of the stores that need them, in connection order.
type Proxies = Arc<Mutex<BTreeMap<String, Vec<Proxy>>>>;

/// One check's Kubernetes namespace. Each of the suite's namespaces is a prefix in it.
struct Namespace {
    server: &'static Kubernetes,
    leases: String,
    proxies: Proxies,
    backup: Mutex<Value>,
}

impl Namespace {
    fn select(&self, store: &str) -> String {
        format!("{}?labelSelector=coordinator/prefix={}", self.leases, prefix(store))
    }
}

/// Requests block the check's only thread, so clients never see a partial wipe or restore.
#[async_trait]
impl Faults for Namespace {
    async fn forget(&self, store: &str) -> Fault {
        self.server.request("DELETE", &self.select(store), "").unwrap();
        Fault::Done
    }

    async fn mark(&self, store: &str) -> Fault {
        let list = self.server.request("GET", &self.select(store), "").unwrap();
        *self.backup.lock().await = serde_json::from_str(&list).unwrap();
        Fault::Done
    }

    async fn roll_back(&self, store: &str) -> Fault {
        let mut backup = self.backup.lock().await.clone();
        self.forget(store).await;
        for lease in backup["items"].as_array_mut().unwrap() {
            if lease["metadata"]["name"] != format!("{}-identity", prefix(store)) {
                lease["metadata"]["resourceVersion"].take();
                self.server.request("POST", &self.leases, &lease.to_string()).unwrap();
            }
        }
        Fault::Done
    }

    async fn restart(&self, _: &str) -> Fault {
        let server = self.server;
        server.crash();
        spawn_blocking(|| server.start_again()).await.unwrap().unwrap();
        Fault::Done
    }

    async fn prepare_cut(&self, store: &str) {
        self.proxies.lock().await.insert(store.to_owned(), Vec::new());
    }

    async fn cut(&self, store: &str, connection: usize) -> Fault {
        self.proxies.lock().await[store][connection].cut().await;
        Fault::Done
    }

    async fn heal(&self, store: &str, connection: usize) -> Fault {
        self.proxies.lock().await[store][connection].heal();
        Fault::Done
    }
}

fn prefix(store: &str) -> String {
    store.replace('_', "-")
}

fn is_check(part_of_name: &str) -> bool {
    thread::current().name().is_some_and(|it| it.contains(part_of_name))
}

/// Gives the checks that restart or saturate the API server exclusive use of it.
fn reserve_server() -> Box<dyn Any> {
    static SERVER: RwLock<()> = RwLock::new(());
    if is_check("restart") || is_check("full_group") {
        Box::new(SERVER.write().unwrap_or_else(PoisonError::into_inner))
    } else {
        Box::new(SERVER.read().unwrap_or_else(PoisonError::into_inner))
    }
}

fn fixture() -> Fixture<Backend> {
    if let Some(url) = inherited_address() {
        return fixture_at(url, Proxies::default());
    }
    let skipped = Fixture::shared(async |_: &str| None).expect_skips([Skip::NoPart]);
    if is_check("thousands_of_leases") {
        skip("each renewal is a request, and this check needs at least 900 per second");
        return skipped;
    }
    let Some(server) = Kubernetes::shared() else {
        return skipped;
    };
    let reservation = reserve_server();
    let (namespace, proxies) = (server.create_namespace().unwrap(), Proxies::default());
    let url = format!("{}&server=https://{}/", server.url_of(&namespace), server.address());
    fixture_at(url.clone(), proxies.clone())
        .address(move |_| {
            let _held_by_the_fixture = &reservation;
            url.clone()
        })
        .faults(Namespace {
            server,
            leases: format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases"),
            proxies,
            backup: Mutex::default(),
        })
}

fn fixture_at(url: String, proxies: Proxies) -> Fixture<Backend> {
    let connect = async move |store: &str| {
        let mut url = url.clone();
        if let Some(proxies) = proxies.lock().await.get_mut(store) {
            let proxy = Proxy::before(&url).await.unwrap();
            url = proxy.url(&url);
            proxies.push(proxy);
        }
        let config = KubernetesConfig::from_url(&url).unwrap().prefix(prefix(store));
        let config = config.max_ttl(max_ttl_for(store, MAX_TTL)).trust_empty_store(true);
        KubernetesBackend::connect(config).await.unwrap()
    };
    Fixture::from(connect)
        .expect_skips([Skip::NotFair])
        .adjustable_max_ttl()
        .max_document_bytes(183 * 1024)
        .patience(Duration::from_secs(30))
}

mod heavy {
    use super::fixture;

    coordinator_conformance::lock_backend!(locks, fixture().locks());
    coordinator_conformance::membership_store!(members, fixture().members());
    coordinator_conformance::assignment_store!(assignments, fixture().planning());
    coordinator_conformance::checkpoint_store!(checkpoints, fixture().checkpoints());
}
