//! The statements on the log. They use the pool.

use std::sync::Arc;

use super::batch::LogBatch;
use super::cursor::LogIdentity;
use super::position::{LogPosition, LogTopics};
use crate::config::Cursors;
use crate::names::Schema;
use crate::pool::Pool;
use crate::query::{PortableParam, QueryError, Row};
use crate::store_error::StoreError;

/// The most rows of one read, and about the most bytes.
pub(super) const MAX_ROWS: i32 = 1_000;
pub(super) const MAX_BYTES: i64 = 1024 * 1024;

const COLUMNS: &str = "identity, snapshot, floor_xid, floor_id, floor_number, waiting, \
    pg_catalog.uuid_send(topic), xid, id, number, at, origin, pg_catalog.uuid_send(instance), \
    stream, sequence, age, beacon, payload";

/// The statements, with the schema's name inserted.
#[derive(Debug)]
pub(super) struct Statements {
    pool: Arc<Pool>,
    cursors: Cursors,
    read: String,
    head: String,
    rewind: String,
    number: String,
    blocker: String,
}

/// The state of the log at the start of a subscription.
#[derive(Debug)]
pub(super) struct LogHead {
    pub(super) identity: LogIdentity,
    pub(super) snapshot: String,
    pub(super) numbers: Vec<i64>,
    /// The server's time, in milliseconds.
    pub(super) at: i64,
}

impl Statements {
    pub(super) fn new(schema: &Schema, pool: Arc<Pool>, cursors: Cursors) -> Self {
        let read = match cursors {
            Cursors::Watermark => {
                "{schema}.log_read($1::text[]::uuid[], $2, $3::text::xid8, $4, $5, $6)"
            }
            Cursors::Counter => "{schema}.log_read_numbers($1::text[]::uuid[], $2, $3, $4, $5)",
        };
        Self {
            pool,
            cursors,
            read: schema.sql(&format!("select {COLUMNS} from {read}")),
            head: schema.sql(
                "select identity, snapshot, numbers, {schema}.wall() \
                 from {schema}.log_here($1::text[]::uuid[], $2)",
            ),
            rewind: schema
                .sql("select xid, id, numbers from {schema}.log_rewind($1::text[]::uuid[], $2)"),
            number: schema.sql("select {schema}.log_number($1::text[]::uuid[])"),
            blocker: schema.sql("select {schema}.log_blocker()"),
        }
    }

    /// Reads the rows after a position.
    pub(super) async fn read(
        &self,
        log_topics: &LogTopics,
        position: &LogPosition,
    ) -> Result<LogBatch, StoreError> {
        let (ids, names) = (log_topics.ids(), log_topics.names());
        let params: &[&dyn PortableParam] = match position {
            LogPosition::Watermark { xid, id } => {
                &[&ids, &names, &xid.to_string(), id, &MAX_ROWS, &MAX_BYTES]
            }
            LogPosition::Numbers(numbers) => &[&ids, &names, numbers, &MAX_ROWS, &MAX_BYTES],
        };
        let rows = self.pool.rows(&self.read, params).await?;
        LogBatch::of(&rows, log_topics)?.ok_or_else(nothing)
    }

    pub(super) async fn head(&self, log_topics: &LogTopics) -> Result<LogHead, StoreError> {
        let (ids, uses_counter) = (log_topics.ids(), self.cursors == Cursors::Counter);
        let rows = self.pool.rows(&self.head, &[&ids, &uses_counter]).await?;
        head_of(rows.first().ok_or_else(nothing)?).map_err(StoreError::from)
    }

    /// Returns the position before the first row since that time (U15).
    pub(super) async fn rewind(
        &self,
        log_topics: &LogTopics,
        since: i64,
    ) -> Result<LogPosition, StoreError> {
        let ids = log_topics.ids();
        let rows = self.pool.rows(&self.rewind, &[&ids, &since]).await?;
        let row = rows.first().ok_or_else(nothing)?;
        position_of(row, self.cursors).map_err(StoreError::from)
    }

    /// Numbers the rows that have no number yet (U12).
    pub(super) async fn number(&self, log_topics: &LogTopics) -> Result<(), StoreError> {
        let ids = log_topics.ids();
        self.pool.rows(&self.number, &[&ids]).await.map(drop)
    }

    /// Describes the transaction that holds back the watermark (U16).
    pub(super) async fn blocker(&self) -> Result<String, StoreError> {
        let rows = self.pool.rows(&self.blocker, &[]).await?;
        let row = rows.first().ok_or_else(nothing)?;
        row.try_get(0).map_err(StoreError::from)
    }
}

fn head_of(row: &Row) -> Result<LogHead, QueryError> {
    Ok(LogHead {
        identity: LogIdentity::of(row.try_get(0)?),
        snapshot: row.try_get(1)?,
        numbers: row.try_get::<Option<_>>(2)?.unwrap_or_default(),
        at: row.try_get(3)?,
    })
}

fn position_of(row: &Row, cursors: Cursors) -> Result<LogPosition, QueryError> {
    Ok(match cursors {
        Cursors::Watermark => LogPosition::Watermark {
            xid: row.try_get::<&str>(0)?.parse().unwrap_or(0),
            id: row.try_get(1)?,
        },
        Cursors::Counter => LogPosition::Numbers(row.try_get::<Option<_>>(2)?.unwrap_or_default()),
    })
}

fn nothing() -> StoreError {
    StoreError::unavailable("the server answered with nothing")
}
