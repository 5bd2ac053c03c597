//! Stopping, crashing, suspending and promoting private Postgres servers.

use std::time::Duration;

use coordinator_harness::{Postgres, Stop};
use tokio::time::timeout;

use crate::support::{TIMEOUT, TestResult, connect, value};

const COUNT: &str = "SELECT count(*) FROM t";

#[tokio::test]
async fn commits_survive_restarts_and_crashes() -> TestResult {
    let Some(server) = Postgres::start(&[("work_mem", "5MB")]).await? else {
        return Ok(());
    };
    let client = connect(&server.url()).await?;
    assert_eq!(value(&client, "SHOW work_mem").await?, "5MB");
    client.batch_execute("CREATE TABLE t (a int); INSERT INTO t VALUES (1)").await?;

    server.restart(Stop::Fast).await?;
    assert!(client.batch_execute(COUNT).await.is_err());
    let client = connect(&server.url()).await?;
    client.batch_execute("INSERT INTO t VALUES (2)").await?;

    server.restart(Stop::Immediate).await?;
    let client = connect(&server.socket_url()).await?;
    client.batch_execute("INSERT INTO t VALUES (3)").await?;

    server.crash().await?;
    assert!(connect(&server.url()).await.is_err());
    server.start_again().await?;
    let client = connect(&server.url()).await?;
    assert_eq!(value(&client, COUNT).await?, "3");
    assert!(server.log().contains("database system was not properly shut down"));
    Ok(())
}

#[tokio::test]
async fn killing_one_session_disconnects_all_others() -> TestResult {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let (victim, other) = (connect(&server.url()).await?, connect(&server.url()).await?);
    let process = value(&victim, "SELECT pg_backend_pid()").await?.parse()?;
    server.kill_session(process).await?;
    while other.batch_execute("SELECT 1").await.is_ok() {}
    // A process that does not belong to the server is not killed.
    assert!(server.kill_session(std::process::id()).await.is_err());
    Ok(())
}

#[tokio::test]
async fn a_suspended_server_responds_only_after_resuming() -> TestResult {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let client = connect(&server.url()).await?;
    server.freeze().await?;
    let response = client.simple_query("SELECT 1");
    tokio::pin!(response);
    assert!(timeout(Duration::from_millis(200), &mut response).await.is_err());
    server.thaw().await?;
    timeout(TIMEOUT, response).await??;
    // A suspended server can be stopped too.
    server.freeze().await?;
    Ok(server.stop(Stop::Fast).await?)
}

#[tokio::test]
async fn a_standby_replicates_and_can_be_promoted() -> TestResult {
    let Some(primary) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let client = connect(&primary.url()).await?;
    client.batch_execute("CREATE TABLE t (a int)").await?;
    let standby = Postgres::standby_of(&primary, primary.port(), &[]).await?;
    primary.make_standby_synchronous().await.map_err(anyhow::Error::from_boxed)?;
    client.batch_execute("SET synchronous_commit = remote_apply; INSERT INTO t VALUES (1)").await?;

    let copy = connect(&standby.url()).await?;
    assert_eq!(value(&copy, "SELECT pg_is_in_recovery()").await?, "t");
    primary.crash().await?;
    standby.promote().await?;
    assert_eq!(value(&copy, "SELECT pg_is_in_recovery()").await?, "f");
    copy.batch_execute("INSERT INTO t VALUES (2)").await?;
    assert_eq!(value(&copy, COUNT).await?, "2");
    Ok(())
}

#[tokio::test]
async fn servers_share_a_system_identifier_unless_unrelated() -> TestResult {
    const IDENTIFIER: &str = "SELECT system_identifier FROM pg_control_system()";
    let mut found = Vec::new();
    let (one, other) = tokio::join!(Postgres::start(&[]), Postgres::start(&[]));
    for server in [one?, other?, Postgres::unrelated(&[]).await?] {
        let Some(server) = server else { return Ok(()) };
        found.push(value(&connect(&server.url()).await?, IDENTIFIER).await?);
    }
    assert_eq!(found[0], found[1]);
    assert_ne!(found[0], found[2]);
    Ok(())
}

#[tokio::test]
async fn login_requires_the_password() -> TestResult {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(());
    };
    let url = format!("postgres://postgres:wrong@127.0.0.1:{}/postgres", server.port());
    let error = connect(&url).await.unwrap_err();
    assert!(format!("{error:#}").contains("password"), "{error:#}");
    Ok(())
}
