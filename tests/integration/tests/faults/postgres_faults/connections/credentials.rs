//! Passwords and certificates that are rotated while a node runs.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use coordinator_core::ErrorKind;
use coordinator_harness::{Postgres, Stop};
use coordinator_node::Node;
use coordinator_servers::Folder;
use tokio::time::{Instant, timeout};

use super::{acquire, backend, claim, publish, round_trip};
use crate::postgres_faults::kit::{
    Authority, LONG, LONG_TTL, SECRET, Tested, chain, connect, until_answer,
};

const HBA: &str = "local all all md5\n\
    hostssl all app 127.0.0.1/32 md5 clientcert=verify-ca\n\
    host all postgres 127.0.0.1/32 md5\n";

/// A server that requires a password and client certificate, plus the client's credential files.
struct Deployment {
    server: Postgres,
    files: Folder,
}

impl Deployment {
    async fn start() -> Tested<Option<Self>> {
        let Some(server) = Postgres::start(&[]).await? else {
            return Ok(None);
        };
        let admin = connect(&server.url()).await?;
        let role = "create role app login; grant create on database postgres to app";
        admin.batch_execute(role).await?;
        server.write("pg_hba.conf", HBA)?;
        let files = Folder::new(None)?;
        let deployment = Self { server, files };
        deployment.rotate("first").await?;
        deployment.server.restart(Stop::Fast).await?;
        Ok(Some(deployment))
    }

    fn url(&self) -> String {
        let (port, files) = (self.server.port(), self.files.path().display());
        format!(
            "postgres://app@127.0.0.1:{port}/postgres?sslmode=verify-ca&sslrootcert={files}/ca&sslcert={files}/certificate\
             &sslkey={files}/key&passfile={files}/passwords&spill=always&cleanup=false&connect_timeout=30"
        )
    }

    /// Replaces the password, the CA and all certificates on both the client and the server.
    async fn rotate(&self, generation: &str) -> Tested {
        self.set_password(generation).await?;
        self.write_password(generation)?;
        let authority = Authority::new(generation)?;
        let ca = fs::read_to_string(authority.ca())?;
        let (certificate, key) = read(authority.certify("server", &["localhost"])?)?;
        self.server.write("server.crt", &certificate)?;
        self.server.write("server.key", &key)?;
        self.server.write("ca.crt", &ca)?;
        self.files.write("ca", &ca, None)?;
        self.write_certificate(&authority)?;
        let tls = [("ssl", "on"), ("ssl_ca_file", "ca.crt")];
        Ok(self.server.set(&tls).await?)
    }

    async fn set_password(&self, password: &str) -> Tested {
        let statement = format!("alter role app password '{password}'");
        let admin = connect(&self.server.url()).await?;
        Ok(admin.batch_execute(&statement).await?)
    }

    fn write_password(&self, password: &str) -> Tested {
        let line = format!("*:*:*:app:{password}");
        self.files.write("passwords", &line, None)?;
        Ok(())
    }

    fn write_certificate(&self, authority: &Authority) -> Tested {
        let (certificate, key) = read(authority.certify("client", &["app"])?)?;
        self.files.write("certificate", &certificate, None)?;
        self.files.write("key", &key, None)?;
        Ok(())
    }
}

fn read((certificate, key): (PathBuf, PathBuf)) -> Tested<(String, String)> {
    Ok((fs::read_to_string(certificate)?, fs::read_to_string(key)?))
}

/// P22: a leader reconnects with the rotated credentials and keeps its term.
#[tokio::test]
async fn a_leader_survives_rotated_credentials_and_a_server_restart() -> Tested {
    let Some(deployment) = Deployment::start().await? else {
        return Ok(());
    };
    let store = backend(deployment.url()).await?;
    let node = Node::builder("g").backend(store.clone()).ttl(LONG_TTL);
    let node = node.start().await?;
    let term = timeout(LONG, node.election("x").campaign()).await??;
    let token = term.token()?;

    deployment.rotate("second").await?;
    // The server loads its new certificates asynchronously.
    let publishes = async |topic| Ok(round_trip(&store, topic).await.is_ok());
    until_answer(true, "new sessions log in", async || publishes("a").await).await?;

    deployment.server.restart(Stop::Fast).await?;
    let lock = timeout(LONG, node.lock("l").acquire()).await??;
    lock.release().await?;
    until_answer(true, "all sessions are back", async || publishes("b").await).await?;
    let leads = async || Ok(term.token().ok());
    until_answer(Some(token), "the term continues", leads).await?;
    drop(term);
    Ok(node.shutdown().await?)
}

/// P22: failed logins are retried with backoff until the password file is updated.
#[tokio::test]
async fn refused_logins_are_retryable_and_back_off_until_the_file_is_updated() -> Tested {
    let Some(deployment) = Deployment::start().await? else {
        return Ok(());
    };
    let store = backend(deployment.url()).await?;
    let (locks, key) = (store.locks.clone().context("locks")?, claim("k").key);
    deployment.set_password("second").await?;
    deployment.write_password(SECRET)?;
    let start = Instant::now();
    deployment.server.restart(Stop::Fast).await?;
    let is_refused = async || {
        let error = locks.holder(&key).await.expect_err("a wrong password");
        Ok(chain(&error).contains("login refused: password authentication failed"))
    };
    until_answer(true, "the login failure is reported", is_refused).await?;
    for _ in 0..100 {
        let error = publish(&store, "news").await.expect_err("a wrong password");
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(!chain(&error).contains(SECRET));
    }
    let log = deployment.server.log();
    let refusals = log.matches("password authentication failed").count() as u64;
    // Allow for both sessions' first attempts and the initial backoff, then less than one attempt
    // per second.
    assert!(refusals <= 8 + start.elapsed().as_secs(), "{refusals}");

    deployment.write_password("second")?;
    let is_back = async || Ok(acquire(&store, "k").await.is_ok());
    until_answer(true, "the new password is used", is_back).await
}

/// P22: a rejected client certificate is reported as a login failure.
#[tokio::test]
async fn a_rejected_client_certificate_is_a_refused_login() -> Tested {
    let Some(deployment) = Deployment::start().await? else {
        return Ok(());
    };
    let store = backend(deployment.url()).await?;
    deployment.write_certificate(&Authority::new("unknown")?)?;
    // Retry because a connection reset may arrive before the server's TLS alert.
    let is_refused = async || {
        let error = publish(&store, "news").await.expect_err("an unknown CA");
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        Ok(chain(&error).contains("login refused: the server rejected the client certificate"))
    };
    until_answer(true, "the login failure is reported", is_refused).await
}
