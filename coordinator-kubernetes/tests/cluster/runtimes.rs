//! Using a backend from a runtime other than the one that connected it.

use coordinator_core::{Backend, Group};
use coordinator_kubernetes::KubernetesBackend;
use coordinator_servers::Kubernetes;
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use tokio::runtime::{Builder, Runtime};

use crate::sandbox::{Tested, acquire, config, connect};

#[test]
fn a_backend_outlives_the_runtime_that_connected_it() -> Tested {
    let Some(server) = Kubernetes::shared() else {
        return Ok(());
    };
    let locks =
        Runtime::new()?.block_on(connect(config(&server.url_of(&server.create_namespace()?))))?;
    Runtime::new()?
        .block_on(acquire(&locks, "job", "a"))
        .map(drop)
}

/// Other callers would stall on such a connection whenever the worker's runtime is idle.
#[test]
fn new_connections_do_not_run_on_the_callers_runtime() -> Tested {
    let Some(server) = Kubernetes::shared() else {
        return Ok(());
    };
    let (main, url) = (Runtime::new()?, server.url_of(&server.create_namespace()?));
    let locks = main.block_on(connect(config(&url)))?;
    let worker = Builder::new_current_thread().enable_all().build()?;
    let keys: Vec<_> = (0..16).map(|it| format!("job-{it}")).collect();
    worker.block_on(try_join_all(keys.iter().map(|it| acquire(&locks, it, "a"))))?;
    assert_eq!(worker.metrics().num_alive_tasks(), 0);
    Ok(())
}

#[test]
fn a_canceled_listing_does_not_stay_on_the_callers_runtime() -> Tested {
    let Some(server) = Kubernetes::shared() else {
        return Ok(());
    };
    // This runtime is idle during the call, so the listing can't finish before it is canceled.
    let main = Builder::new_current_thread().enable_all().build()?;
    let url = server.url_of(&server.create_namespace()?);
    let backend = main.block_on(KubernetesBackend::connect(config(&url)))?;
    let (members, group) = (Backend::from(backend).members.unwrap(), Group::from("g"));
    let worker = Builder::new_current_thread().enable_all().build()?;
    let snapshot = worker.block_on(async { members.snapshot(&group).now_or_never() });
    assert!(snapshot.is_none());
    assert_eq!(worker.metrics().num_alive_tasks(), 0);
    Ok(())
}
