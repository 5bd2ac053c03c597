//! Using a backend from a runtime other than the one that connected it.

use std::pin::pin;

use coordinator_core::{Backend, Group};
use coordinator_kubernetes::__private::open;
use coordinator_kubernetes::KubernetesBackend;
use coordinator_servers::Kubernetes;
use futures_util::FutureExt as _;
use futures_util::future::{select, try_join_all};
use tokio::runtime::{Builder, Runtime};
use tokio::task::yield_now;

use super::sandbox::{Sandbox, Tested, acquire, config, connect};

#[test]
fn a_backend_outlives_the_runtime_that_connected_it() -> Tested {
    let Some(server) = Kubernetes::shared() else {
        return Ok(());
    };
    let locks =
        Runtime::new()?.block_on(connect(config(&server.url_of(&server.create_namespace()?))))?;
    Runtime::new()?.block_on(acquire(&locks, "job", "a")).map(drop)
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

#[test]
fn a_provided_client_works_while_the_connecting_runtime_is_idle() -> Tested {
    let main = Runtime::new()?;
    let Some(sandbox) = main.block_on(async { Sandbox::new() }) else {
        return Ok(());
    };
    // The application's client keeps its connections on the main runtime.
    let handle = main.handle().clone();
    let client = main.block_on(async {
        sandbox.intercept(move |client, request| {
            let response = handle.spawn(async move { client.send(request).await });
            async move { Ok(response.await??) }
        })
    });
    let setup = Builder::new_current_thread().enable_all().build()?;
    let backend = setup.block_on(KubernetesBackend::with_client(client, sandbox.config()))?;
    let backend = Backend::from(backend);
    main.block_on(acquire(&backend.locks.unwrap(), "job", "a"))?;
    main.block_on(backend.members.unwrap().snapshot(&Group::from("g")))?;
    Ok(())
}

#[test]
fn canceled_listings_do_not_block_a_closed_backend() -> Tested {
    let Some(server) = Kubernetes::shared() else {
        return Ok(());
    };
    let (main, url) = (Runtime::new()?, server.url_of(&server.create_namespace()?));
    let (backend, closer) = main.block_on(open(config(&url)))?;
    main.block_on(closer.close());
    let members = backend.members.unwrap();
    let groups: Vec<_> = (0..16).map(|it| Group::from(format!("g{it}"))).collect();
    let worker = Builder::new_current_thread().enable_all().build()?;
    worker.block_on(async {
        // The listings queue up to build their clients, and are then canceled.
        let listings = try_join_all(groups.iter().map(|it| members.snapshot(it)));
        select(pin!(listings), pin!(yield_now())).await;
    });
    main.block_on(members.snapshot(&Group::from("other")))?;
    Ok(())
}
