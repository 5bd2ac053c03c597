//! How sessions are opened and closed: credentials, hosts, proxies, runtimes and the synchronous standby.

mod credentials;
mod hosts;
mod provider;
mod proxies;
mod runtimes;
mod standby;

use std::time::Duration;

use anyhow::{Context, ensure};
use coordinator_core::{
    Acquisition, Backend, BusError, Claim, ClaimId, FeedEvent, Frame, Instance, Start, Topic,
};
use coordinator_postgres::{PostgresBackend, PostgresConfig};
use tokio::time::timeout;

use crate::postgres_faults::kit::{LONG, LONG_TTL, Tested};

const INSTANCE: Instance = Instance::from_bytes([1; 16]);

/// Connects a backend with periodic cleanup postponed, so that cleanup doesn't log in or write
/// during a test.
async fn backend(config: impl Into<PostgresConfig>) -> Tested<Backend> {
    let config = config.into().trust_empty_store(true);
    let connect = PostgresBackend::connect(config.clean_every(Duration::MAX));
    Ok(timeout(LONG, connect).await.context("connect timed out")??.into())
}

fn claim(key: &str) -> Claim {
    Claim::new(key.into(), "a".into(), INSTANCE, ClaimId::new(1), LONG_TTL)
}

async fn acquire(backend: &Backend, key: &str) -> Tested {
    let locks = backend.locks.as_ref().context("no locks")?;
    let acquired = locks.acquire(&claim(key)).await?;
    ensure!(matches!(acquired, Acquisition::Granted(_)), "{acquired:?}");
    Ok(())
}

/// Publishes one message, without retries.
async fn publish(backend: &Backend, topic: &str) -> Result<(), BusError> {
    let frame = Frame::new(Topic::named(topic), "a".into(), INSTANCE, "text".into());
    backend.bus.as_ref().expect("the backend has a bus").publish(&[frame]).await
}

/// Publishes a message and receives it. With `spill=always`, that uses every kind of session.
async fn round_trip(backend: &Backend, topic: &str) -> Tested {
    let bus = backend.bus.as_ref().context("no bus")?;
    let mut feed = bus.subscribe(&[Topic::named(topic)], Start::Now).await?;
    publish(backend, topic).await?;
    loop {
        match timeout(LONG, feed.next()).await? {
            Some(FeedEvent::Frame { .. }) => return Ok(()),
            Some(FeedEvent::Connected | FeedEvent::Disconnected) => {}
            other => anyhow::bail!("{other:?}"),
        }
    }
}
