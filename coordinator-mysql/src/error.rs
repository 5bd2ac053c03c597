//! Connection errors, and the classification of the server's error numbers.

use coordinator_backend_kit::{LoginRefused, StoreError};
use coordinator_core::{ErrorKind, with_causes};
use sqlx::mysql::MySqlDatabaseError;

const ER_LOCK_WAIT_TIMEOUT: u16 = 1205;
const ER_PLUGIN_IS_NOT_LOADED: u16 = 1524;

pub(crate) type StoreResult<T> = Result<T, StoreError>;

/// An error configuring or connecting a MySQL backend.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The URL is malformed.
    #[error("invalid MySQL URL: {reason}")]
    BadUrl {
        /// What is wrong with the URL.
        reason: String,
    },
    /// A setting is missing or out of range.
    #[error("invalid MySQL configuration: {reason}")]
    BadSetting {
        /// What is wrong with the setting.
        reason: String,
    },
    /// The server is down or didn't respond, or the credential provider failed.
    #[error("cannot connect to MySQL at {address}: {reason}")]
    Unreachable {
        /// The server's address.
        address: String,
        /// Why the attempt failed.
        reason: String,
    },
    /// The server rejected the credentials.
    #[error("cannot log in to MySQL at {address}")]
    LoginRefused {
        /// The server's address.
        address: String,
        /// The server's response.
        source: LoginRefused,
    },
    /// The server is a replica, or a failover is in progress.
    #[error("MySQL at {address} is read-only; connect to the primary")]
    ReadOnly {
        /// The server's address.
        address: String,
    },
    /// Several servers accept writes, as in a Galera cluster, and other processes are using the
    /// store through a different one.
    #[error(
        "other processes are using the store through a different server than MySQL at {address}; \
         multi-primary clusters such as Galera need every process to connect to the same node"
    )]
    OtherPrimary {
        /// The address that this process connected to.
        address: String,
    },
    /// The tables don't exist, and [`migrate`](crate::MySqlConfig::migrate) is turned off.
    #[error(
        "the `{prefix}_*` tables are not initialized; check the URL, or run `coordinator migrate`"
    )]
    NotInitialized {
        /// The table prefix.
        prefix: String,
    },
    /// Retrying won't help, for example because of a missing privilege or an untrusted certificate.
    #[error("cannot use MySQL at {address}: {reason}")]
    Rejected {
        /// The server's address.
        address: String,
        /// What failed.
        reason: String,
    },
}

impl ConnectError {
    /// Returns whether the error is retryable.
    pub fn is_transient(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::ReadOnly { .. } | Self::OtherPrimary { .. })
    }

    pub(crate) fn from_store(address: String, error: &StoreError) -> Self {
        let reason = with_causes(error);
        match error.cause_as::<Self>() {
            Some(cause) => cause.clone(),
            None if error.kind() == ErrorKind::Rejected => Self::Rejected { address, reason },
            None => Self::Unreachable { address, reason },
        }
    }
}

/// An error response from the server.
#[derive(Debug, thiserror::Error)]
#[error("{message} (error {number}){}", self.advice())]
pub(crate) struct ServerError {
    number: u16,
    message: String,
}

/// Error numbers, grouped by how they are handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// A deadlock, a lock timeout, a stale snapshot, a duplicate key or a rolled-back savepoint.
    Conflict,
    MissingTable,
    MissingDatabase,
    ReadOnly,
    Login,
    Privilege,
    /// The schema or the server's settings don't support the statement.
    Unsupported,
    TooManyConnections,
    /// On MySQL 9, `information_schema.processlist` and `innodb_trx` fail this way while a session's
    /// statement contains raw bytes or an emoji.
    Unconvertible,
    /// Anything else, such as a shutdown or a full disk.
    Other,
}

impl Class {
    pub(crate) fn of(error: &StoreError) -> Option<Self> {
        error.cause_as().map(ServerError::class)
    }

    fn advice(self) -> &'static str {
        match self {
            Self::MissingDatabase => "; create the database first",
            Self::ReadOnly => "; connect to the primary",
            Self::Privilege => {
                "; the user needs SELECT, INSERT, UPDATE and DELETE, plus CREATE to \
                 create the tables"
            }
            Self::TooManyConnections => "; raise the server's connection limit",
            Self::Conflict
            | Self::MissingTable
            | Self::Login
            | Self::Unsupported
            | Self::Unconvertible
            | Self::Other => "",
        }
    }
}

impl ServerError {
    pub(crate) fn new(number: u16, message: String) -> Self {
        Self { number, message }
    }

    pub(crate) fn of(error: &sqlx::Error) -> Option<Self> {
        let error: &MySqlDatabaseError = error.as_database_error()?.try_downcast_ref()?;
        Some(Self::new(error.number(), error.message().to_owned()))
    }

    /// See [`classify`].
    pub(crate) fn classify(self, if_unknown: ErrorKind) -> StoreError {
        let kind = match self.class() {
            Class::Privilege | Class::Unsupported => ErrorKind::Rejected,
            Class::Unconvertible | Class::Other => if_unknown,
            Class::Conflict
            | Class::MissingTable
            | Class::MissingDatabase
            | Class::ReadOnly
            | Class::Login
            | Class::TooManyConnections => ErrorKind::Unavailable,
        };
        StoreError::new(kind, self)
    }

    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.number == ER_LOCK_WAIT_TIMEOUT
    }

    pub(crate) fn class(&self) -> Class {
        match self.number {
            1020 | 1062 | 1205 | 1213 | 1305 | 3572 => Class::Conflict,
            1146 | 1412 => Class::MissingTable,
            1049 => Class::MissingDatabase,
            1290 | 1792 | 1836 => Class::ReadOnly,
            1045 | 1130 | 1251 | 1275 | 1698 | 1820 | 1862 | 3118 | 3159 | 3955 | 4150 | 4151 => {
                Class::Login
            }
            1044 | 1142 | 1143 | 1227 => Class::Privilege,
            1054 | 1064 | 1153 | 1193 | 1264 | 1286 | 1406 | 1665 => Class::Unsupported,
            1040 | 1203 | 1226 => Class::TooManyConnections,
            3854 => Class::Unconvertible,
            _ => Class::Other,
        }
    }

    fn advice(&self) -> &'static str {
        match self.number {
            // Users without global privileges also get this error if the database doesn't exist.
            1044 => {
                "; check that the database exists, and grant SELECT, INSERT, UPDATE, DELETE and \
                 CREATE on it"
            }
            1129 => "; flush the server's host cache, and raise `max_connect_errors`",
            _ => self.class().advice(),
        }
    }
}

/// Explains a failed login if its cause is the user's authentication plugin.
pub(crate) fn unusable_plugin(error: &sqlx::Error, user: &str) -> Option<String> {
    const SUPPORTED: &str =
        "`caching_sha2_password` on MySQL or `mysql_native_password` on MariaDB";
    match (error, ServerError::of(error)) {
        // MySQL picks a random plugin for an unknown user, and 8.4 may pick one that isn't loaded.
        (_, Some(error @ ServerError { number: ER_PLUGIN_IS_NOT_LOADED, .. })) => {
            Some(format!("{error}; check that user `{user}` exists, and that it uses {SUPPORTED}"))
        }
        (sqlx::Error::Protocol(text), _) if text.contains("unknown authentication plugin") => {
            // sqlx appends its own source location.
            let text = text.split(" (").next()?;
            Some(format!("{text}; user `{user}` must use {SUPPORTED}"))
        }
        (sqlx::Error::Protocol(text), _) if text.contains("cleartext_plugin disabled") => {
            Some(format!(
                "the server asks user `{user}` for a cleartext password; to allow that, add \
                 `enable-cleartext-plugin=true` to the URL"
            ))
        }
        _ => None,
    }
}

/// Classifies a failed statement. `if_unknown` applies if the statement may have run.
pub(crate) fn classify(error: &sqlx::Error, if_unknown: ErrorKind) -> StoreError {
    match ServerError::of(error) {
        Some(error) => error.classify(if_unknown),
        None => StoreError::new(if_unknown, error.to_string()),
    }
}
