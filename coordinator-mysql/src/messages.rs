//! The table of recent messages.
//!
//! `AUTO_INCREMENT` values can commit out of order, which would make a reader skip the late ones.
//! Instead, a publisher takes the highest committed ID plus one, and retries on a duplicate key.
//! IDs are therefore contiguous and in commit order. Cleanup always keeps the last row.

use std::sync::Arc;

use coordinator_core::{BadFrame, Bytes, Frame};

use crate::address::Id;
use crate::error::{Class, StoreResult};
use crate::identity::HEADER;
use crate::pool::{Pool, back_off};
use crate::records::Records;
use crate::statement::Statement;

/// A row or a page is full once it reaches this size.
const FULL_BYTES: usize = 512 * 1024;

/// A position in the table. IDs are only comparable within a generation.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Cursor {
    pub(crate) generation: u64,
    pub(crate) id: u64,
}

/// The rows from `first` to `last`, with the contents of those that match a topic filter.
pub(crate) struct Page {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) rows: Vec<(u64, Batch)>,
}

/// The contents of a row. An unreadable frame doesn't affect the others (U6).
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) topics: u64,
    pub(crate) frames: Vec<Frame>,
    pub(crate) malformed: Vec<BadFrame>,
}

/// Returns a topic's bit in a row's Bloom filter, which lets readers skip most other topics.
pub(crate) fn topic_bit(topic: &str) -> u64 {
    // The column is a signed `BIGINT`, so the highest bit stays clear.
    1 << (Id::of(&[topic]).as_ref()[0] % 63)
}

pub(crate) async fn append(records: &Records, batch: &[Frame]) -> StoreResult<()> {
    let mut topics = 0;
    let mut bytes = Vec::new();
    for (index, frame) in batch.iter().enumerate() {
        let encoded = frame.to_bytes();
        bytes.extend_from_slice(&(encoded.len() as u64).to_be_bytes());
        bytes.extend_from_slice(&encoded);
        topics |= topic_bit(frame.topic.name());
        if bytes.len() >= FULL_BYTES || index + 1 == batch.len() {
            insert(records, std::mem::take(&mut topics), &std::mem::take(&mut bytes)).await?;
        }
    }
    Ok(())
}

async fn insert(records: &Records, topics: u64, frames: &[u8]) -> StoreResult<()> {
    let sql = "INSERT INTO {p}_message (id, published, topics, size, frames) \
        SELECT COALESCE(head.id, 0) + 1, {now}, ?, ?, ? \
        FROM (SELECT MAX(id) AS id FROM {p}_message) head WHERE {writable}";
    let mut conflicts = 0;
    loop {
        let insert = Statement::new(sql).number(topics).number(frames.len() as u64).bytes(frames);
        match records.pool.write_slow(insert).await {
            Ok(true) => return Ok(()),
            Err(error) if Class::of(&error) == Some(Class::Conflict) => {}
            Err(error) if Class::of(&error) != Some(Class::MissingTable) => return Err(error),
            // A read reports a read-only server, and recreates a missing table.
            Ok(false) | Err(_) => {
                head(records).await?;
            }
        }
        back_off(&mut conflicts).await;
    }
}

/// Returns the position of the last row.
pub(crate) async fn head(records: &Records) -> StoreResult<Cursor> {
    let sql = format!("SELECT {HEADER}, (SELECT MAX(id) FROM {{p}}_message) FROM {{p}}_identity i");
    let (view, rows) = records.identity.read(Statement::new(sql)).await?;
    Ok(Cursor { generation: view.generation, id: rows[0].number(5)? })
}

/// Reads the next rows. Returns `None` if there are none, or if some were deleted during the read.
pub(crate) async fn page(pool: &Arc<Pool>, after: u64, topics: u64) -> StoreResult<Option<Page>> {
    let sql = "SELECT id, topics, size FROM {p}_message WHERE id > ? ORDER BY id LIMIT 256";
    let mut range = None;
    let mut matches = 0;
    let mut bytes = 0;
    for row in pool.read(Statement::new(sql).number(after)).await? {
        let id = row.number(0)?;
        let (_, last) = range.get_or_insert((id, id));
        *last = id;
        if row.number(1)? & topics != 0 {
            matches += 1;
            bytes += row.number(2)?;
        }
        if bytes >= FULL_BYTES as u64 {
            break;
        }
    }
    let Some((first, last)) = range else {
        return Ok(None);
    };

    let mut rows = Vec::new();
    if matches > 0 {
        let sql = "SELECT id, frames, topics FROM {p}_message \
            WHERE id BETWEEN ? AND ? AND topics & ? ORDER BY id";
        let select = Statement::new(sql).number(first).number(last).number(topics).returning(bytes);
        for row in pool.read(select).await? {
            rows.push((row.number(0)?, decode(row.bytes(1)?, row.number(2)?)));
        }
    }
    Ok((rows.len() == matches).then_some(Page { first, last, rows }))
}

fn decode(mut bytes: &[u8], topics: u64) -> Batch {
    let mut batch = Batch { topics, ..Batch::default() };
    while !bytes.is_empty() {
        let split = bytes.split_first_chunk().and_then(|(length, rest)| {
            rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)
        });
        // A truncated row ends with an empty frame, which is malformed.
        let (frame, rest) = split.unwrap_or_default();
        match Frame::from_bytes(Bytes::copy_from_slice(frame)) {
            Ok(frame) => batch.frames.push(frame),
            Err(error) => batch.malformed.push(BadFrame::new(error.to_string())),
        }
        bytes = rest;
    }
    batch
}
