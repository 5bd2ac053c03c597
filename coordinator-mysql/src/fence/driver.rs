//! Runs statements in the application's transaction, through sqlx or any other client library.

use coordinator_backend_kit::__private::Precompiled;
use coordinator_backend_kit::StoreError;
use coordinator_core::{BoxError, ErrorKind};
use sqlx::{Executor as _, MySqlConnection};

use crate::error::{ServerError, StoreResult, classify};
use crate::statement::{Row, Statement};

/// Runs the SQL of a [`FenceStatement`](crate::FenceStatement). Implement it for a wrapper around
/// your driver's transaction.
///
/// Each call passes one statement without parameters. Run them all in that same transaction.
pub trait FenceDriver: Send {
    /// The driver's error.
    type Error: Into<BoxError>;

    /// Runs a statement that returns no rows. Don't prepare it, because MySQL can't prepare
    /// transaction control statements.
    fn execute(&mut self, sql: &str) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs a query that returns at most one row, and returns its only column, a string named
    /// `value`.
    fn query(
        &mut self,
        sql: &str,
    ) -> impl Future<Output = Result<Option<String>, Self::Error>> + Send;

    /// Returns the server's error number, such as 1213 for a deadlock. Errors without one are
    /// reported as [`FenceError::Unavailable`](crate::FenceError::Unavailable).
    fn error_number(error: &Self::Error) -> Option<u16>;
}

/// A dyn-compatible [`FenceDriver`], so that applications don't compile the fencing logic.
pub(super) trait DynDriver: Send {
    fn execute<'a>(&'a mut self, sql: &'a str) -> Precompiled<'a, StoreResult<()>>;
    fn query<'a>(&'a mut self, sql: &'a str) -> Precompiled<'a, StoreResult<Option<String>>>;
}

impl<D: FenceDriver> DynDriver for D {
    fn execute<'a>(&'a mut self, sql: &'a str) -> Precompiled<'a, StoreResult<()>> {
        Precompiled::new(async { FenceDriver::execute(self, sql).await.map_err(failed::<D>) })
    }

    fn query<'a>(&'a mut self, sql: &'a str) -> Precompiled<'a, StoreResult<Option<String>>> {
        Precompiled::new(async { FenceDriver::query(self, sql).await.map_err(failed::<D>) })
    }
}

fn failed<D: FenceDriver>(error: D::Error) -> StoreError {
    match D::error_number(&error) {
        Some(number) => {
            ServerError::new(number, error.into().to_string()).classify(ErrorKind::Unavailable)
        }
        None => StoreError::unavailable(error),
    }
}

/// The connection of the application's transaction.
pub(super) enum Connection<'a> {
    Sqlx(&'a mut MySqlConnection),
    Other(&'a mut dyn DynDriver),
}

impl Connection<'_> {
    /// Runs transaction control statements, which are separated by semicolons.
    pub(super) async fn control(&mut self, statements: &'static str) -> StoreResult<()> {
        match self {
            Self::Sqlx(connection) => {
                connection.execute(statements).await.map_err(from_sqlx)?;
            }
            Self::Other(driver) => {
                for statement in statements.split("; ") {
                    driver.execute(statement).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn write(&mut self, statement: &Statement, prefix: &str) -> StoreResult<()> {
        match self {
            Self::Sqlx(connection) => {
                connection.execute(statement.query(prefix)).await.map_err(from_sqlx)?;
                Ok(())
            }
            Self::Other(driver) => driver.execute(&statement.inlined(prefix)).await,
        }
    }

    /// Runs a query that returns at most one string.
    pub(super) async fn read(
        &mut self,
        statement: &Statement,
        prefix: &str,
    ) -> StoreResult<Option<String>> {
        match self {
            Self::Sqlx(connection) => {
                let mut rows =
                    connection.fetch_all(statement.query(prefix)).await.map_err(from_sqlx)?;
                rows.pop().map(|row| Row(row).text(0)).transpose()
            }
            Self::Other(driver) => driver.query(&statement.inlined(prefix)).await,
        }
    }
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn from_sqlx(error: sqlx::Error) -> StoreError {
    classify(&error, ErrorKind::Unavailable)
}
