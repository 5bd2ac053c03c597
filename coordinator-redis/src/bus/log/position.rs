//! Positions in logs, and cursors: `r1.POSITION,POSITION,…`, with one position for each topic of
//! the subscription, ordered by topic name. Each is `IDENTITY:ID:NUMBER`.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use coordinator_core::Cursor;

const VERSION: &str = "r1.";

/// The id of a stream entry: the server's clock in milliseconds, and a count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(in crate::bus) struct EntryId {
    millis: u64,
    count: u64,
}

impl EntryId {
    /// The first possible id of this many milliseconds earlier.
    pub(super) fn before(self, millis: u64) -> Self {
        Self {
            millis: self.millis.saturating_sub(millis),
            count: 0,
        }
    }

    /// The next possible id.
    pub(super) fn next(self) -> Self {
        Self {
            count: self.count.saturating_add(1),
            ..self
        }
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
        Ok(Self {
            millis: millis.parse().map_err(drop)?,
            count: count.parse().map_err(drop)?,
        })
    }
}

/// The position behind a message in a topic's log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::bus) struct LogPosition {
    /// The identity of the log. `None`: any log.
    pub(in crate::bus) identity: Option<Arc<str>>,
    /// The entry that holds the message. More messages of the same entry may follow.
    pub(in crate::bus) id: EntryId,
    /// The number of the message. `None`: any number may follow.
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
        let (identity, id, number) = (part()?, part()?, part()?);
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
    #[error("`{text}` is no cursor of this bus")]
    NoCursor { text: String },
    #[error("the cursor is of a subscription to {given} topics, and this one has {ours}")]
    OtherTopics { given: usize, ours: usize },
}

/// Writes a cursor from the positions of a subscription's topics, in order.
pub(super) fn write_cursor(positions: &[&LogPosition]) -> Cursor {
    let positions: Vec<String> = positions.iter().map(ToString::to_string).collect();
    Cursor::new(format!("{VERSION}{}", positions.join(",")))
}

/// Reads the positions from a cursor.
pub(super) fn read_cursor(cursor: &Cursor, topics: usize) -> Result<Vec<LogPosition>, CursorError> {
    let text = cursor.as_str();
    let no_cursor = || CursorError::NoCursor {
        text: text.to_owned(),
    };
    let positions = text.strip_prefix(VERSION).ok_or_else(no_cursor)?;
    let positions: Result<Vec<LogPosition>, ()> = positions.split(',').map(str::parse).collect();
    let positions = positions.map_err(|()| no_cursor())?;
    if positions.len() != topics {
        return Err(CursorError::OtherTopics {
            given: positions.len(),
            ours: topics,
        });
    }
    Ok(positions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_says_what_was_written() {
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
            Err(CursorError::OtherTopics { given: 2, ours: 1 })
        );
    }

    #[test]
    fn a_text_that_is_no_cursor_is_refused() {
        for text in [
            "",
            "1",
            "w1.a:1-1:1",
            "r1.",
            "r1.a:1:1",
            "r1.a:1-1:x",
            "r1.a:1-1",
        ] {
            assert!(read_cursor(&Cursor::new(text), 1).is_err(), "{text}");
        }
    }
}
