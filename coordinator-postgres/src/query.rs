//! Statement parameters, rows and errors that work with both client libraries.
//!
//! Our own sessions use tokio-postgres because it pipelines requests, delivers notifications, and
//! never reconnects silently. sqlx is only used for the application's pool and transactions.

use coordinator_core::{BoxError, ErrorKind};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSql, ToSql, Type};
use uuid::Uuid;

use crate::store_error::{ErrorWithAdvice, StoreError, classify, kind_of};
use crate::verdict::Verdict;

#[cfg(feature = "sqlx")]
type SqlxQuery = sqlx::query::Query<'static, sqlx::Postgres, sqlx::postgres::PgArguments>;

/// A statement parameter whose SQL type is determined by its Rust type.
pub(crate) trait Param: Sync {
    fn typed(&self) -> (&(dyn ToSql + Sync), Type);
}

macro_rules! params {
    ($($sql:ident: $($rust:ty),+;)*) => {$($(
        impl Param for $rust {
            fn typed(&self) -> (&(dyn ToSql + Sync), Type) {
                (self, Type::$sql)
            }
        }
    )+)*};
}

params! {
    BOOL: bool;
    INT4: i32, Option<i32>;
    INT8: i64, Option<i64>;
    UUID: Uuid;
    TEXT: &str, String, Option<&str>, Option<String>;
    BYTEA: &[u8];
    BOOL_ARRAY: Vec<bool>;
    INT4_ARRAY: &[i32];
    INT8_ARRAY: Vec<i64>, Vec<Option<i64>>;
    UUID_ARRAY: Vec<Uuid>;
    TEXT_ARRAY: Vec<&str>, Vec<String>, Vec<Option<&str>>;
    BYTEA_ARRAY: Vec<Vec<u8>>, Vec<&[u8]>;
}

/// A parameter that both client libraries can send.
#[cfg(feature = "sqlx")]
pub(crate) trait PortableParam: Param {
    fn bind_to(&self, query: SqlxQuery) -> SqlxQuery;
}
#[cfg(feature = "sqlx")]
impl<T> PortableParam for T
where
    T: Param + sqlx::Type<sqlx::Postgres> + for<'q> sqlx::Encode<'q, sqlx::Postgres>,
{
    fn bind_to(&self, query: SqlxQuery) -> SqlxQuery {
        query.bind(self)
    }
}
#[cfg(not(feature = "sqlx"))]
pub(crate) use Param as PortableParam;

/// Collects one field from each row into an array parameter.
pub(crate) fn column<R, T>(rows: impl IntoIterator<Item = R>, field: impl Fn(R) -> T) -> Vec<T> {
    rows.into_iter().map(field).collect()
}

/// Converts parameters for tokio-postgres.
pub(crate) fn typed<'a, P: Param + ?Sized>(
    params: &[&'a P],
) -> Vec<(&'a (dyn ToSql + Sync), Type)> {
    params.iter().map(|param| param.typed()).collect()
}

/// Builds a sqlx query.
#[cfg(feature = "sqlx")]
pub(crate) fn for_sqlx(statement: &str, params: &[&dyn PortableParam]) -> SqlxQuery {
    let query = sqlx::query(sqlx::AssertSqlSafe(statement));
    params.iter().fold(query, |query, param| param.bind_to(query))
}

/// Decodes rows returned by our own sessions.
pub(crate) trait ReadColumn {
    /// Decodes a column. A failure is indeterminate because the statement has already run.
    fn read<'a, T: FromSql<'a>>(&'a self, column: usize) -> Result<T, StoreError>;

    fn verdict(&self, column: usize) -> Result<Verdict, StoreError> {
        self.read::<&str>(column)?.parse()
    }
}

impl ReadColumn for tokio_postgres::Row {
    fn read<'a, T: FromSql<'a>>(&'a self, column: usize) -> Result<T, StoreError> {
        self.try_get(column).map_err(classify)
    }
}

/// A row from either client library.
pub(crate) enum Row {
    TokioPostgres(tokio_postgres::Row),
    #[cfg(feature = "sqlx")]
    Sqlx(sqlx::postgres::PgRow),
}

impl Row {
    pub(crate) fn try_get<'a, T>(&'a self, column: usize) -> Result<T, QueryError>
    where
        T: FromSql<'a> + FromSqlx<'a>,
    {
        match self {
            Self::TokioPostgres(row) => Ok(row.try_get(column)?),
            #[cfg(feature = "sqlx")]
            Self::Sqlx(row) => Ok(sqlx::Row::try_get(row, column)?),
        }
    }
}

/// A value that sqlx can decode. This is a separate trait because bounds can't be feature-gated.
#[cfg(feature = "sqlx")]
pub(crate) trait FromSqlx<'a>:
    sqlx::Decode<'a, sqlx::Postgres> + sqlx::Type<sqlx::Postgres>
{
}
#[cfg(feature = "sqlx")]
impl<'a, T: sqlx::Decode<'a, sqlx::Postgres> + sqlx::Type<sqlx::Postgres>> FromSqlx<'a> for T {}
#[cfg(not(feature = "sqlx"))]
use FromSql as FromSqlx;

/// An error from either client library.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error(transparent)]
    TokioPostgres(#[from] tokio_postgres::Error),
    #[cfg(feature = "sqlx")]
    #[error(transparent)]
    Sqlx(#[from] sqlx::Error),
}

#[derive(Clone, Copy)]
pub(crate) struct ServerError<'a> {
    /// The SQLSTATE.
    pub(crate) code: &'a str,
    pub(crate) detail: Option<&'a str>,
}

impl QueryError {
    /// Returns the SQLSTATE and detail if the error came from the server.
    pub(crate) fn server_error(&self) -> Option<ServerError<'_>> {
        match self {
            Self::TokioPostgres(error) => {
                let error = error.as_db_error()?;
                Some(ServerError { code: error.code().code(), detail: error.detail() })
            }
            #[cfg(feature = "sqlx")]
            Self::Sqlx(error) => {
                let error: &sqlx::postgres::PgDatabaseError =
                    error.as_database_error()?.try_downcast_ref()?;
                Some(ServerError { code: error.code(), detail: error.detail() })
            }
        }
    }

    /// Returns the client library's error, so that the application can downcast it.
    pub(crate) fn into_source(self) -> BoxError {
        match self {
            Self::TokioPostgres(error) => error.into(),
            #[cfg(feature = "sqlx")]
            Self::Sqlx(error) => error.into(),
        }
    }
}

/// These statements are read-only, idempotent, or part of the caller's transaction, so an unknown
/// outcome is reported as `Unavailable`.
impl From<QueryError> for StoreError {
    fn from(error: QueryError) -> Self {
        let state = error.server_error().map(|error| SqlState::from_code(error.code));
        let source: BoxError = match error {
            QueryError::TokioPostgres(error) => ErrorWithAdvice(error).into(),
            #[cfg(feature = "sqlx")]
            QueryError::Sqlx(error) => match state.as_ref().and_then(crate::store_error::advice) {
                Some(advice) => format!("{error}; {advice}").into(),
                None => error.to_string().into(),
            },
        };
        if state.as_ref().map(kind_of) == Some(ErrorKind::Rejected) {
            Self::rejected(source)
        } else {
            Self::unavailable(source)
        }
    }
}
