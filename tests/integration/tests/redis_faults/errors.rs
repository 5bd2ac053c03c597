//! Errors arrive promptly and say what to do, without a panic and without revealing a password.

mod clusters;
mod fake;
mod guarantees;
mod mid_work;
mod refused;
mod rights;
mod sentinels;
mod unfit;

use std::time::Duration;

use coordinator_redis::{ConnectError, RedisBackend, RedisConfig};

use crate::kit::{SECRET, refused, start_refusal};

/// Expects the connection to fail promptly. Returns the error and its text.
pub(crate) async fn refusal(config: impl Into<RedisConfig>) -> (ConnectError, String) {
    let config = config.into();
    let limit = config.connect_timeout + Duration::from_secs(5);
    refused(limit, RedisBackend::connect(config)).await
}
