//! Log queries, most of which run on the pool.

use std::iter::zip;
use std::sync::Arc;

use coordinator_core::Topic;
use tokio::time::Instant;

use super::batch::{Floor, Floors, LogBatch, parse_xid};
use super::cursor::LogIdentity;
use super::position::{LogPosition, LogTopics};
use super::read_state::ReadState;
use super::{Log, end_of};
use crate::config::Cursors;
use crate::connections::Connections;
use crate::query::{PortableParam, QueryError, ReadColumn as _, Row};
use crate::store_error::StoreError;

/// The maximum number of rows and bytes per read. The byte limit is approximate.
pub(super) const MAX_ROWS: i32 = 1_000;
pub(super) const MAX_BYTES: i64 = 1024 * 1024;

/// How far to rewind in a new log that lacks the last row read (U15).
const REWIND_MS: i64 = 60_000;

const COLUMNS: &str = "identity, snapshot, floor_xid, floor_id, waiting, \
    pg_catalog.uuid_send(topic), xid, id, number, at, origin, pg_catalog.uuid_send(instance), \
    stream, sequence, age, beacon, payload";

const READ: &str = "{schema}.log_read($1::text[]::uuid[], $2, $3::text::xid8, $4, $5, $6)";
const READ_NUMBERS: &str = "{schema}.log_read_numbers($1::text[]::uuid[], $2, $3, $4, $5)";
const HEAD: &str = concat!(
    "select identity, snapshot, numbers, {schema}.wall(), ",
    end_of!("$1::text[]::uuid[]"),
    " from {schema}.log_here($1::text[]::uuid[], $2)"
);
const RESUME: &str = "select xid, id \
    from {schema}.log_resume($1::text[]::uuid[], $2::text::xid8, $3, $4, $5)";
const RESUME_NUMBERS: &str = "select {schema}.log_resume_numbers($1::text[]::uuid[], $2, $3, $4)";
/// Returns the log's identity and each topic's floor, which is zero if nothing was deleted.
const FLOORS: &str = "select {schema}.log_identity(),
        array_agg(coalesce(known.xid::text::bigint, 0) order by one.place),
        array_agg(coalesce(known.id, 0) order by one.place)
    from unnest($1::text[]::uuid[]) with ordinality as one (topic, place)
    left join {schema}.log_floor as known on known.topic = one.topic";
const SKIP_DELETED: &str = "select {schema}.log_skip_deleted($1::text[]::uuid[], $2)";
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
        let mut batch = LogBatch::of(&rows, log_topics)?.ok_or_else(no_rows)?;

        // The highest floor shows that messages were lost, but not from which topics.
        let Some(highest_floor) = batch.highest_floor else {
            return Ok(batch);
        };
        match position {
            LogPosition::Watermark { .. } if ids.len() == 1 => {
                batch.floors = Floors::from([(0, highest_floor)]);
            }
            LogPosition::Watermark { .. } => {
                // If a cleanup has run since the read, a gap may cover rows that are in the batch.
                batch.floors = floors(&self.row(FLOORS, &[&ids]).await?)?;
            }
            LogPosition::Numbers(last_read) => {
                let row = self.row(SKIP_DELETED, &[&ids, last_read]).await?;
                batch.deleted_up_to = row.try_get(0)?;
            }
        }
        Ok(batch)
    }

    /// Returns a state positioned before all retained messages, which only reports later deletions
    /// (U14). This uses the control session, because the subscriber may be holding the last connection
    /// of the application's pool.
    pub(super) async fn oldest(
        &self,
        connections: &Connections,
        log_topics: Arc<LogTopics>,
    ) -> Result<ReadState, StoreError> {
        let ids = log_topics.ids();
        let row = Row::TokioPostgres(connections.call_row(FLOORS, &[&ids]).await?);
        let mut state = ReadState {
            log_topics,
            position: LogPosition::Watermark { xid: 0, id: 0 },
            identity: LogIdentity::of(row.try_get(0)?),
            timestamp: 0,
            already_committed: None,
            known_floors: Floors::new(),
        };
        match self.cursors {
            Cursors::Watermark => state.known_floors = floors(&row)?,
            Cursors::Counter => {
                let nothing_read = vec![0_i64; ids.len()];
                let row = connections.call_row(SKIP_DELETED, &[&ids, &nothing_read]).await?;
                state.position = LogPosition::Numbers(row.read(0)?);
            }
        }
        Ok(state)
    }

    /// Returns a state positioned after all committed messages.
    pub(super) async fn head(&self, topics: &[Topic]) -> Result<ReadState, StoreError> {
        let ids = LogTopics::new(topics).ids();
        let uses_counter = self.cursors == Cursors::Counter;
        let row = self.row(HEAD, &[&ids, &uses_counter]).await?;
        let identity = LogIdentity::of(row.try_get(0)?);
        let timestamp = row.try_get(3)?;
        let end = parse_xid(row.try_get(4)?);
        let mut state =
            ReadState::after_snapshot(topics, row.try_get(1)?, end, timestamp, identity);
        if uses_counter {
            let numbers: Option<Vec<i64>> = row.try_get(2)?;
            state.position = LogPosition::Numbers(numbers.unwrap_or_default());
        }
        Ok(state)
    }

    /// Translates a state to the log that has replaced its own (U15). Everything is read in one
    /// statement, because two connections can lead to different servers during a failover.
    pub(super) async fn resume(&self, mut state: ReadState) -> Result<ReadState, StoreError> {
        let ids = state.log_topics.ids();
        let stored_at = state.timestamp;
        let since = stored_at.saturating_sub(REWIND_MS);
        let (resume, params): (_, &[&dyn PortableParam]) = match &state.position {
            LogPosition::Watermark { xid, id } => {
                (RESUME, &[&ids, &xid.to_string(), id, &stored_at, &since])
            }
            LogPosition::Numbers(numbers) => (RESUME_NUMBERS, &[&ids, numbers, &stored_at, &since]),
        };
        let statement = format!(
            "select here.*, {{schema}}.wall(), resumed.* from ({FLOORS}) as here, ({resume}) as resumed"
        );
        let requested_at = Instant::now();
        let row = self.row(&statement, params).await?;

        state.identity = LogIdentity::of(row.try_get(0)?);
        if let Some(start) = &mut state.already_committed {
            start.log_replaced(row.try_get(3)?, requested_at);
        }
        match &mut state.position {
            LogPosition::Watermark { xid, id } => {
                *xid = parse_xid(row.try_get(4)?);
                *id = row.try_get(5)?;
                state.known_floors = floors(&row)?;
            }
            LogPosition::Numbers(numbers) => *numbers = row.try_get(4)?,
        }
        Ok(state)
    }

    /// Describes the transaction that is holding back the watermark (U16).
    pub(super) async fn blocker(&self) -> Result<String, StoreError> {
        Ok(self.row(BLOCKER, &[]).await?.try_get(0)?)
    }

    pub(super) async fn row(
        &self,
        statement: &str,
        params: &[&dyn PortableParam],
    ) -> Result<Row, StoreError> {
        let rows = self.pool.rows(statement, params).await?;
        rows.into_iter().next().ok_or_else(no_rows)
    }
}

/// Reads each topic's floor from a [`FLOORS`] row.
fn floors(row: &Row) -> Result<Floors, QueryError> {
    let xids: Option<Vec<i64>> = row.try_get(1)?;
    let ids: Option<Vec<i64>> = row.try_get(2)?;
    Ok(zip(xids.unwrap_or_default(), ids.unwrap_or_default())
        .map(|(xid, id)| Floor { xid: xid.unsigned_abs(), id })
        .enumerate()
        .collect())
}

fn no_rows() -> StoreError {
    StoreError::unavailable("the query returned no rows")
}
