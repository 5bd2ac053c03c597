//! The pool for bulk reads: the application's, or a small one of our own sessions.

mod own;

use std::time::Duration;

use crate::config::PostgresConfig;
use crate::names::Schema;
use crate::query::{PortableParam, Row};
use crate::session::{SessionOptions, Target};
use crate::store_error::StoreError;
use own::OwnPool;
pub(crate) use own::{ACQUIRE_TIMEOUT, MAX_SESSIONS};

/// How long a read may take: a server may hang while its sockets stay open.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// The mode is explicit, because the role or the application's pool may have other defaults. The
/// timeout equals [`ANSWER_TIMEOUT`], and releases our locks if this process freezes before it commits.
const BEGIN: &str = "begin isolation level read committed read write; \
    set local idle_in_transaction_session_timeout = '10s'";

/// Runs bulk reads. Liveness never depends on it: an application may have used up its pool.
#[derive(Debug)]
pub(crate) struct Pool {
    schema: Schema,
    source: Source,
}

#[derive(Debug)]
enum Source {
    Own(Box<OwnPool>),
    #[cfg(feature = "sqlx")]
    Given(sqlx::PgPool),
}

impl Pool {
    /// `options` are those of our own sessions: `None` behind a pooler.
    #[cfg_attr(
        not(feature = "sqlx"),
        expect(unused_variables, reason = "no pool can be given")
    )]
    pub(crate) fn new(
        config: &PostgresConfig,
        schema: Schema,
        target: &Target,
        options: Option<SessionOptions>,
    ) -> Self {
        #[cfg(feature = "sqlx")]
        if let Some(pool) = &config.pool {
            let source = Source::Given(pool.clone());
            return Self { schema, source };
        }
        let source = Source::Own(Box::new(OwnPool::new(target, options)));
        Self { schema, source }
    }

    /// Runs a statement, with the name of the schema for `{schema}`, and returns its rows. The
    /// statement must be read-only or repeatable: an error does not say whether it took effect.
    pub(crate) async fn rows(
        &self,
        statement: &str,
        params: &[&dyn PortableParam],
    ) -> Result<Vec<Row>, StoreError> {
        let statement = self.schema.sql(statement);
        match &self.source {
            Source::Own(pool) => pool.rows(&statement, params).await,
            #[cfg(feature = "sqlx")]
            Source::Given(pool) => rows_of_given(pool, &statement, params).await,
        }
    }
}

#[cfg(feature = "sqlx")]
async fn rows_of_given(
    pool: &sqlx::PgPool,
    statement: &str,
    params: &[&dyn PortableParam],
) -> Result<Vec<Row>, StoreError> {
    use coordinator_backend_kit::lenient_timeout;
    use sqlx::Connection as _;

    use crate::query::{QueryError, for_sqlx};

    let mut connection = pool.acquire().await.map_err(QueryError::from)?;
    let rows = async {
        // The pool may lead through a pooler, which keeps an unnamed statement and its parameters
        // in one session only within a transaction.
        let mut transaction = connection.begin_with(BEGIN).await?;
        let query = for_sqlx(statement, params).persistent(false);
        let rows = query.fetch_all(&mut *transaction).await?;
        transaction.commit().await?;
        Ok::<_, QueryError>(rows)
    };
    if let Ok(rows) = lenient_timeout(ANSWER_TIMEOUT, rows).await {
        return Ok(rows?.into_iter().map(Row::Sqlx).collect());
    }
    // A connection that hangs must not be reused.
    drop(connection.detach());
    Err(no_answer())
}

fn no_answer() -> StoreError {
    StoreError::unavailable(format!(
        "the pool's connection gave no answer within {ANSWER_TIMEOUT:?}"
    ))
}
