//! Recovery from rotated credentials, revoked Roles and restarts.

use std::fs;

use coordinator_core::{ErrorKind, Renewal};
use coordinator_kubernetes::LoginRefused;
use coordinator_servers::{Folder, Kubernetes};
use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tokio::task::block_in_place;

use super::sandbox::{Sandbox, Tested, acquire, claim, config, connect, until, within};

#[tokio::test]
async fn a_revoked_token_is_reported_and_its_replacement_is_loaded() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let (server, namespace, folder) = (sandbox.server, &sandbox.namespace, Folder::new(None)?);
    let (old, new) = (issue_token(&sandbox, "old")?, issue_token(&sandbox, "new")?);
    let file = folder.write("token", &old, None)?;
    let inline = |token| server.write_kubeconfig("inline", namespace, &format!("token: {token}"));
    let by_file = server.write_kubeconfig(
        "by-file",
        namespace,
        &format!("tokenFile: '{}'", file.display()),
    )?;
    let script = r#"echo "{\"status\": {\"token\": \"$(cat "$0")\"}}""#;
    let plugin = json!({ "command": "sh", "args": ["-c", script, file] });
    let by_plugin = server.write_kubeconfig("by-plugin", namespace, &format!("exec: {plugin}"))?;
    let mut holders = Vec::new();
    for (key, path) in [("inline", inline(&old)?), ("by-file", by_file), ("by-plugin", by_plugin)] {
        let locks = connect(config("kubernetes:").kubeconfig(path)).await?;
        holders.push((acquire(&locks, key, "a").await?, locks));
    }

    server.request("DELETE", &format!("{}/old", accounts(&sandbox)), "")?;
    for ((claim, token), locks) in &holders {
        until("the token is rejected", async || locks.holder(&claim.key).await.is_err()).await;
        let error = locks.renew(claim, *token).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(LoginRefused::find(&error).is_some(), "{error:?}");
    }

    fs::write(file, &new)?;
    inline(&new)?;
    for ((claim, token), locks) in &holders {
        until("the new token is used", async || locks.holder(&claim.key).await.is_ok()).await;
        assert_ne!(locks.renew(claim, *token).await?, Renewal::Lost);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lease_and_its_waiter_survive_an_api_server_restart() -> Tested {
    let Some(server) = Kubernetes::start_or_skip() else {
        return Ok(());
    };
    let holder = connect(config(&server.url())).await?;
    let (held, token) = acquire(&holder, "job", "a").await?;
    let (standby, wanted) = (connect(config(&server.url())).await?, claim("job", "b"));
    let mut turn = standby.wait_turn(&wanted);
    server.crash();
    assert_ne!(holder.renew(&held, token).await.unwrap_err().kind(), ErrorKind::Rejected);
    block_in_place(|| server.start_again())?;
    assert_ne!(holder.renew(&held, token).await?, Renewal::Lost);
    assert!((&mut turn).now_or_never().is_none());
    holder.release(&held, token, None).await?;
    within("the watch wakes the standby", turn).await?;
    assert!(acquire(&standby, "job", "b").await?.1 > token);
    Ok(())
}

#[tokio::test]
async fn requests_and_watches_work_again_once_a_revoked_role_is_restored() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let holder = connect(sandbox.config()).await?;
    let (held, token) = acquire(&holder, "job", "a").await?;
    let (standby, wanted) = (connect(sandbox.config()).await?, claim("job", "b"));
    let namespace = &sandbox.namespace;
    let path = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace}/roles/leases");
    let role = "metadata: {name: leases}\nrules: ";
    sandbox.server.request("PUT", &path, &format!("{role}[]"))?;
    let renew = async || holder.renew(&held, token).await.map_err(|it| it.kind());
    until("a renewal is denied", async || renew().await == Err(ErrorKind::Unavailable)).await;
    let rules = "[{apiGroups: ['*'], resources: [leases], verbs: ['*']}]";
    sandbox.server.request("PUT", &path, &format!("{role}{rules}"))?;
    until("the lease is renewed", async || renew().await == Ok(Renewal::Renewed)).await;
    holder.release(&held, token, None).await?;
    Ok(within("the watch wakes the standby", standby.wait_turn(&wanted)).await?)
}

/// Creates a service account and returns a token for it.
pub(super) fn issue_token(sandbox: &Sandbox, name: &str) -> Tested<String> {
    let (server, accounts) = (sandbox.server, accounts(sandbox));
    server.request("POST", &accounts, &format!("metadata: {{name: {name}}}"))?;
    let issued: Value =
        server.request("POST", &format!("{accounts}/{name}/token"), "spec: {}")?.parse()?;
    Ok(issued["status"]["token"].as_str().unwrap().to_owned())
}

fn accounts(sandbox: &Sandbox) -> String {
    format!("/api/v1/namespaces/{}/serviceaccounts", sandbox.namespace)
}
