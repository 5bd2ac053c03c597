//! A temporary Lease name prefix for one run.

use anyhow::Context;
use coordinator_node::kubernetes::kube::Api;
use coordinator_node::kubernetes::kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams,
};
use coordinator_node::kubernetes::{KubernetesBackend, KubernetesConfig};

use crate::checkpoints::Checkpoints;
use crate::on_store::Sandbox;

/// A store that this process has created.
pub(crate) struct Prefix {
    name: String,
    kubernetes: KubernetesBackend,
}

impl Sandbox for Prefix {
    const STORE: &'static str = "Kubernetes";
    const KIND: &'static str = "Leases with prefix";
    type StoredData = Checkpoints;

    async fn create(url: &str) -> anyhow::Result<Self> {
        let name = format!("coordinator-demo-{:08x}", rand::random::<u32>());
        // A random prefix can't have earlier holders, so it needs no quarantine.
        let config =
            KubernetesConfig::from_url(url)?.prefix(&name).trust_empty_store(true).migrate(true);
        let kubernetes = KubernetesBackend::connect(config).await?;
        Ok(Self { name, kubernetes })
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn stored_data(&self) -> Checkpoints {
        Checkpoints::new(self.kubernetes.clone().into())
    }

    async fn remove(self) -> anyhow::Result<()> {
        let kind =
            ApiResource::from_gvk(&GroupVersionKind::gvk("coordination.k8s.io", "v1", "Lease"));
        let namespace = self.kubernetes.namespace().to_owned();
        let leases = Api::namespaced_with(self.kubernetes.client(), &namespace, &kind);
        // Stop the backend first, or it would recreate its identity record.
        drop(self.kubernetes);
        let selector = format!("coordinator/prefix={}", self.name);
        delete_all(&leases, &selector).await.with_context(|| {
            format!("cannot clean up (run `kubectl delete lease -n {namespace} -l {selector}`)")
        })
    }
}

/// Deletes the Leases one by one, because the Role doesn't need to allow `deletecollection`.
async fn delete_all(leases: &Api<DynamicObject>, selector: &str) -> anyhow::Result<()> {
    for lease in leases.list(&ListParams::default().labels(selector)).await? {
        let name = lease.metadata.name.context("a Lease has no name")?;
        leases.delete(&name, &DeleteParams::default()).await?;
    }
    Ok(())
}
