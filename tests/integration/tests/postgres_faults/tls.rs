//! TLS connections: both the sessions and the pool verify the server as strictly as the URL demands.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use coordinator_core::{Backend, FeedEvent, Frame, Instance, Start, Topic};
use coordinator_harness::{Postgres, Stop};
use coordinator_node::Node;
use coordinator_postgres::{ConnectError, PostgresBackend, PostgresConfig, Spill};
use tokio::time::timeout;
use tokio_postgres::NoTls;

use crate::errors::refusal;
use crate::kit::{Authority, LONG, Tested};

/// A server that shows this certificate.
pub(crate) async fn server((certificate, key): (PathBuf, PathBuf)) -> Tested<Option<Postgres>> {
    let Some(server) = Postgres::start(&[]).await? else {
        return Ok(None);
    };
    server.write("server.crt", &fs::read_to_string(certificate)?)?;
    server.write("server.key", &fs::read_to_string(key)?)?;
    server.set(&[("ssl", "on")]).await?;
    server.stop(Stop::Fast).await?;
    server.start_again().await?;
    Ok(Some(server))
}

/// The server's URL by this name, with these parameters.
pub(crate) fn url(server: &Postgres, host: &str, parameters: &str) -> String {
    let url = server.url().replace("127.0.0.1", host);
    format!("{url}?{parameters}")
}

/// Exercises the sessions with a lease, and the pool with a message that it reads back.
async fn works(url: &str) -> Tested {
    let backend = PostgresBackend::connect(PostgresConfig::from_url(url)?.spill(Spill::Always));
    let backend = Backend::from(timeout(LONG, backend).await??);
    let (bus, news) = (backend.bus.clone().expect("a bus"), Topic::named(url));
    let node = Node::builder("g").backend(backend).start().await?;
    node.lock("l").acquire().await?.release().await?;
    let frame = Frame::new(
        news.clone(),
        "a".into(),
        Instance::from_bytes([1; 16]),
        "said".into(),
    );
    bus.publish(&[frame]).await?;
    let mut feed = bus.subscribe(&[news], Start::Oldest).await?;
    let received = timeout(LONG, feed.next()).await?;
    assert!(
        matches!(&received, Some(FeedEvent::Frame { frame, .. }) if frame.payload == "said"),
        "{received:?}"
    );
    node.shutdown().await?;
    Ok(())
}

/// The SCRAM verifier of the password `secret`, with 2 iterations. The default of 4,096 takes so long in an unoptimized
/// build that logins time out on a busy machine.
const VERIFIER: &str = "SCRAM-SHA-256$2:Y29vcmRpbmF0b3ItdGVzdA==$\
    JHa75LqbNLNBp1e15b1KGhYRu5egTQx1e5mXhxD9UhM=:a1FSKkXhy3wolo62e39Ei4s1sqzx6O0yBxGX0GoWyC8=";

/// The other tests log in with MD5, which is faster. Most servers demand SCRAM.
#[tokio::test]
async fn scram_works_without_tls_and_with_channel_binding() -> Tested {
    let authority = Authority::new("ours")?;
    let Some(server) = server(authority.certify("server", &["localhost"])?).await? else {
        return Ok(());
    };
    let (client, connection) = tokio_postgres::connect(&server.url(), NoTls).await?;
    tokio::spawn(connection);
    let role = format!("create role app login superuser password '{VERIFIER}'");
    client.batch_execute(&role).await?;
    for parameters in ["sslmode=disable", "sslmode=require&channel_binding=require"] {
        let port = server.port();
        works(&format!(
            "postgres://app:secret@localhost:{port}/postgres?{parameters}"
        ))
        .await?;
    }
    Ok(())
}

#[tokio::test]
async fn only_trusted_servers_are_reached() -> Tested {
    let (authority, other) = (Authority::new("ours")?, Authority::new("other")?);
    let Some(server) = server(authority.certify("server", &["localhost"])?).await? else {
        return Ok(());
    };
    let (ours, others) = (authority.ca().display(), other.ca().display());
    for (host, parameters) in [
        ("127.0.0.1", "sslmode=require".to_owned()),
        (
            "localhost",
            format!("sslmode=verify-full&sslrootcert={ours}"),
        ),
        (
            "localhost",
            format!("hostaddr=127.0.0.1&sslmode=verify-full&sslrootcert={ours}"),
        ),
        ("127.0.0.1", format!("sslmode=verify-ca&sslrootcert={ours}")),
    ] {
        let works = works(&url(&server, host, &parameters)).await;
        works.with_context(|| format!("{host}, {parameters}"))?;
    }
    for (host, parameters) in [
        (
            "127.0.0.1",
            format!("sslmode=verify-full&sslrootcert={ours}"),
        ),
        (
            "localhost",
            format!("sslmode=verify-full&sslrootcert={others}"),
        ),
        ("localhost", format!("sslmode=require&sslrootcert={others}")),
        // No CA that the system trusts has signed a certificate for `localhost`.
        ("localhost", "sslrootcert=system".to_owned()),
    ] {
        let (error, text) =
            refusal(PostgresConfig::from_url(&url(&server, host, &parameters))?).await;
        assert!(matches!(error, ConnectError::Tls { .. }), "{error:?}");
        assert!(!error.is_transient(), "{text}");
    }
    // A CA that the system trusts has signed a certificate for another name. Anybody can get such a certificate.
    let child = std::process::Command::new(std::env::current_exe()?)
        .env("SSL_CERT_FILE", authority.ca())
        .env("TLS_URL", url(&server, "127.0.0.1", "sslrootcert=system"))
        .args(["tls::child", "--exact", "--ignored", "--nocapture"])
        .output()?;
    let said = String::from_utf8_lossy(&child.stdout).into_owned();
    println!("{said}");
    assert!(said.contains("refused: "), "{said}");
    Ok(())
}

#[tokio::test]
#[ignore = "run by the test above, in an environment of its own"]
async fn child() -> Tested {
    let config = PostgresConfig::from_url(&std::env::var("TLS_URL")?)?;
    match PostgresBackend::connect(config).await {
        Ok(_) => println!("taken"),
        Err(error) => println!("refused: {error}"),
    }
    Ok(())
}

/// Without a root certificate, `sslmode=require` accepts the CA certificate that `openssl req -x509` creates.
#[tokio::test]
async fn a_ca_certificate_as_the_servers_own_works_unverified() -> Tested {
    let authority = Authority::new("ours")?;
    let Some(server) = server((authority.ca().to_owned(), authority.key()?)).await? else {
        return Ok(());
    };
    works(&url(&server, "localhost", "sslmode=require")).await
}
