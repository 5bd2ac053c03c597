//! Creates the recorded Leases in a new namespace.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coordinator_core::{Backend, Cursor};
use coordinator_node::kubernetes::kube::api::{
    ApiResource, DeleteParams, DynamicObject, GroupVersionKind, PostParams,
};
use coordinator_node::kubernetes::kube::config::Kubeconfig;
use coordinator_node::kubernetes::kube::{Api, Client, Config, ResourceExt as _};
use coordinator_node::kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_servers::Kubernetes as ControlPlane;
use futures_util::{StreamExt as _, stream};
use serde_json::Value;

use crate::checks;
use crate::recording::{MAX_TTL, Recording, Server, Store};
use crate::scenarios::a_damaged_copy_is_misread;

const IDENTITY: &str = "coordinator-identity";
/// The annotation that holds a record.
const VALUE: &str = "coordinator/value";
/// Marks a record that isn't plain text.
const BINARY: &str = "base64:";
const CONCURRENT_REQUESTS: usize = 8;

pub(crate) struct Kubernetes {
    url: String,
    leases: Api<DynamicObject>,
}

impl Store for Kubernetes {
    const NAME: &str = "kubernetes";
    const HAS_CLOCK: bool = false;

    async fn load(recording: &Recording, server: Server) -> Option<Self> {
        let control_plane = ControlPlane::shared()?;
        let namespace = control_plane.create_namespace();
        let namespace = namespace.expect("failed to create the namespace");
        let leases = leases(control_plane, &namespace);
        let dump = String::from_utf8(recording.read("kubernetes.jsonl")).expect("UTF-8");
        let create = async |line| {
            let lease = translate(recording, line);
            let created = leases.create(&PostParams::default(), &lease).await;
            created.expect("failed to create a Lease");
        };
        let lines = stream::iter(dump.lines());
        lines.for_each_concurrent(CONCURRENT_REQUESTS, create).await;
        // Delete the identity, as the documentation requires after a restore.
        if server == Server::Other {
            let deleted = leases.delete(IDENTITY, &DeleteParams::default()).await;
            deleted.expect("failed to delete the identity");
        }
        let url = control_plane.url_of(&namespace);
        Some(Self { url, leases })
    }

    async fn connect(&self) -> Backend {
        let config = KubernetesConfig::from_url(&self.url).expect("a URL");
        let backend = KubernetesBackend::connect(config.max_ttl(MAX_TTL)).await;
        backend.expect("this build should open the Leases").into()
    }

    fn cursor(&self) -> Option<Cursor> {
        None
    }

    /// Rewrites the identity as a process does once it has waited out the quarantine.
    async fn skip_quarantine(&self) {
        checks::nothing_is_granted(&self.connect().await).await;
        let identity = self.leases.get(IDENTITY).await;
        let mut identity = identity.expect("there should be a new identity");
        let value = identity.annotations_mut().get_mut(VALUE).expect("a record");
        let (header, body) = value.split_once('\n').expect("a header");
        let mut header: Value = serde_json::from_str(header).expect("invalid header");
        header["held_for"] = 0.into();
        header["sequence"] = (header["sequence"].as_u64().expect("a sequence") + 1).into();
        *value = format!("{header}\n{body}");
        let options = PostParams::default();
        let replaced = self.leases.replace(IDENTITY, &options, &identity).await;
        replaced.expect("failed to end the quarantine");
    }
}

fn leases(control_plane: &ControlPlane, namespace: &str) -> Api<DynamicObject> {
    let kubeconfig = Kubeconfig::read_from(control_plane.kubeconfig());
    let config = Config::try_from(kubeconfig.expect("failed to read the kubeconfig"));
    let mut config = config.expect("invalid kubeconfig");
    config.proxy_url = None;
    let client = Client::try_from(config).expect("failed to create the client");
    let kind = GroupVersionKind::gvk("coordination.k8s.io", "v1", "Lease");
    Api::namespaced_with(client, namespace, &ApiResource::from_gvk(&kind))
}

/// Returns an adjusted Lease. Times only move in its record, because the backend doesn't read those
/// in `spec`, except to compare them with the annotation `coordinator/stamp`.
fn translate(recording: &Recording, line: &str) -> DynamicObject {
    let adjust = |data: &[u8]| recording.move_times(&recording.edit(data));
    let mut lease: DynamicObject = serde_json::from_str(line).expect("invalid recorded Lease");
    let value = lease.annotations_mut().remove(VALUE).expect("a record");
    let value = match value.strip_prefix(BINARY) {
        Some(encoded) => {
            let decoded = BASE64_STANDARD.decode(encoded).expect("invalid base64");
            format!("{BINARY}{}", BASE64_STANDARD.encode(adjust(&decoded)))
        }
        None => String::from_utf8(adjust(value.as_bytes())).expect("UTF-8"),
    };
    let json = recording.edit(&serde_json::to_vec(&lease).expect("a Lease is valid JSON"));
    let mut lease: DynamicObject = serde_json::from_slice(&json).expect("invalid edited Lease");
    lease.annotations_mut().insert(VALUE.into(), value);
    lease
}

#[tokio::test]
async fn a_renamed_annotation_fails_the_checks() {
    let rename = ("coordinator/stamp", "coordinator/seal");
    a_damaged_copy_is_misread::<Kubernetes>("39d64bfd", rename, "the inventory differs").await;
}

#[tokio::test]
async fn renamed_leases_fail_the_checks() {
    let rename = ("coordinator-checkpoint-", "coordinator-position-");
    a_damaged_copy_is_misread::<Kubernetes>("39d64bfd", rename, "the inventory differs").await;
}
