//! A Kubernetes controller that reconciles only while it leads. It annotates each ConfigMap labeled
//! `example.com/count` with its number of keys. See kubernetes.yaml for how to deploy it.
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::env;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_node::{Leadership, Node, WorkResult, signal};
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::PostParams;
use kube::runtime::controller::{Action, Controller};
use kube::runtime::watcher;
use kube::{Api, ResourceExt as _};

const KEYS: &str = "example.com/keys";
const FENCE: &str = "example.com/fence";

struct Context {
    maps: Api<ConfigMap>,
    token: u64,
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let url = env::var("COORDINATOR_URL").unwrap_or_else(|_| "kubernetes:".into());
    // If you already have a `kube::Client`, use `KubernetesBackend::with_client`.
    let backend = KubernetesBackend::connect(KubernetesConfig::from_url(&url)?).await?;
    let maps = Api::namespaced(backend.client(), backend.namespace());
    let node = Node::builder("key-counter")
        .backend(backend)
        .shutdown_on(signal::terminate())
        .start()
        .await?;
    println!("campaigning as {}", node.id());

    let result = node.election("controller").run(|term| lead(term, maps.clone())).await;
    node.shutdown().await?;
    Ok(result?)
}

/// Runs the controller for one term. Losing the lease cancels this future and its reconcilers.
async fn lead(term: Leadership, maps: Api<ConfigMap>) -> WorkResult {
    let token = term.token()?.get();
    println!("leading with token {token}");

    let controller =
        Controller::new(maps.clone(), watcher::Config::default().labels("example.com/count"))
            .run(reconcile, error_policy, Arc::new(Context { maps, token }))
            .for_each(async |outcome| match outcome {
                Ok((map, _)) => println!("reconciled {}", map.name),
                Err(error) => println!("cannot reconcile: {:#}", anyhow::Error::new(error)),
            });
    match term.until_drain(Box::pin(controller)).await {
        Some(()) => Err("the controller stopped unexpectedly".into()),
        None => Ok(()),
    }
}

async fn reconcile(map: Arc<ConfigMap>, context: Arc<Context>) -> kube::Result<Action> {
    // A leader can pause and then resume after its successor has written. It then either sees a
    // higher token here, or its update fails because the `resourceVersion` is stale.
    let fence = map.annotations().get(FENCE).and_then(|value| value.parse().ok());
    if fence > Some(context.token) {
        return Ok(Action::await_change());
    }

    let mut wanted = ConfigMap::clone(&map);
    wanted.annotations_mut().extend([
        (KEYS.to_owned(), map.data.iter().flatten().count().to_string()),
        (FENCE.to_owned(), context.token.to_string()),
    ]);
    if wanted != *map {
        context.maps.replace(&map.name_any(), &PostParams::default(), &wanted).await?;
    }
    Ok(Action::await_change())
}

fn error_policy(_map: Arc<ConfigMap>, _error: &kube::Error, _context: Arc<Context>) -> Action {
    Action::requeue(Duration::from_secs(5))
}
