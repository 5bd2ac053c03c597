//! Initializes a MySQL or Kubernetes store, and waits out its first quarantine.
//!
//! `migrate=false` in the URL is meant for the application, so it is ignored.

use std::sync::Once;

use anyhow::{Context as _, Result};
use coordinator_core::Backend;
#[cfg(feature = "kubernetes")]
use coordinator_node::kubernetes::{KubernetesBackend, KubernetesConfig};
#[cfg(feature = "mysql")]
use coordinator_node::mysql::{__private::allow_shared_database, MySqlBackend, MySqlConfig};
use tracing::info;

use crate::grant_probe::quarantine_left;

#[cfg(feature = "kubernetes")]
pub(super) async fn kubernetes(url: &str) -> Result<String> {
    let store = KubernetesBackend::connect(KubernetesConfig::from_url(url)?.migrate(true)).await?;
    wait_for_grants(store.clone().into()).await?;
    Ok(format!("namespace `{}` is ready", store.namespace()))
}

#[cfg(feature = "mysql")]
pub(super) async fn mysql(url: &str) -> Result<String> {
    let config = allow_shared_database(MySqlConfig::from_url(url)?.migrate(true));
    let store = MySqlBackend::connect(config).await?;
    store.check_writes().await?;
    wait_for_grants(store.clone().into()).await?;
    Ok(format!("the database is ready, at schema version {}", store.schema_version()))
}

/// On Kubernetes, the first grant records the end of the quarantine, so later processes skip it.
async fn wait_for_grants(backend: Backend) -> Result<()> {
    let locks = backend.locks.context("the store does not support leases")?;
    let log_wait = Once::new();
    loop {
        let left = quarantine_left(&*locks).await?;
        if left.is_zero() {
            return Ok(());
        }
        log_wait.call_once(|| {
            info!("the store is new or may have lost data; waiting {left:.0?} for any earlier leases to expire");
        });
        tokio::time::sleep(left).await;
    }
}
