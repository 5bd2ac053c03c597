//! The driver's client, wrapped so that every statement reaches the primary and carries its
//! session's label.

use std::sync::OnceLock;

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Error, Row, SimpleQueryMessage, Statement};

use super::id::SessionId;
use crate::pgpool::on_primary;

/// How much of a statement `pg_stat_activity` shows, with the default `track_activity_query_size`.
const VISIBLE_BYTES: usize = 1023;

/// Tells an administrator why a session blocks or is blocked. Labels are comments, because filters
/// and pooler rules depend on the exact `application_name`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Label {
    /// The control and listening sessions, which hold the liveness lock.
    Liveness,
    /// The session that waits for another process's liveness lock.
    CrashDetection,
}

impl Label {
    /// The manual quotes these comments, and monitoring filters may match them.
    const fn comment(self) -> &'static str {
        match self {
            Self::Liveness => "/* coordinator liveness session, do not terminate */",
            Self::CrashDetection => "/* coordinator crash detection, waits by design */",
        }
    }
}

/// Methods behave like the driver's of the same name.
pub(crate) struct Client {
    driver: tokio_postgres::Client,
    id: SessionId,
    label: OnceLock<Label>,
}

impl Client {
    pub(super) const fn new(driver: tokio_postgres::Client, id: SessionId) -> Self {
        Self { driver, id, label: OnceLock::new() }
    }

    /// Labels all later statements. Call this once, before preparing any.
    pub(crate) fn set_label(&self, label: Label) {
        self.label.get_or_init(|| label);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.driver.is_closed()
    }

    pub(crate) async fn batch_execute(&self, statements: &str) -> Result<(), Error> {
        self.driver.batch_execute(&self.text(statements)).await
    }

    pub(crate) async fn simple_query(
        &self,
        statement: &str,
    ) -> Result<Vec<SimpleQueryMessage>, Error> {
        self.driver.simple_query(&self.text(statement)).await
    }

    pub(crate) async fn query_typed(
        &self,
        statement: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Vec<Row>, Error> {
        self.driver.query_typed(&self.text(statement), parameters).await
    }

    pub(crate) async fn query_typed_one(
        &self,
        statement: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
    ) -> Result<Row, Error> {
        self.driver.query_typed_one(&self.text(statement), parameters).await
    }

    pub(crate) async fn prepare(&self, statement: &str) -> Result<Statement, Error> {
        self.prepare_typed(statement, &[]).await
    }

    pub(crate) async fn prepare_typed(
        &self,
        statement: &str,
        types: &[Type],
    ) -> Result<Statement, Error> {
        self.driver.prepare_typed(&self.text(statement), types).await
    }

    pub(crate) async fn query(
        &self,
        statement: &Statement,
        values: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, Error> {
        self.driver.query(statement, values).await
    }

    /// Terminates a backend if its row in `pg_stat_activity` meets `condition` (P24).
    ///
    /// Pgpool-II mistakes a terminated backend for a server shutdown and starts a failover, unless
    /// it has seen the PID as a literal in a simple query.
    pub(crate) async fn terminate(&self, pid: i32, condition: &str) -> Result<(), Error> {
        self.signal("pg_terminate_backend", pid, condition).await
    }

    /// Cancels a backend's statement if its row in `pg_stat_activity` meets `condition`.
    pub(crate) async fn cancel(&self, pid: i32, condition: &str) -> Result<(), Error> {
        self.signal("pg_cancel_backend", pid, condition).await
    }

    async fn signal(&self, function: &str, pid: i32, condition: &str) -> Result<(), Error> {
        let statement = format!(
            "select pg_catalog.{function}({pid}) from pg_catalog.pg_stat_activity \
             where pid = {pid} and {condition}"
        );
        self.batch_execute(&statement).await
    }

    fn text(&self, statement: &str) -> String {
        let mut text = on_primary(statement);
        if let Some(label) = self.label.get() {
            text = format!("{} {text}", label.comment());
        }
        // Truncation would hide the tag at the end, so repeat it at the start (P24).
        if text.len() > VISIBLE_BYTES {
            let tag = self.id.comment();
            if text.ends_with(&tag) {
                text = format!("{tag} {text}");
            }
        }
        text
    }
}
