//! Messages that are sent by reference. Each payload is fetched once for the whole process (U7).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{SharedSubscribers, lenient_timeout, payload_timeout};
use coordinator_core::{Bytes, ErrorKind, Topic};
use tokio::time::sleep;

use super::MAX_PAYLOAD_BYTES;
use super::router::{Fetch, PendingFetch};
use crate::names::Schema;
use crate::pool::Pool;
use crate::store_error::StoreError;

/// The pause after a failure of the pool.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// Fetches each payload through the pool, on a task of its own.
pub(super) fn fetcher(schema: &Schema, pool: Arc<Pool>) -> Fetch {
    let statement: Arc<str> = schema
        .sql("select payload from {schema}.spill where id = $1")
        .into();
    Box::new(move |subscribers, request| {
        let (statement, pool) = (statement.clone(), pool.clone());
        tokio::spawn(fetch_payload(subscribers, request, statement, pool));
    })
}

async fn fetch_payload(
    subscribers: SharedSubscribers<Topic>,
    request: PendingFetch,
    statement: Arc<str>,
    pool: Arc<Pool>,
) {
    let limit = payload_timeout(request.reference.bytes, MAX_PAYLOAD_BYTES);
    let fetched = lenient_timeout(limit, async {
        // The pool may still hand out connections to the previous server.
        loop {
            match fetch(&request, &statement, &pool).await {
                Err(error) if error.kind == ErrorKind::Unavailable => {
                    tracing::debug!(%error, "a spilled message is not there yet");
                    sleep(RETRY_PAUSE).await;
                }
                ended => return ended,
            }
        }
    });
    let payload = match fetched.await {
        Ok(Ok(Some(payload))) => Some(payload),
        Ok(Ok(None)) => log_lost(&request, "its row is gone"),
        Ok(Err(error)) => log_lost(&request, &error.to_string()),
        Err(_) => log_lost(&request, "the pool gave no answer in time"),
    };
    subscribers.lock().fetched(&request, payload);
}

async fn fetch(
    request: &PendingFetch,
    statement: &str,
    pool: &Pool,
) -> Result<Option<Bytes>, StoreError> {
    let rows = pool.rows(statement, &[&request.reference.row]).await?;
    let Some(row) = rows.first() else {
        return Ok(None);
    };
    let payload: Vec<u8> = row.try_get(0)?;
    let is_complete = payload.len() as u64 == request.reference.bytes;
    Ok(is_complete.then(|| Bytes::from(payload)))
}

fn log_lost(request: &PendingFetch, error: &str) -> Option<Bytes> {
    tracing::warn!(
        row = request.reference.row,
        error,
        "a spilled message cannot be fetched"
    );
    None
}
