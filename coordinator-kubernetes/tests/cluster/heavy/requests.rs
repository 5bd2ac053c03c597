//! Throttling, retries and limits on requests.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use coordinator_core::{Backend, Checkpoint, ErrorKind, FencingToken, Position, Renewal, ShardId};
use coordinator_kubernetes::KubernetesBackend;
use futures_util::future::{join_all, select_all};
use http::{Method, Response, StatusCode};
use kube::Client;
use kube::client::retry::RetryPolicy;
use tower::retry::Retry;

use super::sandbox::{Sandbox, Tested, acquire, connect, locks, until};

#[tokio::test]
async fn a_throttled_request_is_repeated_after_the_requested_delay() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let not_before = Arc::new(Mutex::new(BTreeMap::new()));
    // For each repeated request, whether it waited long enough.
    let repeats = Arc::new(Mutex::new(Vec::new()));
    let shared = (not_before, repeats.clone());
    let client = sandbox.intercept(move |client, request| {
        let ((not_before, repeats), uri) = (shared.clone(), request.uri().to_string());
        let earliest = not_before.lock().unwrap().remove(&uri);
        repeats.lock().unwrap().extend(earliest.map(|it| Instant::now() >= it));
        async move {
            let response = client.send(request).await?;
            if response.status() == StatusCode::TOO_MANY_REQUESTS && uri.contains("folder") {
                let delay =
                    Duration::from_secs(response.headers()["retry-after"].to_str()?.parse()?);
                not_before.lock().unwrap().insert(uri, Instant::now() + delay);
            }
            Ok(response)
        }
    });
    let backend = KubernetesBackend::with_client(client, sandbox.config()).await?;
    let (locks, store) = (locks(backend.clone()), Backend::from(backend).checkpoints.unwrap());
    let (claim, token) = acquire(&locks, "job", "a").await?;
    let flow_schema = throttle(&sandbox)?;
    let (group, mut numbers) = ("g".into(), 0..);
    until("a request is throttled and repeated", async || {
        let keys: Vec<_> = numbers.by_ref().take(8).map(|it| format!("burst{it}").into()).collect();
        for error in join_all(keys.iter().map(|it| store.list(&group, it)))
            .await
            .into_iter()
            .filter_map(Result::err)
        {
            assert_eq!(error.kind(), ErrorKind::Unavailable);
        }
        !repeats.lock().unwrap().is_empty()
    })
    .await;
    assert!(!repeats.lock().unwrap().contains(&false));
    sandbox.server.request("DELETE", &flow_schema, "")?;
    let renews = async || locks.renew(&claim, token).await.is_ok_and(|it| it != Renewal::Lost);
    until("the lease is renewed", renews).await;
    Ok(())
}

#[tokio::test]
async fn a_long_retry_after_does_not_block_the_reads_that_renewals_need() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let is_first = AtomicBool::new(true);
    let client = sandbox.intercept(move |client, request| {
        let is_throttled = request.uri().path().contains("job") && is_first.swap(false, SeqCst);
        async move {
            let mut response = client.send(request).await?;
            if is_throttled {
                *response.status_mut() = StatusCode::TOO_MANY_REQUESTS;
                response.headers_mut().insert("retry-after", 32.into());
            }
            Ok(response)
        }
    });
    let locks = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    assert_eq!(locks.holder(&"job".into()).await?, None);
    Ok(())
}

#[tokio::test]
async fn connecting_to_an_initialized_store_only_sends_dry_runs() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    KubernetesBackend::connect(sandbox.config()).await?;
    let writes = Arc::new(Mutex::new(Vec::new()));
    let shared = writes.clone();
    let client = sandbox.intercept(move |client, request| {
        if request.method() != Method::GET {
            shared.lock().unwrap().push(request.uri().to_string());
        }
        async move { Ok(client.send(request).await?) }
    });
    KubernetesBackend::with_client(client, sandbox.config()).await?;
    let writes = writes.lock().unwrap();
    assert_eq!(writes.len(), 3, "{writes:?}");
    assert!(writes.iter().all(|it| it.ends_with("?dryRun=All")));
    Ok(())
}

/// Y9.
#[tokio::test]
async fn a_new_process_does_not_download_recently_freed_locks() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let first = connect(sandbox.config()).await?;
    for key in ["freed", "held"] {
        let (claim, token) = acquire(&first, key, "a").await?;
        first.release(&claim, token, None).await?;
    }
    let (_, last_token) = acquire(&first, "held", "a").await?;
    let listings = Arc::new(Mutex::new(String::new()));
    let shared = listings.clone();
    let client = sandbox.intercept(move |client, request| {
        let (listings, uri) = (shared.clone(), request.uri().to_string());
        async move {
            let response = client.send(request).await?;
            if !uri.contains("labelSelector") || uri.contains("watch=true") {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let body = body.collect_bytes().await?;
            listings.lock().unwrap().push_str(str::from_utf8(&body)?);
            Ok(Response::from_parts(head, body.into()))
        }
    });
    let second = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    let listed = listings.lock().unwrap().clone();
    assert!(listed.contains("lease-held") && !listed.contains("lease-freed"), "{listed}");
    acquire(&second, "freed", "b").await?;
    let holder = second.holder(&"held".into()).await?;
    assert_eq!(holder.map(|it| it.token), Some(last_token));
    Ok(())
}

/// Makes the server reject concurrent requests in the namespace. Returns the FlowSchema's path.
fn throttle(sandbox: &Sandbox) -> Tested<String> {
    let (api, name) = ("/apis/flowcontrol.apiserver.k8s.io/v1", &sandbox.namespace);
    let level = format!(
        "metadata: {{name: {name}}}\nspec: {{type: Limited, limited: {{nominalConcurrencyShares: 0, \
         borrowingLimitPercent: 0, limitResponse: {{type: Reject}}}}}}"
    );
    let schema = format!(
        "metadata: {{name: {name}}}\nspec: {{priorityLevelConfiguration: {{name: {name}}}, rules: \
         [{{subjects: [{{kind: User, user: {{name: app}}}}], resourceRules: [{{verbs: ['*'], \
         apiGroups: ['*'], resources: ['*'], namespaces: [{name}]}}]}}]}}"
    );
    sandbox.server.request("POST", &format!("{api}/prioritylevelconfigurations"), &level)?;
    sandbox.server.request("POST", &format!("{api}/flowschemas"), &schema)?;
    Ok(format!("{api}/flowschemas/{name}"))
}

#[tokio::test]
async fn a_write_that_the_applications_client_retries_has_an_unknown_outcome() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let times_out = Arc::new(AtomicBool::new(false));
    let shared = times_out.clone();
    let gateway = sandbox.intercept(move |client, request| {
        let times_out = request.method() == Method::PUT && shared.swap(false, SeqCst);
        async move {
            let mut response = client.send(request).await?;
            if times_out {
                *response.status_mut() = StatusCode::GATEWAY_TIMEOUT;
            }
            Ok(response)
        }
    });
    let service = tower::service_fn(move |request| {
        let gateway = gateway.clone();
        async move { Tested::Ok(gateway.send(request).await?) }
    });
    let client = Client::new(Retry::new(RetryPolicy::server_retry(), service), "unused");
    let locks = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    let (claim, token) = acquire(&locks, "job", "a").await?;
    times_out.store(true, SeqCst);
    let error = locks.release(&claim, token, None).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Indeterminate);
    assert_eq!(locks.holder(&claim.key).await?, None);
    Ok(())
}

#[tokio::test]
async fn hung_checkpoints_are_bounded_and_do_not_block_renewals() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let hung = Arc::new(AtomicUsize::new(0));
    let shared = hung.clone();
    let client = sandbox.intercept(move |client, request| {
        let hung = shared.clone();
        async move {
            if request.uri().path().contains("-checkpoint-") {
                hung.fetch_add(1, SeqCst);
                pending::<()>().await;
            }
            Ok(client.send(request).await?)
        }
    });
    let backend = KubernetesBackend::with_client(client, sandbox.config()).await?;
    let (locks, store) = (locks(backend.clone()), Backend::from(backend).checkpoints.unwrap());
    let (claim, token) = acquire(&locks, "job", "a").await?;
    let checkpoints: Vec<_> = (0..100).map(checkpoint).collect();
    tokio::select! {
        biased;
        (saved, ..) = select_all(checkpoints.iter().map(|it| store.save(it))) => panic!("{saved:?}"),
        renewal = locks.renew(&claim, token) => assert_ne!(renewal?, Renewal::Lost),
    }
    assert_eq!(hung.load(SeqCst), 8);
    Ok(())
}

#[tokio::test]
async fn checkpoints_beyond_the_burst_wait_for_the_rate_limit() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let backend = KubernetesBackend::connect(sandbox.config().checkpoint_rate(1)).await?;
    let (store, began) = (Backend::from(backend).checkpoints.unwrap(), Instant::now());
    for shard in 0..35 {
        store.save(&checkpoint(shard)).await?;
    }
    assert!(began.elapsed() >= Duration::from_secs(5));
    Ok(())
}

fn checkpoint(shard: u16) -> Checkpoint {
    Checkpoint::new(
        "g".into(),
        "k".into(),
        ShardId::new(shard),
        FencingToken::new(1),
        Position::new("1"),
    )
}
