//! Decodes the result of a log read.

use std::collections::BTreeMap;

use coordinator_core::{Bytes, Frame, FrameKind, Instance, MemberId};
use uuid::Uuid;

use super::cursor::LogIdentity;
use super::position::{LogPosition, LogTopics, Snapshot};
use crate::query::{QueryError, Row};

/// An ordered batch of rows, with the log state.
#[derive(Debug, Clone)]
pub(super) struct LogBatch {
    pub(super) identity: LogIdentity,
    pub(super) snapshot: Snapshot,
    /// The highest position up to which rows were deleted, if any of them hadn't been read yet.
    pub(super) highest_floor: Option<Floor>,
    /// In watermark mode, each topic's floor. Empty unless there is a `highest_floor`.
    pub(super) floors: Floors,
    /// In counter mode, the number up to which each topic's messages were deleted. Empty unless
    /// there is a `highest_floor`.
    pub(super) deleted_up_to: Vec<i64>,
    /// Whether some rows are not deliverable yet.
    pub(super) has_pending_rows: bool,
    pub(super) rows: Vec<LogRow>,
    pub(super) bytes: usize,
}

/// A position below which rows were deleted (U14).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Floor {
    pub(super) xid: u64,
    pub(super) id: i64,
}

/// Floors by topic index.
pub(super) type Floors = BTreeMap<usize, Floor>;

impl Floor {
    /// Decodes the transaction ID in `column` and the row ID that follows it.
    fn of(row: &Row, column: usize) -> Result<Option<Self>, QueryError> {
        let Some(xid) = row.try_get::<Option<&str>>(column)? else {
            return Ok(None);
        };
        Ok(Some(Self { xid: parse_xid(xid), id: row.try_get(column + 1)? }))
    }

    pub(super) fn position(self) -> LogPosition {
        LogPosition::Watermark { xid: self.xid, id: self.id }
    }
}

/// A message read from the log.
#[derive(Debug, Clone)]
pub(super) struct LogRow {
    pub(super) topic_index: usize,
    pub(super) xid: u64,
    pub(super) id: i64,
    /// The transaction that stored the row, which is below `xid` if that was raised (U25).
    pub(super) transaction: u64,
    pub(super) number: Option<i64>,
    pub(super) timestamp: i64,
    pub(super) frame: Frame,
}

impl LogBatch {
    /// Decodes a query result. Returns `None` if it has no rows, which our SQL functions never
    /// produce.
    pub(super) fn of(rows: &[Row], log_topics: &LogTopics) -> Result<Option<Self>, QueryError> {
        let Some(first) = rows.first() else {
            return Ok(None);
        };
        let mut batch = Self {
            identity: LogIdentity::of(first.try_get(0)?),
            snapshot: Snapshot::parse(first.try_get(1)?),
            highest_floor: Floor::of(first, 2)?,
            floors: Floors::new(),
            deleted_up_to: Vec::new(),
            has_pending_rows: first.try_get(4)?,
            rows: Vec::with_capacity(rows.len()),
            bytes: 0,
        };
        for row in rows {
            if let Some(row) = log_row(row, log_topics)? {
                batch.bytes += row.frame.payload.len();
                batch.rows.push(row);
            }
        }
        Ok(Some(batch))
    }
}

fn log_row(row: &Row, log_topics: &LogTopics) -> Result<Option<LogRow>, QueryError> {
    let Some(xid) = row.try_get::<Option<&str>>(6)? else {
        return Ok(None);
    };
    let id = Uuid::from_bytes(uuid_bytes(row.try_get(5)?));
    let (Some(index), Some(topic)) = (log_topics.index(id), log_topics.topics.get(&id)) else {
        return Ok(None);
    };
    let origin = String::from_utf8_lossy(row.try_get(10)?);
    let instance = Instance::from_bytes(uuid_bytes(row.try_get(11)?));
    let payload: Vec<u8> = row.try_get(16)?;
    let mut frame =
        Frame::new(topic.clone(), MemberId::new(origin), instance, Bytes::from(payload));
    frame.stream = row.try_get::<i64>(12)?.unsigned_abs();
    frame.sequence = row.try_get::<i64>(13)?.unsigned_abs();
    // A negative age says how far `log_append` raised the row's `xid`.
    let age: i64 = row.try_get(14)?;
    frame.age = std::time::Duration::from_micros(age.max(0).unsigned_abs());
    if row.try_get(15)? {
        frame.kind = FrameKind::Beacon;
    }
    let xid = parse_xid(xid);
    Ok(Some(LogRow {
        topic_index: index,
        xid,
        id: row.try_get(7)?,
        transaction: xid.saturating_add_signed(age.min(0)),
        number: row.try_get(8)?,
        timestamp: row.try_get(9)?,
        frame,
    }))
}

/// Parses a transaction ID, which the server sends as text.
pub(super) fn parse_xid(digits: &str) -> u64 {
    digits.parse().unwrap_or(0)
}

fn uuid_bytes(bytes: &[u8]) -> [u8; 16] {
    bytes.try_into().unwrap_or_default()
}
