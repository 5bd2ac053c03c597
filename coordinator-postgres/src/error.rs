//! Connection errors.

use std::time::Duration;

use coordinator_backend_kit::LoginRefused;
use coordinator_core::{BoxError, ErrorKind};
use tokio_postgres::error::SqlState;

use crate::store_error::{ErrorWithAdvice, StoreError, kind_of_error};

/// An error connecting to Postgres or setting up the schema.
///
/// Messages never contain passwords. The underlying cause is available from `Error::source`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The connection string is invalid.
    #[error("invalid Postgres URL: {reason}")]
    BadUrl {
        /// Why the connection string is invalid.
        reason: String,
    },
    /// The schema name is too long, reserved, or contains unsupported characters.
    #[error(
        "invalid schema name `{schema}`: use 1 to 48 lowercase letters, digits or \
         underscores, not starting with a digit or `pg_`"
    )]
    BadSchema {
        /// The rejected name.
        schema: String,
    },
    /// A setting has an invalid value.
    #[error("invalid {setting} {given}: {wanted}")]
    BadSetting {
        /// The name of the setting.
        setting: &'static str,
        /// The rejected value.
        given: String,
        /// The valid values.
        wanted: String,
    },
    /// None of the hosts in the URL could be reached.
    #[error(
        "cannot connect to Postgres at {host} (check that the server is running and the port \
         is open)"
    )]
    Unreachable {
        /// The host and port, or the socket path.
        host: String,
        /// The underlying I/O error.
        source: BoxError,
    },
    /// The server is temporarily rejecting connections because it is starting up, shutting down, or
    /// at its connection limit.
    #[error("Postgres at {host} is not accepting connections")]
    NotNow {
        /// The host and port, or the socket path.
        host: String,
        /// The server's message, with a suggested fix.
        source: BoxError,
    },
    /// The server rejected the connection. If authentication failed, `source` is a
    /// [`LoginRefused`].
    #[error("cannot connect to Postgres at {host}{}", login_advice(source))]
    Refused {
        /// The host and port, or the socket path.
        host: String,
        /// The server's message.
        source: BoxError,
    },
    /// The function given to [`PostgresConfig::credentials`](crate::PostgresConfig::credentials)
    /// returned an error, panicked or timed out. This error is retryable.
    #[error("the credential provider for Postgres failed")]
    CredentialProvider {
        /// The provider's error.
        source: BoxError,
    },
    /// TLS is required but unavailable, or the handshake failed.
    #[error("cannot establish a TLS connection to {host}: {reason}")]
    Tls {
        /// The host and port.
        host: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The server did not respond in time.
    #[error(
        "Postgres at {host} did not respond within {within:?}; check the host, port and firewall \
         or, behind a pooler, whether its pool is exhausted"
    )]
    TimedOut {
        /// The host and port, or the socket path.
        host: String,
        /// The timeout.
        within: Duration,
    },
    /// The server is too old.
    #[error("Postgres {found} is too old: version 14 or later is required")]
    TooOld {
        /// The server's version.
        found: String,
    },
    /// The server is a standby.
    #[error("Postgres at {host} is a read-only standby: connect to the primary")]
    ReadOnly {
        /// The host and port, or the socket path.
        host: String,
    },
    /// A connection pooler rejected the connection, or can't provide a dedicated session.
    #[error("cannot connect to Postgres at {host} through a pooler: {noticed}")]
    Pooler {
        /// The host and port.
        host: String,
        /// How the pooler was detected.
        noticed: String,
    },
    /// The schema is missing or outdated, and this process isn't allowed to migrate it.
    #[error(
        "schema `{schema}` is at version {found}, but version {needed} is required; run \
         `coordinator migrate` or apply `coordinator_postgres::migration_sql` as a role that \
         owns the schema or can create it"
    )]
    NotMigrated {
        /// The schema name.
        schema: String,
        /// The schema's version, or 0 if it doesn't exist.
        found: i32,
        /// The version this build requires.
        needed: i32,
    },
    /// The schema contains an object that was not created by Coordinator.
    #[error(
        "schema `{schema}` contains an object that Coordinator did not create ({object}); \
         move it or use another schema"
    )]
    ForeignObjects {
        /// The schema name.
        schema: String,
        /// The server's message identifying the object.
        object: String,
    },
    /// Coordinator isn't installed in the schema, which has other tables.
    #[error(
        "schema `{schema}` has other tables, so it is probably your application's; append \
         `&schema=coordinator` or another unused schema to the URL, or run `coordinator migrate` \
         with this URL to install Coordinator there anyway"
    )]
    SharedSchema {
        /// The schema name.
        schema: String,
    },
    /// The role lacks a privilege.
    #[error(
        "the role lacks a privilege: {missing}; grant `create` on the database to create the \
         schema, or have its owner apply the output of `coordinator migrate --print --role ROLE` \
         (`role_sql` in Rust)"
    )]
    NoRights {
        /// The server's message.
        missing: String,
    },
    /// The schema has a higher `max_ttl` than this process.
    #[error(
        "schema `{schema}` has a max_ttl of {stored:?}, but this process uses {ours:?}; set \
         `max_ttl_seconds={}` in the URL, or use a new schema to lower it",
        stored.as_millis().div_ceil(1_000)
    )]
    OtherMaxTtl {
        /// The schema name.
        schema: String,
        /// The stored `max_ttl`.
        stored: Duration,
        /// This process's `max_ttl`.
        ours: Duration,
    },
    /// The durable log contains transaction IDs ahead of this server's, typically after restoring a
    /// dump.
    #[error(
        "the message log in schema `{schema}` cannot be delivered because its transaction \
         IDs are ahead of this server's, probably after restoring a dump; stop all processes \
         that use it and run `select \"{schema}\".log_repair()`"
    )]
    RestoredLog {
        /// The schema name.
        schema: String,
    },
    /// A setup statement failed, or the connection was lost during setup.
    #[error("cannot {doing}")]
    Failed {
        /// The step that failed.
        doing: &'static str,
        /// The underlying error, with a suggested fix if one is known.
        source: BoxError,
    },
}

impl ConnectError {
    /// Returns `true` if a later retry may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::NotNow { .. }
            | Self::TimedOut { .. }
            | Self::CredentialProvider { .. }
            | Self::ReadOnly { .. } => true,
            // The server may be shutting down or out of resources, or a lock was not available.
            Self::Failed { source, .. } => source
                .downcast_ref::<ErrorWithAdvice>()
                .map(|ErrorWithAdvice(error)| kind_of_error(error))
                .or_else(|| source.downcast_ref::<StoreError>().map(StoreError::kind))
                .is_some_and(|kind| kind != ErrorKind::Rejected),
            _ => false,
        }
    }

    pub(crate) fn failed(doing: &'static str, error: tokio_postgres::Error) -> Self {
        match error.code() {
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                Self::NoRights { missing: server_message(&error) }
            }
            _ => Self::Failed { doing, source: Box::new(ErrorWithAdvice(error)) },
        }
    }
}

/// Returns a suggested fix for a rejected login. Other causes already include one in their message.
fn login_advice(source: &BoxError) -> &'static str {
    if source.is::<LoginRefused>() {
        " (check the user, password, database and `pg_hba.conf`)"
    } else {
        ""
    }
}

/// Returns the server's message without the driver's prefix.
pub(crate) fn server_message(error: &tokio_postgres::Error) -> String {
    error
        .as_db_error()
        .map_or_else(|| error.to_string(), |server_error| server_error.message().to_owned())
}

#[cfg(test)]
mod tests {
    use coordinator_core::{Key, with_causes};

    use super::*;
    use crate::FenceError;

    #[test]
    fn each_cause_is_printed_exactly_once() {
        let source = || BoxError::from(anyhow::anyhow!("ROOT").context("CONTEXT"));
        let (host, key) = (|| "db:5432".to_owned(), || Key::new("k"));
        let connect = [
            ConnectError::Unreachable { host: host(), source: source() },
            ConnectError::NotNow { host: host(), source: source() },
            ConnectError::Refused { host: host(), source: source() },
            ConnectError::CredentialProvider { source: source() },
            ConnectError::Failed { doing: "connect", source: source() },
        ];
        let fence = [
            FenceError::Conflict { key: key(), source: source() },
            FenceError::Unavailable { key: key(), source: source() },
            FenceError::Rejected { key: key(), source: source() },
            FenceError::Malformed { key: key(), found: "x".to_owned(), source: source() },
        ];
        let connect = connect.into_iter().map(anyhow::Error::from);
        for error in connect.chain(fence.map(anyhow::Error::from)) {
            assert_eq!(error.root_cause().to_string(), "ROOT");
            for text in [format!("{error:#}"), with_causes(error.as_ref())] {
                let counts = ["CONTEXT", "ROOT"].map(|cause| text.matches(cause).count());
                assert_eq!(counts, [1, 1], "{text}");
            }
        }
    }

    #[test]
    fn a_disconnect_during_setup_is_transient() {
        let failed =
            |error: StoreError| ConnectError::Failed { doing: "connect", source: error.into() };
        assert!(failed(StoreError::indeterminate("the session ended")).is_transient());
        assert!(!failed(StoreError::rejected("no such table")).is_transient());
    }
}
