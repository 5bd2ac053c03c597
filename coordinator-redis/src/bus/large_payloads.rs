//! Spilled payloads. A large payload is stored under its own key, and the message carries that key.
//! Each receiving process fetches the payload once (U7).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::__private::FetchQueue;
use coordinator_backend_kit::{SharedSubscribers, StoreError, payload_timeout};
use coordinator_core::relay::Reference;

use super::MAX_PAYLOAD_BYTES;
use super::router::{Fetch, PendingFetch};
use crate::connections::Connections;
use crate::reply::Value;

/// How long Redis keeps a spilled payload.
const TTL: Duration = Duration::from_secs(60);
/// Limits concurrent fetches. They share a connection, so each one delays the replies to the
/// others.
const MAX_CONCURRENT_FETCHES: usize = 8;

/// Stores a payload and returns a reference to it.
pub(super) async fn store(
    connections: &Connections,
    payload: &Bytes,
) -> Result<Reference, StoreError> {
    let name = format!("{:032x}", rand::random::<u128>());
    let key = connections.names.tag(&name).key("aside", "");
    let ttl = TTL.as_millis().to_string().into();
    let command = vec!["SET".into(), key.clone(), payload.clone(), "PX".into(), ttl];
    let client = connections.client_for(payload.len()).await?;
    client.command(command).await?;
    Ok(Reference { key, bytes: payload.len() as u64 })
}

/// Returns a callback that spawns a task for each fetch.
pub(super) fn fetcher(connections: Arc<Connections>) -> Fetch {
    let queue = Arc::new(FetchQueue::new(MAX_CONCURRENT_FETCHES));
    Box::new(move |subscribers, pending| {
        tokio::spawn(fetch_and_deliver(subscribers, pending, connections.clone(), queue.clone()));
    })
}

async fn fetch_and_deliver(
    subscribers: SharedSubscribers<Bytes>,
    pending: PendingFetch,
    connections: Arc<Connections>,
    queue: Arc<FetchQueue>,
) {
    // Allow time to connect, because the bulk connection is opened lazily.
    let transfer = payload_timeout(pending.reference.bytes, MAX_PAYLOAD_BYTES);
    let limit = connections.config.connect_timeout.saturating_add(transfer);
    let payload = match queue.run(limit, fetch(&connections, &pending.reference)).await {
        Ok(Ok(Some(payload))) => Some(payload),
        Ok(Ok(None)) => log_lost(&pending, "payload expired or was deleted"),
        Ok(Err(error)) => log_lost(&pending, &format!("{error:?}")),
        Err(_) => log_lost(&pending, "timed out"),
    };
    subscribers.lock().fetched(&pending, payload);
}

async fn fetch(
    connections: &Connections,
    reference: &Reference,
) -> Result<Option<Bytes>, StoreError> {
    let command = vec![Bytes::from_static(b"GET"), reference.key.clone()];
    let bytes = usize::try_from(reference.bytes).unwrap_or(usize::MAX);
    let client = connections.client_for(bytes).await?;
    match client.command(command).await? {
        Value::Bytes(payload) if payload.len() as u64 == reference.bytes => Ok(Some(payload)),
        _ => Ok(None),
    }
}

fn log_lost(pending: &PendingFetch, error: &str) -> Option<Bytes> {
    let key = String::from_utf8_lossy(&pending.reference.key);
    tracing::warn!(%key, error, "cannot fetch a large message's payload");
    None
}
