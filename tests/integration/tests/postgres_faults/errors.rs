//! Errors arrive promptly and say what to do, without a panic and without revealing a password.

mod fake;
mod others;
mod queue;
mod refused;
mod replicas;
mod rights;
mod unusual;

use std::time::Duration;

use coordinator_postgres::{ConnectError, PostgresBackend, PostgresConfig};

use crate::kit::{SECRET, refused, start_refusal};

/// Expects the connection to fail promptly. Returns the error and its text.
pub(crate) async fn refusal(config: impl Into<PostgresConfig>) -> (ConnectError, String) {
    let config = config.into();
    let limit = config.connect_timeout + Duration::from_secs(5);
    refused(limit, PostgresBackend::connect(config)).await
}
