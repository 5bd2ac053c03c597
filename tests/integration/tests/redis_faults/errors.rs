//! Errors say what to do, without a panic and without revealing a password.

mod clusters;
mod fake;
mod guarantees;
mod mid_work;
mod refused;
mod rights;
mod sentinels;
mod unfit;

use coordinator_redis::{ConnectError, RedisBackend, RedisConfig};

use crate::kit::{LONG, SECRET, refused, start_refusal};

/// Expects the connection to fail. Returns the error and its text.
pub(crate) async fn refusal(config: impl Into<RedisConfig>) -> (ConnectError, String) {
    refused(LONG, RedisBackend::connect(config.into())).await
}
