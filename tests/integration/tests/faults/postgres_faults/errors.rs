//! Errors must be reported promptly, suggest a fix, and never reveal a password.

mod fake;
mod others;
mod privileges;
mod queue;
mod refused;
mod replicas;
mod unusual;

use coordinator_postgres::{ConnectError, PostgresBackend, PostgresConfig};

use crate::postgres_faults::kit::{LONG, SECRET, refused, start_refusal};

/// Asserts that connecting fails. Returns the error and its message.
pub(crate) async fn refusal(config: impl Into<PostgresConfig>) -> (ConnectError, String) {
    refused(LONG, PostgresBackend::connect(config.into())).await
}
