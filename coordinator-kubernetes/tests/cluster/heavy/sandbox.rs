//! A namespace for one test, and helpers for working in it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinator_core::{
    Acquisition, Backend, BoxError, Claim, ClaimId, FencingToken, Instance, LockBackend,
};
use coordinator_kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_servers::Kubernetes;
use http::{Request, Response};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{ListParams, PostParams};
use kube::client::Body;
use kube::config::Kubeconfig;
use kube::{Api, Client, Config, ResourceExt as _};
use serde_json::Value;
use tokio::time::{sleep, timeout};

pub(crate) type Tested<T = ()> = Result<T, BoxError>;
pub(crate) type Locks = Arc<dyn LockBackend>;

/// Only a hung operation takes this long.
const LONG: Duration = Duration::from_mins(1);
/// Outlasts every test.
const TTL: Duration = Duration::from_mins(10);

pub(crate) struct Sandbox {
    pub(crate) server: &'static Kubernetes,
    pub(crate) namespace: String,
    pub(crate) leases: Api<Lease>,
    client: Client,
}

impl Sandbox {
    pub(crate) fn new() -> Option<Self> {
        let server = Kubernetes::shared()?;
        let namespace = server.create_namespace().unwrap();
        let mut config =
            Config::try_from(Kubeconfig::read_from(server.kubeconfig()).unwrap()).unwrap();
        (config.default_retry, config.proxy_url) = (false, None);
        let client = Client::try_from(config).unwrap();
        let leases = Api::namespaced(client.clone(), &namespace);
        Some(Self { server, namespace, leases, client })
    }

    pub(crate) fn config(&self) -> KubernetesConfig {
        config(&self.server.url_of(&self.namespace))
    }

    /// Returns a client that passes each request to `middleware`, along with the real client.
    pub(crate) fn intercept<F>(
        &self,
        middleware: impl Fn(Client, Request<Body>) -> F + Send + 'static,
    ) -> Client
    where
        F: Future<Output = Tested<Response<Body>>> + Send + 'static,
    {
        let client = self.client.clone();
        Client::new(tower::service_fn(move |it| middleware(client.clone(), it)), &self.namespace)
    }

    /// Returns the Lease whose name contains `text`.
    pub(crate) async fn find(&self, text: &str) -> Option<Lease> {
        let all = self.leases.list(&ListParams::default()).await.unwrap();
        all.into_iter().find(|it| it.name_any().contains(text))
    }

    /// Makes a record look as if it was written in 1970.
    pub(crate) async fn backdate(&self, name: &str) -> Tested {
        let mut lease = self.find(name).await.unwrap();
        let value = lease.annotations_mut().get_mut("coordinator/value").unwrap();
        let (header, body) = value.split_once('\n').unwrap();
        let mut header: Value = serde_json::from_str(header)?;
        for field in ["written", "number"] {
            header[field] = 1.into();
        }
        header["sequence"] = 100.into();
        *value = format!("{header}\n{body}");
        lease.labels_mut().remove("coordinator/freed");
        self.leases.replace(&lease.name_any(), &PostParams::default(), &lease).await?;
        Ok(())
    }
}

pub(crate) fn config(url: &str) -> KubernetesConfig {
    KubernetesConfig::from_url(url).unwrap().max_ttl(TTL).trust_empty_store(true)
}

pub(crate) async fn connect(config: KubernetesConfig) -> Tested<Locks> {
    Ok(locks(KubernetesBackend::connect(config).await?))
}

pub(crate) fn locks(backend: KubernetesBackend) -> Locks {
    Backend::from(backend).locks.unwrap()
}

pub(crate) fn claim(key: &str, owner: &str) -> Claim {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    Claim::new(
        key.into(),
        owner.into(),
        Instance::from_random(number.into()),
        ClaimId::new(number),
        TTL,
    )
}

pub(crate) async fn acquire(
    locks: &Locks,
    key: &str,
    owner: &str,
) -> Tested<(Claim, FencingToken)> {
    let claim = claim(key, owner);
    match locks.acquire(&claim).await? {
        Acquisition::Granted(token) => Ok((claim, token)),
        Acquisition::HeldBy(holder) => Err(format!("held by {holder:?}").into()),
    }
}

pub(crate) async fn within<F: Future>(what: &str, future: F) -> F::Output {
    timeout(LONG, future).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"))
}

pub(crate) async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    within(what, async {
        while !is_done().await {
            sleep(Duration::from_millis(50)).await;
        }
    })
    .await;
}
