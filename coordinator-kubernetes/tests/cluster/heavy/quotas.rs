//! Namespaces with a ResourceQuota on Leases.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use coordinator_core::{ErrorKind, with_causes};
use coordinator_kubernetes::KubernetesBackend;
use http::{Method, Response, StatusCode};
use serde_json::json;

use super::sandbox::{Sandbox, Tested, acquire, claim, connect, locks, until};

#[tokio::test]
async fn a_full_quota_is_explained_and_does_not_block_cleanup() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let first = connect(sandbox.config().cleanup(false)).await?;
    let (unused, token) = acquire(&first, "unused", "a").await?;
    first.release(&unused, token, None).await?;

    // The control plane has no controller to fill in the status.
    let quotas = format!("/api/v1/namespaces/{}/resourcequotas", sandbox.namespace);
    let count = "{count/leases.coordination.k8s.io: '2'}";
    let quota = format!(
        "metadata: {{name: q}}\nspec: {{hard: {count}}}\nstatus: {{hard: {count}, used: {count}}}"
    );
    sandbox.server.request("POST", &quotas, &quota)?;
    let status = format!("{quotas}/q/status");
    sandbox.server.request("PUT", &status, &quota)?;
    let mut names = (0..).map(|it| format!("new{it}"));
    until("the quota takes effect", async || {
        let claim = claim(&names.next().unwrap(), "a");
        first.acquire(&claim).await.is_err_and(|error| {
            assert_eq!(error.kind(), ErrorKind::Unavailable);
            with_causes(&error).contains("raise the quota")
        })
    })
    .await;
    drop(first);

    sandbox.backdate("unused").await?;
    let _cleaner = connect(sandbox.config()).await?;
    until("the free Lease is deleted", async || sandbox.find("unused").await.is_none()).await;
    Ok(())
}

#[tokio::test]
async fn a_conflict_on_the_quota_is_not_a_lost_swap() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let (creations, is_persistent) = (AtomicUsize::new(0), Arc::new(AtomicBool::new(false)));
    let shared = is_persistent.clone();
    let client = sandbox.intercept(move |client, request| {
        let conflicts = request.method() == Method::POST
            && (creations.fetch_add(1, SeqCst).is_multiple_of(2) || shared.load(SeqCst));
        async move {
            if !conflicts {
                return Ok(client.send(request).await?);
            }
            let status = json!({
                "status": "Failure",
                "message": "Operation cannot be fulfilled on resourcequotas \"q\"",
                "reason": "Conflict",
                "details": { "name": "q", "kind": "resourcequotas" },
                "code": 409,
            });
            let response = Response::builder().status(StatusCode::CONFLICT);
            Ok(response.body(serde_json::to_vec(&status)?.into())?)
        }
    });
    // The store is new, so this checks its compare-and-swap.
    let locks = locks(KubernetesBackend::with_client(client, sandbox.config()).await?);
    acquire(&locks, "job", "a").await?;
    is_persistent.store(true, SeqCst);
    let error = locks.acquire(&claim("other", "a")).await.unwrap_err();
    assert!(with_causes(&error).contains("without a quota"), "{error:?}");
    Ok(())
}
