//! Errors of the driver, classified by what to do next, with advice.

use std::time::Duration;

use coordinator_core::{BoxError, ErrorKind};
use tokio_postgres::error::SqlState;

use crate::store_error::{ErrorWithAdvice, StoreError, kind_of_error};

/// Why no connection to the store could be made. Messages contain no password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The text is no Postgres URL.
    #[error("this is no Postgres URL (`postgres://user@host/database`): {reason}")]
    BadUrl {
        /// The reason.
        reason: String,
    },
    /// The schema's name would need quotes, or is too long.
    #[error(
        "`{schema}` is no name for a schema: 1 to 48 of a-z, 0-9 and _, no digit first, not `pg_…`"
    )]
    BadSchema {
        /// The name given.
        schema: String,
    },
    /// A setting has an invalid value.
    #[error("{setting} cannot be {given}: {wanted}")]
    BadSetting {
        /// The setting.
        setting: &'static str,
        /// The given value.
        given: String,
        /// The valid values.
        wanted: String,
    },
    /// No host of the URL could be reached.
    #[error(
        "cannot reach Postgres at {host}: check that it runs, listens there, and that the port is open"
    )]
    Unreachable {
        /// The host and port, or socket.
        host: String,
        /// The system's error.
        source: BoxError,
    },
    /// The server runs, but accepts no session at present: it has no connection left, or is
    /// starting up or shutting down. The source says which, and what to do.
    #[error("Postgres at {host} runs, and lets nobody in at present")]
    NotNow {
        /// The host and port, or socket.
        host: String,
        /// The server's message, and advice.
        source: BoxError,
    },
    /// The server refused the user. If it rejected the credentials, the source is a
    /// [`LoginRefused`](crate::LoginRefused).
    #[error(
        "Postgres at {host} refused the user: check user, password, database and `pg_hba.conf`"
    )]
    Refused {
        /// The host and port, or socket.
        host: String,
        /// The server's message.
        source: BoxError,
    },
    /// The function given to [`PostgresConfig::credentials`](crate::PostgresConfig::credentials)
    /// returned an error, panicked or timed out. Retryable.
    #[error("the credential provider for Postgres failed")]
    CredentialProvider {
        /// The provider's error.
        source: BoxError,
    },
    /// The URL demands TLS and there is none, or the handshake failed.
    #[error("no TLS connection to {host}: {reason}")]
    Tls {
        /// The host and port.
        host: String,
        /// Why.
        reason: String,
    },
    /// The server did not answer in time.
    #[error("Postgres at {host} did not answer within {within:?}")]
    TimedOut {
        /// The host and port, or socket.
        host: String,
        /// The limit.
        within: Duration,
    },
    /// The server is too old.
    #[error("Postgres {found} is too old: version 14 or later is needed")]
    TooOld {
        /// Its version.
        found: String,
    },
    /// The server is a standby.
    #[error("Postgres at {host} is a read-only standby: connect to the primary")]
    ReadOnly {
        /// The host and port, or socket.
        host: String,
    },
    /// A pooler stands between, and refuses more than it should.
    #[error("a pooler stands between us and Postgres at {host}, and does not let us in: {noticed}")]
    Pooler {
        /// The host and port.
        host: String,
        /// How the pooler was recognised.
        noticed: String,
    },
    /// The schema is missing or too old, and may not be migrated.
    #[error(
        "schema `{schema}` is at version {found}, version {needed} is needed: run once with the role that \
         owns it, or may create it, or apply the statements that `coordinator_postgres::migration_sql` prints"
    )]
    NotMigrated {
        /// The schema.
        schema: String,
        /// Its version. 0: it does not exist.
        found: i32,
        /// The version that this build needs.
        needed: i32,
    },
    /// The schema contains an object that was not created by Coordinator.
    #[error(
        "schema `{schema}` holds `{object}`, which Coordinator has not made: choose another schema, or \
         move it away"
    )]
    ForeignObjects {
        /// The schema.
        schema: String,
        /// The object.
        object: String,
    },
    /// The role lacks a privilege.
    #[error(
        "the role lacks a right: {missing}; grant it. Who makes the schema needs `create` on the database; who uses it needs what \
         `coordinator_postgres::role_sql` prints"
    )]
    NoRights {
        /// The server's message.
        missing: String,
    },
    /// Another process configured a different `max_ttl`.
    #[error(
        "schema `{schema}` has the longest TTL {stored:?}, this process names {ours:?}: all must name the same; for \
         another, take a new schema"
    )]
    OtherMaxTtl {
        /// The schema.
        schema: String,
        /// The stored `max_ttl`.
        stored: Duration,
        /// The `max_ttl` of this process.
        ours: Duration,
    },
    /// The durable log contains transactions that this server has not seen.
    #[error(
        "the log of schema `{schema}` holds messages of transactions that this server has not seen, as after \
         a restore from a dump: they would not be delivered; stop all its processes and run \
         `select \"{schema}\".log_repair()`"
    )]
    RestoredLog {
        /// The schema.
        schema: String,
    },
    /// Not returned any more: all processes of a schema share its leases, whatever
    /// [`Leases`](crate::Leases) they name.
    #[doc(hidden)]
    #[error("schema `{schema}` holds leases by `{stored}`, this process by `{ours}`")]
    OtherLeases {
        schema: String,
        stored: String,
        ours: &'static str,
    },
    /// A statement of the setup was refused, or its session ended.
    #[error("Postgres did not let us {doing}")]
    Failed {
        /// The step that failed.
        doing: &'static str,
        /// The server's message, and advice.
        source: BoxError,
    },
}

impl ConnectError {
    /// Whether trying again later may help.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. }
            | Self::NotNow { .. }
            | Self::TimedOut { .. }
            | Self::CredentialProvider { .. }
            | Self::ReadOnly { .. } => true,
            // The server may be shutting down or out of resources, or a lock was not available.
            Self::Failed { source, .. } => {
                let server_error = source.downcast_ref::<ErrorWithAdvice>();
                let server_error = server_error.map(|server_error| kind_of_error(&server_error.0));
                let called = source.downcast_ref::<StoreError>();
                server_error
                    .or(called.map(StoreError::kind))
                    .is_some_and(|kind| kind != ErrorKind::Rejected)
            }
            _ => false,
        }
    }

    pub(crate) fn failed(doing: &'static str, error: tokio_postgres::Error) -> Self {
        match error.code() {
            Some(&SqlState::INSUFFICIENT_PRIVILEGE) => Self::NoRights {
                missing: server_message(&error),
            },
            _ => Self::Failed {
                doing,
                source: Box::new(ErrorWithAdvice(error)),
            },
        }
    }
}

/// The server's message, without the driver's prefix.
pub(crate) fn server_message(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(
        || error.to_string(),
        |server_error| server_error.message().to_owned(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_ends_amid_the_start_may_be_tried_again() {
        let failed = |error: StoreError| ConnectError::Failed {
            doing: "look",
            source: error.into(),
        };
        assert!(failed(StoreError::indeterminate("the session ended")).is_transient());
        assert!(!failed(StoreError::rejected("there is no such table")).is_transient());
    }
}
