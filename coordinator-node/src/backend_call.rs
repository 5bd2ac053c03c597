//! Calls of a backend from the node's own tasks, which must outlive a call that hangs or panics.

use std::fmt::Display;
use std::future::Future;
use std::time::Duration;

use coordinator_core::{AssignmentError, AssignmentStore, Keyspace, Moment, StoredDocument};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::context::Context;
use crate::tasks::catch_panic;

/// The limit of a call that no lease depends on. It is longer than the default limits of backends,
/// whose errors say more.
pub(crate) const LONGEST_CALL: Duration = Duration::from_mins(1);

/// Awaits the answer to a request until the end of its trust window. The error says why there is
/// none; the outcome of the request is then unknown (T6).
pub(crate) async fn answer<F: Future>(
    context: &Context,
    sent_at: Moment,
    call: F,
) -> Result<F::Output, String> {
    let deadline = context.trust.until(sent_at);
    let answer = context.clock.timeout_at(deadline, unless_it_panics(call));
    let silence = || Err("no answer within the trust window".to_owned());
    answer.await.unwrap_or_else(silence)
}

/// As [`answer`], with a limit of the caller's choice.
pub(crate) async fn answer_within<F: Future>(
    limit: Duration,
    call: F,
) -> Result<F::Output, String> {
    let answer = timeout(limit, unless_it_panics(call)).await;
    answer.unwrap_or_else(|_| Err(format!("no answer within {limit:?}")))
}

/// Reads the document of a keyspace, by [`answer`].
pub(crate) async fn load(
    context: &Context,
    store: &dyn AssignmentStore,
    keyspace: &Keyspace,
    sent_at: Moment,
) -> Result<Option<StoredDocument>, AssignmentError> {
    let loaded = answer(context, sent_at, store.load(&context.group, keyspace)).await;
    loaded.unwrap_or_else(|why| Err(AssignmentError::unavailable("load", keyspace, why)))
}

/// Awaits a store's hint that something may have changed. `false`: it gives none now, and the
/// caller must poll.
pub(crate) async fn hint<E: Display>(wait: impl Future<Output = Result<(), E>>) -> bool {
    match unless_it_panics(wait).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => debug!(%error, "no hints of the store"),
        Err(_) => {}
    }
    false
}

/// Turns a panic of the backend into a warning and an error.
pub(crate) async fn unless_it_panics<F: Future>(call: F) -> Result<F::Output, String> {
    catch_panic(call).await.map_err(|panic| {
        warn!(error = panic, "the backend panicked");
        format!("the backend panicked: {panic}")
    })
}
