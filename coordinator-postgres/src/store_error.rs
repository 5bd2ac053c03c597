//! Error classification and numeric conversions.

use std::fmt;
use std::time::Duration;

pub(crate) use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use coordinator_core::rules::Refusal;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// What to do if our statements queue behind the application's in a pooler.
pub(crate) const OWN_POOL_ADVICE: &str =
    "give Coordinator its own role, which gets a separate pool, or connect directly";

/// Classifies a failed request.
pub(crate) fn classify(error: tokio_postgres::Error) -> StoreError {
    let severity = error.as_db_error().and_then(DbError::parsed_severity);
    let kind = match severity {
        // The error closed the session. Poolers also use this severity when they can't reach or log
        // in to the server.
        Some(Severity::Fatal | Severity::Panic) => ErrorKind::Indeterminate,
        _ => kind_of_error(&error),
    };
    StoreError::new(kind, ErrorWithAdvice(error))
}

/// Returns the error for a quarantine with the given time remaining (I2).
pub(crate) fn quarantined(milliseconds: Option<i64>) -> StoreError {
    let ends_within = Duration::from_millis(unsigned(milliseconds.unwrap_or_default()));
    Refusal::Quarantined(ends_within).into()
}

/// Classifies an error, ignoring its severity.
pub(crate) fn kind_of_error(error: &tokio_postgres::Error) -> ErrorKind {
    if is_from_standby(error) {
        return ErrorKind::Unavailable;
    }
    // No SQLSTATE means that the connection closed or the response couldn't be decoded.
    error.code().map_or(ErrorKind::Indeterminate, kind_of)
}

/// Returns whether a request failed because it reached a standby or a demoted server.
pub(crate) fn is_from_standby(error: &tokio_postgres::Error) -> bool {
    // A standby reports its inability to read unlogged tables as an unsupported feature. Unlike the
    // message, the routine's name isn't localized.
    error.as_db_error().is_some_and(|error| {
        *error.code() == SqlState::READ_ONLY_SQL_TRANSACTION
            || (*error.code() == SqlState::FEATURE_NOT_SUPPORTED
                && error.routine() == Some("get_relation_info"))
    })
}

/// Classifies a SQLSTATE by its class. See
/// <https://www.postgresql.org/docs/current/errcodes-appendix.html>.
pub(crate) fn kind_of(state: &SqlState) -> ErrorKind {
    match state.code().get(..2).unwrap_or_default() {
        // A canceled statement is rolled back.
        _ if *state == SqlState::QUERY_CANCELED => ErrorKind::Unavailable,
        // Serialization, resource, limit, lock, system and transaction state errors all roll back
        // the transaction.
        "40" | "53" | "54" | "55" | "58" | "25" => ErrorKind::Unavailable,
        // The statement is invalid, isn't permitted, or refers to a missing object. `CO` is our own
        // class.
        "0A" | "22" | "23" | "28" | "3D" | "3F" | "42" | "CO" => ErrorKind::Rejected,
        // After a connection error or operator intervention, a commit may have been in flight. This
        // also covers poolers, which usually report an internal error until their server is back.
        _ => ErrorKind::Indeterminate,
    }
}

/// Displays a driver error as the server's message plus a suggested fix.
#[derive(Debug)]
pub(crate) struct ErrorWithAdvice(pub(crate) tokio_postgres::Error);

impl fmt::Display for ErrorWithAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(server_error) = self.0.as_db_error() else {
            return self.0.fmt(f);
        };
        write!(f, "{} ({})", server_error.message(), server_error.code().code())?;
        // PgBouncer uses the same SQLSTATE for all of its errors.
        if server_error.message() == "query_wait_timeout" {
            return write!(f, "; the pooler's pool is exhausted, so {OWN_POOL_ADVICE}");
        }
        match advice(server_error.code()) {
            Some(advice) => write!(f, "; {advice}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for ErrorWithAdvice {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // Our message already includes the server's message.
        match self.0.as_db_error() {
            Some(_) => None,
            None => std::error::Error::source(&self.0),
        }
    }
}

/// Returns a suggested fix for a SQLSTATE.
pub(crate) fn advice(state: &SqlState) -> Option<&'static str> {
    Some(match state.code() {
        "53100" => "nothing was stored, so free up disk space on the server and retry",
        "53200" => {
            "raise `max_locks_per_transaction` if a table has many partitions or indexes, or check \
             the server's memory usage"
        }
        "53300" => {
            "close unused connections, or raise `max_connections` or the role's or \
             database's `connection limit`"
        }
        "25006" => "the server is a standby or was demoted, so connect to the primary",
        "42501" => {
            "grant the privileges listed by `coordinator migrate --print --role ROLE` \
             (`role_sql` in Rust)"
        }
        "42P01" | "42883" | "42703" | "42704" | "3F000" => {
            "the schema is missing or outdated, so run `coordinator migrate` or apply \
             `migration_sql`"
        }
        "54000" => {
            "if the NOTIFY queue is full, terminate the listening session that is holding a \
             transaction open; find its PID in the server log, or run this as a superuser or \
             member of pg_read_all_stats: `select pid, usename, xact_start from \
             pg_stat_activity where state like 'idle in transaction%' order by xact_start`"
        }
        "57P01" => "the server is shutting down, or this session was terminated",
        "57P02" => "the server is restarting after a crash, so check its log",
        "57P03" => "retry when the server is ready",
        "28P01" | "28000" => "check the user, password and `pg_hba.conf`",
        "3D000" => "create the database or correct the URL",
        _ => return None,
    })
}

/// Converts a duration to whole microseconds for the store, rounded up.
pub(crate) fn microseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos().div_ceil(1_000)).unwrap_or(i64::MAX)
}

/// Converts a duration to whole milliseconds for the store, rounded down.
pub(crate) fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Converts a `bigint` that is known to be non-negative.
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sqlstates_are_classified_by_outcome() {
        let of = |code: &str| kind_of(&SqlState::from_code(code));
        assert_eq!(of("53100"), ErrorKind::Unavailable);
        assert_eq!(of("57014"), ErrorKind::Unavailable);
        assert_eq!(of("57P01"), ErrorKind::Indeterminate);
        assert_eq!(of("42P01"), ErrorKind::Rejected);
        assert_eq!(of("XX000"), ErrorKind::Indeterminate);
        // Applications that use another driver pass in their own strings.
        for malformed in ["", "4", "€"] {
            assert_eq!(of(malformed), ErrorKind::Indeterminate);
        }
        assert!(advice(&SqlState::from_code("53100")).is_some_and(|text| text.contains("disk")));
        let out_of_memory = advice(&SqlState::OUT_OF_MEMORY);
        assert!(out_of_memory.is_some_and(|text| text.contains("max_locks_per_transaction")));
    }
}
