//! Log queries, which run on the pool.

use coordinator_core::Topic;

use super::Log;
use super::batch::LogBatch;
use super::cursor::LogIdentity;
use super::position::{LogPosition, LogTopics};
use super::read_state::ReadState;
use crate::config::Cursors;
use crate::query::{PortableParam, QueryError, Row};
use crate::store_error::StoreError;

/// The maximum number of rows and bytes per read. The byte limit is approximate.
pub(super) const MAX_ROWS: i32 = 1_000;
pub(super) const MAX_BYTES: i64 = 1024 * 1024;

const COLUMNS: &str = "identity, snapshot, floor_xid, floor_id, floor_number, waiting, \
    pg_catalog.uuid_send(topic), xid, id, number, at, origin, pg_catalog.uuid_send(instance), \
    stream, sequence, age, beacon, payload";

const READ: &str = "{schema}.log_read($1::text[]::uuid[], $2, $3::text::xid8, $4, $5, $6)";
const READ_NUMBERS: &str = "{schema}.log_read_numbers($1::text[]::uuid[], $2, $3, $4, $5)";
const HEAD: &str = "select identity, snapshot, numbers, {schema}.wall() \
    from {schema}.log_here($1::text[]::uuid[], $2)";
const REWIND: &str = "select xid, id, numbers from {schema}.log_rewind($1::text[]::uuid[], $2)";
const NUMBER: &str = "select {schema}.log_number($1::text[]::uuid[])";
const BLOCKER: &str = "select {schema}.log_blocker()";

impl Log {
    /// Reads the rows after `position`. If `needs_numbering` is set, pending rows are numbered
    /// first (U12).
    pub(super) async fn fetch(
        &self,
        log_topics: &LogTopics,
        position: &LogPosition,
        needs_numbering: bool,
    ) -> Result<LogBatch, StoreError> {
        let ids = log_topics.ids();
        let names = log_topics.names();
        if needs_numbering {
            self.pool.rows(NUMBER, &[&ids]).await?;
        }
        let (function, params): (_, &[&dyn PortableParam]) = match position {
            LogPosition::Watermark { xid, id } => {
                (READ, &[&ids, &names, &xid.to_string(), id, &MAX_ROWS, &MAX_BYTES])
            }
            LogPosition::Numbers(numbers) => {
                (READ_NUMBERS, &[&ids, &names, numbers, &MAX_ROWS, &MAX_BYTES])
            }
        };
        let statement = format!("select {COLUMNS} from {function}");
        let rows = self.pool.rows(&statement, params).await?;
        LogBatch::of(&rows, log_topics)?.ok_or_else(no_rows)
    }

    /// Returns a state positioned after all committed messages.
    pub(super) async fn head(&self, topics: &[Topic]) -> Result<ReadState, StoreError> {
        let ids = LogTopics::new(topics).ids();
        let uses_counter = self.cursors == Cursors::Counter;
        let row = self.row(HEAD, &[&ids, &uses_counter]).await?;
        let identity = LogIdentity::of(row.try_get(0)?);
        let timestamp = row.try_get(3)?;
        let mut state = ReadState::after_snapshot(topics, row.try_get(1)?, timestamp, identity);
        if uses_counter {
            state.position = numbers(&row)?;
            state.already_committed = None;
        }
        Ok(state)
    }

    /// Returns the position just before the first row stored at or after `since` (U15).
    pub(super) async fn rewind(
        &self,
        log_topics: &LogTopics,
        since: i64,
    ) -> Result<LogPosition, StoreError> {
        let row = self.row(REWIND, &[&log_topics.ids(), &since]).await?;
        Ok(match self.cursors {
            Cursors::Watermark => LogPosition::Watermark {
                xid: row.try_get::<&str>(0)?.parse().unwrap_or(0),
                id: row.try_get(1)?,
            },
            Cursors::Counter => numbers(&row)?,
        })
    }

    /// Describes the transaction that is holding back the watermark (U16).
    pub(super) async fn blocker(&self) -> Result<String, StoreError> {
        Ok(self.row(BLOCKER, &[]).await?.try_get(0)?)
    }

    async fn row(&self, statement: &str, params: &[&dyn PortableParam]) -> Result<Row, StoreError> {
        let rows = self.pool.rows(statement, params).await?;
        rows.into_iter().next().ok_or_else(no_rows)
    }
}

/// Reads each topic's last message number from a [`HEAD`] or [`REWIND`] row.
fn numbers(row: &Row) -> Result<LogPosition, QueryError> {
    let numbers: Option<Vec<i64>> = row.try_get(2)?;
    Ok(LogPosition::Numbers(numbers.unwrap_or_default()))
}

fn no_rows() -> StoreError {
    StoreError::unavailable("the query returned no rows")
}
