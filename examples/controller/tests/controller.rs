//! Applies the manifest to a real API server, and runs two replicas as its service account.
#![cfg(unix)]

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result};
use coordinator_harness::Program;
use coordinator_servers::Kubernetes;
use serde_json::Value;

const LONG: Duration = Duration::from_mins(1);
const CORE: &str = "/api/v1/namespaces/example";

mod heavy {
    use super::*;

    #[tokio::test]
    async fn only_the_leader_reconciles() -> Result<()> {
        let Some(server) = Kubernetes::start_or_skip() else {
            return Ok(());
        };
        let kubeconfig = deploy(&server)?;
        let mut leader = replica(&kubeconfig)?;
        leader.until("leading", LONG).await?;
        let mut standby = replica(&kubeconfig)?;
        standby.until("campaigning", LONG).await?;
        let first = reconciled(&server, &mut leader, "first", 0).await?;
        assert_eq!(first["example.com/keys"], "2");

        let stopped_at = leader.terminate()?;
        assert!(leader.end().await?.success());
        assert!(standby.until("leading", LONG).await?.at > stopped_at);
        assert!(standby.until("reconciled", LONG).await?.at > stopped_at);
        let second = reconciled(&server, &mut standby, "second", 0).await?;
        assert!(second["example.com/fence"].as_str() > first["example.com/fence"].as_str());

        let fenced = reconciled(&server, &mut standby, "fenced", u64::MAX).await?;
        assert_eq!(fenced["example.com/keys"], Value::Null);
        Ok(())
    }
}

/// Applies the manifest, and returns a kubeconfig for its service account.
fn deploy(server: &Kubernetes) -> Result<PathBuf> {
    server.request("POST", "/api/v1/namespaces", "metadata: {name: example}")?;
    for object in include_str!("../kubernetes.yaml").split("---\n") {
        let field =
            |name: &'static str| object.lines().find_map(|it| it.strip_prefix(name)).context(name);
        let (version, kind) = (field("apiVersion: ")?, field("kind: ")?.to_lowercase());
        let root = if version == "v1" { "api" } else { "apis" };
        server.request(
            "POST",
            &format!("/{root}/{version}/namespaces/example/{kind}s?fieldValidation=Strict"),
            object,
        )?;
    }
    let issued =
        server.request("POST", &format!("{CORE}/serviceaccounts/key-counter/token"), "spec: {}")?;
    let token = &serde_json::from_str::<Value>(&issued)?["status"]["token"];
    Ok(server.write_kubeconfig("example", "example", &format!("token: {token}"))?)
}

fn replica(kubeconfig: &Path) -> Result<Program> {
    let url = format!("kubernetes:?trust_empty_store=true&kubeconfig={}", kubeconfig.display());
    Ok(Program::start(Command::new(env!("CARGO_BIN_EXE_key-counter")).env("COORDINATOR_URL", url))?)
}

/// Creates a ConfigMap, and returns its annotations once `replica` has reconciled it.
async fn reconciled(
    server: &Kubernetes,
    replica: &mut Program,
    name: &str,
    fence: u64,
) -> Result<Value> {
    let map = format!(
        "metadata: {{name: {name}, labels: {{example.com/count: ''}}, annotations: \
         {{example.com/fence: '{fence}'}}}}\ndata: {{a: one, b: two}}"
    );
    server.request("POST", &format!("{CORE}/configmaps"), &map)?;
    replica.until(&format!("reconciled {name}"), LONG).await?;
    let map = server.request("GET", &format!("{CORE}/configmaps/{name}"), "")?;
    Ok(serde_json::from_str::<Value>(&map)?["metadata"]["annotations"].take())
}
