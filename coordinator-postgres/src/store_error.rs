//! Classifies the errors of the driver and of the server, and converts numbers for all parts.

use std::fmt;
use std::time::Duration;

pub(crate) use coordinator_backend_kit::StoreError;
use coordinator_core::ErrorKind;
use coordinator_core::rules::Refusal;
use tokio_postgres::error::{DbError, Severity, SqlState};

/// Classifies the error of a call.
pub(crate) fn classify(error: tokio_postgres::Error) -> StoreError {
    let severity = error.as_db_error().and_then(DbError::parsed_severity);
    let kind = match severity {
        // The error has ended the session. A pooler also uses this severity for a server that it
        // cannot reach, or that refuses it.
        Some(Severity::Fatal | Severity::Panic) => ErrorKind::Indeterminate,
        _ => kind_of_error(&error),
    };
    StoreError::new(kind, ErrorWithAdvice(error))
}

/// The store has lost its data, and grants nothing for so many milliseconds (I2).
pub(crate) fn quarantined(milliseconds: Option<i64>) -> StoreError {
    let ends_within = Duration::from_millis(unsigned(milliseconds.unwrap_or_default()));
    Refusal::Quarantined(ends_within).into()
}

/// The kind of an error, without regard to whether it has ended the session.
pub(crate) fn kind_of_error(error: &tokio_postgres::Error) -> ErrorKind {
    // Without a code, the session ended or the answer was unreadable.
    error.code().map_or(ErrorKind::Indeterminate, kind_of)
}

/// Classified by error class: <https://www.postgresql.org/docs/current/errcodes-appendix.html>.
pub(crate) fn kind_of(state: &SqlState) -> ErrorKind {
    match &state.code()[..2] {
        // A cancelled statement is rolled back.
        _ if *state == SqlState::QUERY_CANCELED => ErrorKind::Unavailable,
        // Serialization, resources, limits, locks, system errors, wrong transaction state: rolled
        // back.
        "40" | "53" | "54" | "55" | "58" | "25" => ErrorKind::Unavailable,
        // The statement is invalid, or not permitted, or the schema lacks something. `CO` is our
        // own class.
        "0A" | "22" | "23" | "28" | "3D" | "3F" | "42" | "CO" => ErrorKind::Rejected,
        // Connection errors and operator intervention: a commit may have been under way. Also the
        // codes of poolers: mostly an internal error, which passes when their server is back.
        _ => ErrorKind::Indeterminate,
    }
}

/// A driver's error, shown with the server's message and advice.
#[derive(Debug)]
pub(crate) struct ErrorWithAdvice(pub(crate) tokio_postgres::Error);

impl fmt::Display for ErrorWithAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(server_error) = self.0.as_db_error() else {
            return self.0.fmt(f);
        };
        write!(
            f,
            "{} ({})",
            server_error.message(),
            server_error.code().code()
        )?;
        match advice(server_error.code()) {
            Some(advice) => write!(f, ": {advice}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for ErrorWithAdvice {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        // Our message contains the server's message already.
        match self.0.as_db_error() {
            Some(_) => None,
            None => std::error::Error::source(&self.0),
        }
    }
}

/// Advice for an error code of the server.
pub(crate) fn advice(state: &SqlState) -> Option<&'static str> {
    Some(match state.code() {
        "53100" => "the server's disk is full: free space there; nothing was stored",
        "53200" => "the server is out of memory",
        "53300" => {
            "no connection is left: raise `max_connections`, or the `connection limit` of the role or database if it names one; or close some"
        }
        "25006" => {
            "the server is read-only: it is a standby, or was demoted; connect to the primary"
        }
        "42501" => {
            "grant the role what is missing: `coordinator_postgres::role_sql` prints all that it needs"
        }
        "42P01" | "42883" | "42703" | "42704" | "3F000" => {
            "the schema is missing or older than this program: let it migrate, or apply `migration_sql`"
        }
        "54000" => {
            "if it names the NOTIFY queue: a session that listens keeps it from being emptied while it holds a transaction open; the \
             server's log names its process, since the queue was half full; a superuser, or a member of pg_read_all_stats, finds it \
             most often by: `select pid, usename, xact_start from pg_stat_activity where state like 'idle in transaction%' \
             order by xact_start`; end it"
        }
        "57P01" => "the server shuts down, or somebody has ended this session",
        "57P02" => "a process of the server has crashed, and it begins anew: its log says why",
        "57P03" => "the server is starting up or shutting down: wait until it takes connections",
        "28P01" | "28000" => "check user, password and `pg_hba.conf`",
        "3D000" => "create the database, or name another in the URL",
        _ => return None,
    })
}

/// Converts a duration to whole microseconds for the store, rounded up.
pub(crate) fn microseconds(span: Duration) -> i64 {
    i64::try_from(span.as_nanos().div_ceil(1_000)).unwrap_or(i64::MAX)
}

/// Converts a duration to whole milliseconds for the store, rounded down.
pub(crate) fn milliseconds(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

/// Converts a `bigint` of the store that is never negative.
pub(crate) fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_changes_nothing_and_a_lost_session_may_have() {
        let of = |code: &str| kind_of(&SqlState::from_code(code));
        assert_eq!(of("53100"), ErrorKind::Unavailable);
        assert_eq!(of("57014"), ErrorKind::Unavailable);
        assert_eq!(of("57P01"), ErrorKind::Indeterminate);
        assert_eq!(of("42P01"), ErrorKind::Rejected);
        assert_eq!(of("XX000"), ErrorKind::Indeterminate);
        assert!(advice(&SqlState::from_code("53100")).is_some_and(|text| text.contains("disk")));
    }
}
