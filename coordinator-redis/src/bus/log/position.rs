//! Log positions and cursors.
//!
//! A cursor has the form `r1.POSITION,POSITION,…`, with one `IDENTITY:ID:NUMBER` position per
//! topic, sorted by topic name.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use coordinator_core::Cursor;

const VERSION: &str = "r1.";

/// A stream entry ID: the server time in milliseconds, and a sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(in crate::bus) struct EntryId {
    millis: u64,
    count: u64,
}

impl EntryId {
    /// Returns the lowest ID whose timestamp is `millis` earlier.
    pub(super) fn before(self, millis: u64) -> Self {
        Self { millis: self.millis.saturating_sub(millis), count: 0 }
    }

    /// Returns the next possible ID.
    pub(super) fn next(self) -> Self {
        Self { count: self.count.saturating_add(1), ..self }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.millis, self.count)
    }
}

impl FromStr for EntryId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (millis, count) = text.split_once('-').ok_or(())?;
        Ok(Self { millis: millis.parse().map_err(drop)?, count: count.parse().map_err(drop)? })
    }
}

/// The position just after a message in a topic's log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::bus) struct LogPosition {
    /// The log's identity. `None` matches any log.
    pub(in crate::bus) identity: Option<Arc<str>>,
    /// The entry containing the message. It may also contain later messages.
    pub(in crate::bus) id: EntryId,
    /// The message number. If `None`, the next message is accepted regardless of its number.
    pub(in crate::bus) number: Option<u64>,
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = self.identity.as_deref().unwrap_or_default();
        write!(f, "{identity}:{}:", self.id)?;
        match self.number {
            Some(number) => write!(f, "{number}"),
            None => Ok(()),
        }
    }
}

impl FromStr for LogPosition {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut parts = text.splitn(3, ':');
        let mut part = || parts.next().ok_or(());
        let identity = part()?;
        let id = part()?;
        let number = part()?;
        Ok(Self {
            identity: (!identity.is_empty()).then(|| identity.into()),
            id: id.parse()?,
            number: match number {
                "" => None,
                number => Some(number.parse().map_err(drop)?),
            },
        })
    }
}

/// Why a cursor cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum CursorError {
    #[error("`{text}` is not a valid Redis bus cursor")]
    Malformed { text: String },
    #[error("cursor covers {given} topics, but the subscription has {ours}")]
    TopicCountMismatch { given: usize, ours: usize },
}

/// Encodes positions, which must be sorted by topic, as a cursor.
pub(super) fn write_cursor(positions: &[&LogPosition]) -> Cursor {
    let positions: Vec<String> = positions.iter().map(ToString::to_string).collect();
    Cursor::new(format!("{VERSION}{}", positions.join(",")))
}

/// Decodes a cursor and checks that it has one position per topic.
pub(super) fn read_cursor(cursor: &Cursor, topics: usize) -> Result<Vec<LogPosition>, CursorError> {
    let text = cursor.as_str();
    let malformed = || CursorError::Malformed { text: text.to_owned() };
    let positions = text
        .strip_prefix(VERSION)
        .ok_or_else(malformed)?
        .split(',')
        .map(str::parse)
        .collect::<Result<Vec<LogPosition>, ()>>()
        .map_err(|()| malformed())?;
    if positions.len() != topics {
        return Err(CursorError::TopicCountMismatch { given: positions.len(), ours: topics });
    }
    Ok(positions)
}

/// Returns the timestamp of the entry that a single topic's cursor points into.
pub(in crate::bus) fn stored_at(cursor: &Cursor) -> Option<u64> {
    Some(read_cursor(cursor, 1).ok()?.first()?.id.millis)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_round_trip() {
        let known = LogPosition {
            identity: Some("0123456789abcdef/1700000000000000".into()),
            id: "1700000000001-3".parse().unwrap(),
            number: Some(7),
        };
        let positions = [known, LogPosition::default()];
        let cursor = write_cursor(&[&positions[0], &positions[1]]);
        let text = "r1.0123456789abcdef/1700000000000000:1700000000001-3:7,:0-0:";
        assert_eq!(cursor.as_str(), text);
        assert_eq!(read_cursor(&cursor, 2), Ok(positions.to_vec()));
        assert_eq!(
            read_cursor(&cursor, 1),
            Err(CursorError::TopicCountMismatch { given: 2, ours: 1 })
        );
    }

    #[test]
    fn malformed_cursors_are_rejected() {
        for text in ["", "1", "w1.a:1-1:1", "r1.", "r1.a:1:1", "r1.a:1-1:x", "r1.a:1-1"] {
            assert!(read_cursor(&Cursor::new(text), 1).is_err(), "{text}");
        }
    }
}
