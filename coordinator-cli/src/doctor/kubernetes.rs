//! Checks for a Kubernetes namespace.

use anyhow::Result;
use coordinator_core::Group;
use coordinator_node::kubernetes::__private::{check_writes, inspect_only, read_only};
use coordinator_node::kubernetes::{ConnectError, KubernetesBackend, KubernetesConfig};

use super::report::Report;
use super::{backend, common};

pub(super) async fn examine(report: &mut Report, url: &str, group: &Group) -> Result<()> {
    let writable = KubernetesConfig::from_url(url)?.migrate(false).cleanup(false);
    let config = read_only(writable.clone());
    if config.trusts_empty_store() {
        common::trusts_empty_store(report);
    }

    let mut connected = KubernetesBackend::connect(config.clone()).await;
    if let Err(ConnectError::NotInitialized { .. }) = connected {
        // This checks the rights with dry runs, and then fails in the same way.
        connected = KubernetesBackend::connect(inspect_only(writable)).await;
    }
    let store = match connected {
        Err(ConnectError::NotInitialized { .. }) => {
            backend::not_initialized(report);
            return Ok(());
        }
        Err(error @ ConnectError::Forbidden(_)) => {
            report.reached = true;
            report.problem("rights", error.to_string()).means(common::NO_START);
            return Ok(());
        }
        store => store?,
    };
    report.reached = true;

    match store.server_version().await {
        Ok(version) => report.ok("version", format!("Kubernetes {version}")),
        // Applications don't need permission to read the version.
        Err(error) => {
            report.note("version", format!("unknown: {error}"));
        }
    }

    match check_writes(&store, &config).await {
        Ok(()) => {
            let namespace = store.namespace();
            let found = format!("the account can manage Leases in namespace `{namespace}`");
            report.ok("rights", found);
            report.ok("writes", "accepted");
        }
        Err(error) => {
            let is_denied = matches!(error, ConnectError::Forbidden(_));
            report
                .problem(if is_denied { "rights" } else { "writes" }, error.to_string())
                .means(common::NO_START);
        }
    }

    report
        .note("bus", "Kubernetes has no message bus")
        .means("The `bus` command, priorities and vote-based elections are unavailable.");
    backend::examine(report, store.into(), group).await
}
