//! Runs statements in the application's transactions.

use tokio_postgres::SimpleQueryMessage;

use crate::query::{self, PortableParam, QueryError, Row};
use sealed::{Connection, Sealed};

/// An open Postgres transaction. This trait is sealed.
///
/// | transaction | pass it as |
/// |---|---|
/// | `tokio_postgres::Transaction` (0.7) | `&mut tx` |
/// | `deadpool_postgres::Transaction`, which wraps the above | `&mut *tx` |
/// | `sqlx::PgTransaction` (0.9), with the feature `sqlx` | `&mut tx` |
///
/// Connections through a pooler are supported, including in transaction mode. With any other driver
/// or version, use [`FenceStatement`](crate::FenceStatement) and
/// [`OutboxStatement`](crate::OutboxStatement).
///
/// If a commit's wait for a synchronous standby is canceled, Postgres reports success with only a
/// warning, even though a failover could lose the commit. Coordinator reports its own writes as
/// `Indeterminate` in that case. Coordinator can't see your commits, so check for that warning
/// yourself.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a transaction that Coordinator can use",
    label = "begin a transaction, and pass `&mut tx`",
    note = "pass a tokio-postgres 0.7 or sqlx 0.9 transaction as `&mut tx`, or a deadpool-postgres \
     transaction as `&mut *tx`",
    note = "sqlx transactions require the `sqlx` feature of coordinator-node or coordinator-postgres",
    note = "with any other driver or version, such as SeaORM, Diesel or sqlx 0.8, run a \
     `FenceStatement` or `Outbox::statement` in your transaction, or implement `BatchDriver`; see \
     docs/fencing-with-other-drivers.md"
)]
pub trait PgTx: Sealed + Send {}

impl PgTx for tokio_postgres::Transaction<'_> {}

#[cfg(feature = "sqlx")]
#[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
impl PgTx for sqlx::PgTransaction<'_> {}

/// Runs a statement that returns one row.
pub(crate) async fn query_one(
    tx: &mut impl PgTx,
    statement: &str,
    params: &[&dyn PortableParam],
) -> Result<Row, QueryError> {
    match tx.connection() {
        Connection::TokioPostgres(client) => {
            let params = query::typed(params);
            let row = client.query_typed_one(statement, &params).await?;
            Ok(Row::TokioPostgres(row))
        }
        #[cfg(feature = "sqlx")]
        Connection::Sqlx(connection) => {
            // A named statement saves sqlx a round trip, but a pooler may lose the statement. Only
            // use named statements if the application already uses them on this connection.
            let uses_names = sqlx::Connection::cached_statements_size(connection) > 0;
            let query = query::for_sqlx(statement, params).persistent(uses_names);
            Ok(Row::Sqlx(query.fetch_one(connection).await?))
        }
    }
}

/// Runs a statement without preparing it, and returns the first value of its first row, if any.
pub(crate) async fn simple_query(
    tx: &mut impl PgTx,
    statement: &str,
) -> Result<Option<String>, QueryError> {
    match tx.connection() {
        Connection::TokioPostgres(client) => {
            let messages = client.simple_query(statement).await?;
            Ok(messages.iter().find_map(|message| match message {
                SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                _ => None,
            }))
        }
        #[cfg(feature = "sqlx")]
        Connection::Sqlx(connection) => {
            let statement = sqlx::AssertSqlSafe(statement.to_owned());
            let rows = sqlx::Executor::fetch_all(connection, statement).await?;
            Ok(rows.first().map(|row| sqlx::Row::try_get(row, 0)).transpose()?)
        }
    }
}

mod sealed {
    pub trait Sealed {
        fn connection(&mut self) -> Connection<'_>;
    }

    #[derive(Debug)]
    pub enum Connection<'a> {
        TokioPostgres(&'a tokio_postgres::Client),
        #[cfg(feature = "sqlx")]
        Sqlx(&'a mut sqlx::PgConnection),
    }

    impl Sealed for tokio_postgres::Transaction<'_> {
        fn connection(&mut self) -> Connection<'_> {
            Connection::TokioPostgres(self.client())
        }
    }

    #[cfg(feature = "sqlx")]
    impl Sealed for sqlx::PgTransaction<'_> {
        fn connection(&mut self) -> Connection<'_> {
            Connection::Sqlx(self)
        }
    }
}
