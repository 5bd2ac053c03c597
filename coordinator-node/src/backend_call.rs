//! Calls of a backend from the node's own tasks, which must outlive a call that hangs or panics.

use std::fmt::Display;
use std::future::Future;

use coordinator_core::{AssignmentError, AssignmentStore, Keyspace, Moment, StoredDocument};
use tracing::{debug, warn};

use crate::context::Context;
use crate::tasks::catch_panic;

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
