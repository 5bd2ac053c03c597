//! Helpers for operations that must fail with an explanation.

use std::error::Error;
use std::time::Duration;

use coordinator_node::{Node, StartError};
use tokio::time::timeout;

use super::{LONG, chain};

/// A password that must not appear in any output.
pub(crate) const SECRET: &str = "open-sesame";

/// Expects `made` to fail within `limit`. Returns the error and its text.
pub(crate) async fn refused<T, E: Error + 'static>(
    limit: Duration,
    made: impl Future<Output = Result<T, E>>,
) -> (E, String) {
    let made = timeout(limit, made).await.expect("it hangs");
    let error = made.map(drop).expect_err("it cannot work");
    let text = chain(&error);
    println!("{text}");
    assert!(!text.contains(SECRET), "{text}");
    (error, text)
}

/// Like `refused`, for the start of a node.
pub(crate) async fn start_refusal(url: &str) -> (StartError, String) {
    refused(LONG, Node::builder("g").url(url).start()).await
}
