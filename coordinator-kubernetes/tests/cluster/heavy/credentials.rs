//! Token files and credential plugins (P22).

use std::fs;

use coordinator_conformance::proxy::Proxy;
use coordinator_core::Renewal;
use coordinator_kubernetes::{KubernetesBackend, KubernetesConfig};
use coordinator_servers::Folder;
use http::Request;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::json;

use super::recovery::issue_token;
use super::sandbox::{Sandbox, Tested, acquire, connect, until};

/// Hangs until its folder is deleted if there is a file named `hang`.
const SCRIPT: &str = r#"cd "${0%/*}" || exit
    echo >> runs
    while [ -e hang ]; do : > hung; sleep 0.1; done
    cat output"#;

struct Plugin(Folder);

impl Plugin {
    fn new(token: &str, seconds: i64) -> Tested<Self> {
        let plugin = Self(Folder::new(None)?);
        plugin.0.write("plugin", SCRIPT, None)?;
        plugin.print(token, seconds)?;
        Ok(plugin)
    }

    fn print(&self, token: &str, seconds: i64) -> Tested {
        let expiry = (Timestamp::now() + SignedDuration::from_secs(seconds)).to_string();
        let output = json!({ "status": { "token": token, "expirationTimestamp": expiry } });
        self.0.write("output", &format!("{output:#}"), None)?;
        Ok(())
    }

    fn as_exec(&self) -> String {
        let folder = self.0.path().display();
        format!("exec: {{command: sh, args: ['{folder}/plugin']}}")
    }

    fn as_auth_provider(&self) -> String {
        let config = json!({
            "cmd-path": "sh",
            "cmd-args": self.0.path().join("plugin"),
            "token-key": "{.status.token}",
            "expiry-key": "{.status.expirationTimestamp}",
        });
        format!("auth-provider: {{name: gcp, config: {config}}}")
    }

    fn runs(&self) -> usize {
        fs::read(self.0.path().join("runs")).unwrap().len()
    }
}

fn with_user(sandbox: &Sandbox, user: &str) -> Tested<KubernetesConfig> {
    let path = sandbox.server.write_kubeconfig(&sandbox.namespace, "default", user)?;
    Ok(sandbox.config().kubeconfig(path))
}

/// The server names the account when it denies a request.
async fn is_account(client: &Client, name: &str) -> bool {
    let request = Request::get("/api/v1/nodes").body(Vec::new()).unwrap();
    let denial = client.request_text(request).await.unwrap_err();
    denial.to_string().contains(&format!(":{name}"))
}

#[tokio::test]
async fn renewals_do_not_wait_for_a_plugin_whose_token_is_expiring() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let token = issue_token(&sandbox, "app")?;
    for user in [Plugin::as_exec, Plugin::as_auth_provider] {
        let plugin = Plugin::new(&token, 2)?;
        let locks = connect(with_user(&sandbox, &user(&plugin))?).await?;
        let (held, token) = acquire(&locks, "job", "a").await?;
        plugin.0.write("hang", "", None)?;
        until("a renewal overlaps the plugin", async || {
            let is_running = plugin.0.path().join("hung").exists();
            assert_eq!(locks.renew(&held, token).await.unwrap(), Renewal::Renewed);
            is_running
        })
        .await;
        locks.release(&held, token, None).await?;
    }
    Ok(())
}

/// T8
#[tokio::test]
async fn replacing_silent_connections_does_not_run_the_plugin() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let plugin = Plugin::new(&issue_token(&sandbox, "app")?, 3_600)?;
    let proxy = Proxy::to(sandbox.server.address())?;
    let config = with_user(&sandbox, &plugin.as_exec())?;
    let locks = connect(config.server(format!("https://{}", proxy.address()))).await?;
    proxy.silence().await;
    until("a read succeeds", async || locks.holder(&"job".into()).await.is_ok()).await;
    assert_eq!(plugin.runs(), 1);
    Ok(())
}

#[tokio::test]
async fn a_token_is_kept_while_the_plugin_fails_and_replaced_without_a_rejection() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let plugin = Plugin::new(&issue_token(&sandbox, "old")?, 2)?;
    let config = with_user(&sandbox, &plugin.as_exec())?;
    let client = KubernetesBackend::connect(config).await?.client();
    fs::remove_file(plugin.0.path().join("output"))?;
    let runs = plugin.runs();
    until("the plugin has failed", async || {
        let has_failed = plugin.runs() > runs + 1;
        assert!(is_account(&client, "old").await);
        has_failed
    })
    .await;
    plugin.print(&issue_token(&sandbox, "new")?, 3_600)?;
    until("the new token is used", async || is_account(&client, "new").await).await;
    Ok(())
}

#[tokio::test]
async fn whitespace_in_a_token_file_is_ignored_also_after_a_rotation() -> Tested {
    let Some(sandbox) = Sandbox::new() else {
        return Ok(());
    };
    let folder = Folder::new(None)?;
    let file = folder.write("token", "\n", None)?;
    let config = with_user(&sandbox, &format!("tokenFile: '{}'", file.display()))?;
    let error = KubernetesBackend::connect(config.clone()).await.unwrap_err();
    assert!(error.to_string().contains("the file is empty"), "{error}");

    fs::write(&file, format!("{}\n", issue_token(&sandbox, "old")?))?;
    let client = KubernetesBackend::connect(config).await?.client();
    assert!(is_account(&client, "old").await);
    fs::write(&file, format!(" {}\r\n\n", issue_token(&sandbox, "new")?))?;
    until("the new token is used", async || is_account(&client, "new").await).await;
    Ok(())
}
