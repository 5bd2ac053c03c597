//! The shared test helpers, and a sandbox that isolates each test in its own namespace.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{iter, thread};

use anyhow::{Context as _, bail};
use coordinator_core::Moment;
use coordinator_core::rules::{Codec as _, GroupRecord};
use coordinator_servers::Kubernetes;
use coordinator_servers::skip::skip;
use serde_json::Value;
use tokio::task::spawn_blocking;

use crate::kit::slots::ALL_SLOTS;
pub(crate) use crate::kit::*;

/// Selects this store's implementation of [`Store`].
pub(crate) enum OnKubernetes {}

pub(crate) type Sandbox = crate::kit::Sandbox<OnKubernetes>;

/// A private control plane.
pub(crate) struct Server(Arc<Kubernetes>);

impl Server {
    pub(crate) async fn crash(&self) -> Tested {
        let server = self.0.clone();
        Ok(spawn_blocking(move || server.crash()).await?)
    }

    pub(crate) async fn start_again(&self) -> Tested {
        let server = self.0.clone();
        Ok(spawn_blocking(move || server.start_again()).await??)
    }
}

impl Sandbox {
    fn on(server: &Kubernetes) -> Self {
        let namespace = server.create_namespace().unwrap();
        // A proxy replaces this address with its own.
        let url = format!("{}&server=https://{}/", server.url_of(&namespace), server.address());
        Self::new(url, "prefix", namespace, None).with("trust_empty_store", "true")
    }

    async fn request(&self, method: &'static str, lease: &str) -> Tested<Value> {
        let path =
            format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases/{lease}", self.name());
        let send = move || Kubernetes::shared().unwrap().request(method, &path, "");
        Ok(serde_json::from_str(&spawn_blocking(send).await??)?)
    }

    /// Returns the Leases whose names contain `text`.
    async fn leases(&self, text: &str) -> Tested<Vec<Value>> {
        let mut all: Vec<Value> =
            serde_json::from_value(self.request("GET", "").await?["items"].take())?;
        all.retain(|it| name(it).contains(text));
        Ok(all)
    }
}

fn name(lease: &Value) -> &str {
    lease["metadata"]["name"].as_str().unwrap()
}

impl Store for Sandbox {
    type Server = Server;

    const STORM: u64 = 1_000;

    const POOLS_RENEWALS: bool = true;

    fn each() -> impl Iterator<Item = Self> {
        // Write locks send enough requests to delay other scenarios past their TTLs.
        let is_heavy = thread::current().name().is_some_and(|it| it.contains("shared_locks"));
        slots::take(if is_heavy { ALL_SLOTS } else { 1 });
        Kubernetes::shared().map(Self::on).into_iter()
    }

    fn each_with_bus() -> impl Iterator<Item = Self> {
        skip("Kubernetes has no bus");
        iter::empty()
    }

    fn each_durable() -> impl Iterator<Item = Self> {
        iter::empty()
    }

    async fn each_alone() -> Tested<Vec<(Server, Self)>> {
        // An API server uses every core while it starts.
        slots::take(ALL_SLOTS);
        let sandboxes = Kubernetes::start_or_skip().into_iter().map(|server| {
            let sandbox = Self::on(&server).with("max_ttl", "2s");
            (Server(Arc::new(server)), sandbox)
        });
        Ok(sandboxes.collect())
    }

    async fn requests(server: &Server) -> Tested<u64> {
        Ok(server.0.lease_requests("")?)
    }

    async fn demote(_: &Server) -> Tested {
        bail!("Kubernetes does not support demotion")
    }

    fn sees_deaths(&self) -> bool {
        false
    }

    /// Returns immediately because waiters aren't recorded in the cluster.
    async fn until_waiting(&self, _: usize) -> Tested {
        Ok(())
    }

    async fn holder(&self) -> Tested<String> {
        let lease = self.leases("-lease-").await?.pop().context("there is no lease")?;
        Ok(lease["spec"]["holderIdentity"].as_str().context("the lease is not held")?.to_owned())
    }

    async fn forget(&self, member: &str) -> Tested {
        let lease = self.leases(&format!("-member-g-{member}-")).await?.pop();
        self.request("DELETE", name(&lease.context("the member has no record")?)).await.map(drop)
    }

    async fn heartbeats(&self) -> Tested<BTreeMap<String, i64>> {
        let mut counts = BTreeMap::new();
        for lease in self.leases("-member-").await? {
            let value = lease["metadata"]["annotations"]["coordinator/value"].as_str();
            let (_, body) =
                value.and_then(|it| it.split_once('\n')).context("the record has no body")?;
            for member in GroupRecord::from_bytes(body.as_bytes())?.snapshot(Moment::ZERO).members {
                counts.insert(
                    format!("{} {}", member.id, member.incarnation),
                    member.beat.cast_signed(),
                );
            }
        }
        Ok(counts)
    }
}
