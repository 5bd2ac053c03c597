//! Checks that failures produce actionable errors, and never panic or leak a password.

mod at_runtime;
mod clusters;
mod fake;
mod guarantees;
mod permissions;
mod refused;
mod sentinels;
mod unsuitable;

use coordinator_redis::{ConnectError, RedisBackend, RedisConfig};

use crate::redis_faults::kit::{LONG, SECRET, refused, start_refusal};

/// Asserts that connecting fails. Returns the error and its message.
pub(crate) async fn refusal(config: impl Into<RedisConfig>) -> (ConnectError, String) {
    refused(LONG, RedisBackend::connect(config.into())).await
}
