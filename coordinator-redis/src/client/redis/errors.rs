//! Classifies errors returned by the `redis` crate.

use coordinator_backend_kit::StoreError;
use redis::{ErrorKind, RedisError, ServerErrorKind};

use crate::client::error_codes::{self, ClassifiedError, classify};
use crate::error::ConnectError;
use crate::store_error::is_denied;

/// Classifies a command error.
pub(super) fn command_error(error: RedisError) -> ClassifiedError {
    let detail = error.detail().unwrap_or_default();
    if let Some(classified) = classify(error.code().unwrap_or_default(), detail, &error) {
        return classified;
    }
    match error.kind() {
        ErrorKind::Io | ErrorKind::Parse => {
            ClassifiedError { error: StoreError::indeterminate(error), is_broken: true }
        }
        ErrorKind::ClusterConnectionNotFound => {
            ClassifiedError { error: StoreError::unavailable(error), is_broken: true }
        }
        _ if error.is_connection_dropped() || error.is_timeout() => {
            ClassifiedError { error: StoreError::indeterminate(error), is_broken: true }
        }
        _ => ClassifiedError { error: StoreError::rejected(error), is_broken: false },
    }
}

/// Classifies an error from a request that doesn't modify data, and so is never indeterminate.
pub(super) fn subscription_error(error: RedisError) -> StoreError {
    match command_error(error).error {
        error if is_denied(&error) => error,
        error => StoreError::unavailable(error.into_cause()),
    }
}

/// Strips the echoed arguments from an "unknown command" error.
pub(super) fn without_arguments(error: RedisError) -> RedisError {
    let message = error.detail().and_then(error_codes::before_arguments).map(str::to_owned);
    match message {
        Some(message) => {
            let kind = ErrorKind::Server(ServerErrorKind::ResponseError);
            (kind, "handshake rejected", message).into()
        }
        None => error,
    }
}

/// Classifies a connection failure.
pub(super) fn connect_error(host: &str, error: RedisError) -> ConnectError {
    let host = host.to_owned();
    let code = error.code().unwrap_or_default().to_owned();
    let detail = error.detail().unwrap_or_default().to_owned();
    if error.kind() == ErrorKind::AuthenticationFailed {
        return ConnectError::Refused { host, source: error.into() };
    }
    if error.kind() == ErrorKind::RESP3NotSupported {
        return error_codes::without_hello();
    }
    if is_closed_by_peer(&error) {
        error_codes::closed_by_peer(host, error.into())
    } else {
        error_codes::connect_error(host, &code, &detail, error.into())
    }
}

/// Returns whether the server accepted the connection and then closed it.
pub(super) fn is_closed_by_peer(error: &RedisError) -> bool {
    error.is_connection_dropped() && !error.is_connection_refusal()
}
