//! Helpers for operations that must fail with a useful error.

use std::error::Error;
use std::time::Duration;

use coordinator_node::{Node, StartError};
use tokio::time::timeout;

use super::{LONG, chain};

/// A password that must not appear in any output.
pub(crate) const SECRET: &str = "open-sesame";

/// Asserts that `operation` fails within `limit`. Returns the error and its text.
pub(crate) async fn refused<T, E: Error + 'static>(
    limit: Duration,
    operation: impl Future<Output = Result<T, E>>,
) -> (E, String) {
    let operation = timeout(limit, operation).await.expect("the operation timed out");
    let error = operation.map(drop).expect_err("the operation should fail");
    let text = chain(&error);
    println!("{text}");
    assert!(!text.contains(SECRET), "{text}");
    (error, text)
}

/// Like `refused`, but asserts that a node fails to start.
pub(crate) async fn start_refusal(url: &str) -> (StartError, String) {
    refused(LONG, Node::builder("g").url(url).start()).await
}
