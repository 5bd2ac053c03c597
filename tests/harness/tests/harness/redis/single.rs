//! Standalone servers.

use std::time::Duration;

use coordinator_harness::Redis;
use tokio::time::timeout;

use crate::support::{TIMEOUT, TestResult};

async fn run_id(server: &Redis) -> anyhow::Result<String> {
    Ok(server.info("server", "run_id").await?)
}

#[tokio::test]
async fn data_is_gone_after_a_restart_unless_it_is_persisted() -> TestResult {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let first = run_id(&server).await?;
    server.ask(&["SET", "a", "1"]).await?;
    server.restart().await?;
    assert_eq!(server.ask(&["GET", "a"]).await?.text(), "");
    let second = run_id(&server).await?;
    assert_ne!(first, second);

    server.ask(&["CONFIG", "SET", "appendonly", "yes"]).await?;
    server.until_info("persistence", "aof_rewrite_in_progress", "0").await?;
    server.set(&[("appendonly", "yes")]).await?;
    server.ask(&["SET", "a", "2"]).await?;
    server.restart().await?;
    assert_eq!(server.ask(&["GET", "a"]).await?.text(), "2");
    server.stop().await?;
    assert!(server.ask(&["PING"]).await.is_err());
    server.start_again().await?;
    assert_eq!(server.ask(&["GET", "a"]).await?.text(), "2");
    assert_ne!(run_id(&server).await?, second);
    assert!(server.log().contains("Ready to accept connections"));
    Ok(())
}

#[tokio::test]
async fn a_suspended_server_responds_only_after_resuming() -> TestResult {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let before = run_id(&server).await?;
    server.freeze().await?;
    let other = server.clone();
    let response = tokio::spawn(async move { run_id(&other).await });
    tokio::pin!(response);
    let silent = timeout(Duration::from_millis(200), &mut response).await;
    assert!(silent.is_err());
    server.thaw().await?;
    assert_eq!(timeout(TIMEOUT, response).await???, before);
    // A suspended server can be stopped too.
    server.freeze().await?;
    Ok(server.stop().await?)
}

#[tokio::test]
async fn login_requires_the_password() -> TestResult {
    let Some(server) = Redis::start(&[]).await? else {
        return Ok(());
    };
    let right = server.url();
    let wrong = right.replace(&server.password(), "wrong");
    let ask = |url: String| {
        tokio::task::spawn_blocking(move || {
            coordinator_servers::RedisConnection::to(&url)
                .and_then(|mut connection| connection.ask(&["PING"]))
        })
    };
    assert_eq!(ask(right).await??.text(), "PONG");
    let error = ask(wrong).await?.unwrap_err().to_string();
    assert!(error.contains("WRONGPASS"), "{error}");
    let without = format!("redis://127.0.0.1:{}", server.port());
    let error = ask(without).await?.unwrap_err().to_string();
    assert!(error.contains("NOAUTH"), "{error}");
    Ok(())
}
