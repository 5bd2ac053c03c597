//! A durable subscription's position in the log, and its cursors.

use std::collections::BTreeSet;

use coordinator_core::{Cursor, FeedEvent, Gap, GapCause, Start, Topic};

use crate::settings::Settings;
use crate::store_data::StoreData;

/// Reads some topics from the log, in order (U10).
#[derive(Debug)]
pub(crate) struct LogReader {
    topics: BTreeSet<Topic>,
    /// The fingerprint of the store that is being read.
    store: u64,
    position: Position,
}

/// The contents of a cursor.
#[derive(Debug, Clone, Copy)]
struct Position {
    store: u64,
    /// The number of the store identity, which changes with each data loss.
    identity: u64,
    /// The number of the last message that was read or skipped.
    number: u64,
}

/// The text isn't a cursor of a memory store.
#[derive(Debug, thiserror::Error)]
#[error("`{0}` is not a memory store's cursor; pass the `cursor` of a message from this store")]
pub(crate) struct BadCursor(Cursor);

impl LogReader {
    pub(crate) fn new(
        topics: BTreeSet<Topic>,
        start: &Start,
        settings: &Settings,
        data: &StoreData,
    ) -> Result<Self, BadCursor> {
        let store = settings.fingerprint();
        let after = |number| Position { store, identity: data.position.identity, number };
        let position = match start {
            Start::Now => after(data.log.last_number),
            Start::Oldest => after(data.log.floor(&topics)),
            Start::After(cursor) => {
                Position::parse(cursor).ok_or_else(|| BadCursor(cursor.clone()))?
            }
        };
        Ok(Self { topics, store, position })
    }

    pub(crate) fn cursor(&self) -> Cursor {
        self.position.cursor()
    }

    /// Returns the next gap or message, or `None` at the end of the log.
    pub(crate) fn next(&mut self, data: &StoreData) -> Option<FeedEvent> {
        if let Some(gap) = self.skip_reset(data).or_else(|| self.skip_deleted(data)) {
            return Some(FeedEvent::Gap(gap));
        }
        let (number, frame) = data.log.next(&self.topics, self.position.number)?;
        self.position.number = *number;
        Some(FeedEvent::Frame { frame: frame.clone(), cursor: Some(self.position.cursor()) })
    }

    /// Reports a position that belongs to another log (U15). Numbers aren't reused after data loss,
    /// so only a position from another store has to start over.
    fn skip_reset(&mut self, data: &StoreData) -> Option<Gap> {
        let is_foreign =
            self.position.store != self.store || self.position.number > data.log.last_number;
        if is_foreign {
            self.position.store = self.store;
            self.position.number = data.log.floor(&self.topics);
        } else if self.position.identity == data.position.identity {
            return None;
        }
        self.position.identity = data.position.identity;
        Some(self.gap(GapCause::LogReset))
    }

    /// Reports messages that were deleted before they were read (U14).
    fn skip_deleted(&mut self, data: &StoreData) -> Option<Gap> {
        let floor = data.log.floor(&self.topics);
        if floor <= self.position.number {
            return None;
        }
        let from = self.position.cursor();
        self.position.number = floor;
        let mut gap = self.gap(GapCause::Retention);
        gap.range = Some((from, self.position.cursor()));
        Some(gap)
    }

    fn gap(&self, cause: GapCause) -> Gap {
        let mut gap = Gap::new(cause);
        if self.topics.len() == 1 {
            gap.topic = self.topics.first().cloned();
        }
        gap
    }
}

pub(crate) fn message_number(cursor: &Cursor) -> Option<u64> {
    Some(Position::parse(cursor)?.number)
}

impl Position {
    fn parse(cursor: &Cursor) -> Option<Self> {
        let (store, rest) = cursor.as_str().strip_prefix("memory-")?.split_once('-')?;
        let (identity, number) = rest.split_once('-')?;
        Some(Self {
            store: u64::from_str_radix(store, 16).ok()?,
            identity: identity.parse().ok()?,
            number: number.parse().ok()?,
        })
    }

    fn cursor(self) -> Cursor {
        Cursor::new(format!("memory-{:x}-{}-{}", self.store, self.identity, self.number))
    }
}
