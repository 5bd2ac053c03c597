//! Reads the log of one topic: decides which messages to deliver, and finds those that are missing.

use coordinator_core::relay::{Packed, Repeats, Unpacker};
use coordinator_core::{BadFrame, Frame, FrameError, Gap, GapCause, Topic};

use super::position::LogPosition;
use super::stream_inbox::EntryNotice;
use super::{Entry, Page};

/// U15: how much to read again of a log that has replaced another one.
const REWIND_MS: u64 = 60_000;

/// An event that a reader emits.
#[derive(Debug, PartialEq)]
pub(super) enum ReadEvent {
    Frame(Frame),
    Gap(Gap),
    /// The messages between the current position and this one were deleted.
    Missing {
        count: u64,
        up_to: LogPosition,
    },
    Malformed(BadFrame),
}

/// A topic, and the position up to which its log was read.
#[derive(Debug)]
pub(super) struct StreamReader {
    pub(super) topic: Topic,
    pub(super) position: LogPosition,
    repeats: Repeats,
    /// Whether the log may have unread entries.
    behind: bool,
    /// Whether the position is known. If not, the first notice sets it.
    has_position: bool,
}

impl StreamReader {
    pub(super) fn new(topic: Topic, position: LogPosition) -> Self {
        Self {
            topic,
            position,
            repeats: Repeats::default(),
            behind: true,
            has_position: true,
        }
    }

    /// Begins at the first notice and reads nothing before it. For topics whose log may stay empty
    /// for ever.
    pub(super) fn from_first_notice(topic: Topic) -> Self {
        Self {
            behind: false,
            has_position: false,
            ..Self::new(topic, LogPosition::default())
        }
    }

    pub(super) fn has_position(&self) -> bool {
        self.has_position
    }

    /// Marks the log as having unread entries.
    pub(super) fn set_behind(&mut self) {
        self.behind = self.has_position;
    }

    pub(super) fn is_behind(&self) -> bool {
        self.behind
    }

    /// Marks the beginning of a read.
    pub(super) fn begin_read(&mut self) {
        self.behind = false;
    }

    /// Delivers the entry of a notice if it directly follows the known position. Otherwise the log
    /// must be read.
    pub(super) fn handle_notice(
        &mut self,
        notice: &EntryNotice,
        emit: &mut dyn FnMut(&LogPosition, ReadEvent),
    ) {
        // The notice may come from another database, so read the entry from this one.
        if !std::mem::replace(&mut self.has_position, true) {
            self.position.id = notice.entry.id;
        }
        let is_next = self.position.identity.as_ref() == Some(&notice.identity)
            && self
                .position
                .number
                .is_some_and(|last| notice.entry.first <= last.saturating_add(1));
        if !is_next
            || self.behind
            || notice.entry.packet.is_empty()
            || self.repeats_a_number(&notice.entry)
        {
            self.behind = true;
            return;
        }
        self.entry(&notice.entry, emit);
    }

    /// Handles the result of a read.
    pub(super) fn read(&mut self, page: &Page, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        let mut entries = page.entries.iter();
        if entries.any(|entry| self.repeats_a_number(entry)) {
            self.position.identity = Some(page.identity.clone());
            return self.rewind(emit);
        }
        let known = self.position.identity.replace(page.identity.clone());
        if let Some(known) = known.filter(|known| *known != page.identity) {
            if !self.is_continued_in(page, &known) {
                return self.rewind(emit);
            }
            emit(&self.position, ReadEvent::Gap(self.reset_gap()));
        }
        for entry in &page.entries {
            self.missing(entry.first.saturating_sub(1), emit);
            self.entry(entry, emit);
        }
        if page.more {
            self.behind = true;
        } else {
            self.missing(page.last, emit);
        }
    }

    /// Reports the messages between the current position and this number as missing.
    fn missing(&mut self, up_to: u64, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        let before = self.position.clone();
        let last = *self.position.number.get_or_insert(up_to);
        if last >= up_to {
            return;
        }
        self.position.number = Some(up_to);
        let missing = ReadEvent::Missing {
            count: up_to - last,
            up_to: self.position.clone(),
        };
        emit(&before, missing);
    }

    /// Delivers the messages of an entry that are new.
    fn entry(&mut self, entry: &Entry, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        let mut number = entry.first;
        let mut read = || -> Result<(), FrameError> {
            let mut unpacker = Unpacker::new(entry.packet.clone())?;
            while let Some(packed) = unpacker.next_frame()? {
                let (Packed::Whole(frame) | Packed::Away(frame, _)) = packed;
                if self.position.number.is_none_or(|last| number > last) {
                    (self.position.id, self.position.number) = (entry.id, Some(number));
                    if self.repeats.is_new(&frame) {
                        emit(&self.position, ReadEvent::Frame(frame));
                    }
                }
                number += 1;
            }
            Ok(())
        };
        if let Err(error) = read() {
            tracing::warn!(id = %entry.id, %error, "an entry of a log cannot be read");
            // The entry's number of messages is unknown, so accept any number next.
            (self.position.id, self.position.number) = (entry.id.next(), None);
            let mut bad = BadFrame::new(error.to_string());
            bad.topic = Some(self.topic.clone());
            emit(&self.position, ReadEvent::Malformed(bad));
        }
    }

    /// Whether a log with a new identity continues the known one: the page, which was read from the
    /// current position, still contains the last message that was read, and the log was created at
    /// the same time. Then the server has restarted or a replica was promoted, this part was kept,
    /// and nothing must be read again.
    fn is_continued_in(&self, page: &Page, known: &str) -> bool {
        let birth = |identity: &str| identity.rsplit_once('/').map(|(_, birth)| birth.to_owned());
        let mut entries = page.entries.iter();
        let (Some(entry), Some(number)) = (entries.next(), self.position.number) else {
            return false;
        };
        let end = entries
            .next()
            .map_or(page.last, |next| next.first.saturating_sub(1));
        birth(known) == birth(&page.identity)
            && entry.id == self.position.id
            && (entry.first..=end).contains(&number)
    }

    /// Whether a later entry has the number of a message that was already read. Then the server has
    /// loaded an older copy of its data without a restart.
    fn repeats_a_number(&self, entry: &Entry) -> bool {
        entry.id > self.position.id && self.position.number.is_some_and(|last| entry.first <= last)
    }

    /// U15: handles a log that has replaced the known one. It may lack messages that were read from
    /// the old one, and may contain others that were read. So the last minute is read again, except
    /// for messages that are remembered.
    fn rewind(&mut self, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        self.position.id = self.position.id.before(REWIND_MS);
        self.position.number = None;
        self.behind = true;
        emit(&self.position, ReadEvent::Gap(self.reset_gap()));
    }

    /// The gap for a server with a new store identity. It may have lost messages that it had
    /// accepted and nobody has read. So the gap is reported even if all messages that were read are
    /// still there.
    fn reset_gap(&self) -> Gap {
        let mut gap = Gap::new(GapCause::LogReset);
        gap.topic = Some(self.topic.clone());
        gap
    }
}

#[cfg(test)]
mod tests {
    use coordinator_core::relay::Packer;
    use coordinator_core::{Bytes, Instance, MemberId};

    use super::super::position::EntryId;
    use super::*;

    fn entry(first: u64, count: u64) -> Entry {
        let mut packer = Packer::default();
        for sequence in first..first + count {
            let instance = Instance::from_bytes([1; 16]);
            let frame = Frame::new(Topic::new("t"), MemberId::from("a"), instance, Bytes::new());
            packer.whole(&frame.sequence(sequence));
        }
        Entry {
            id: id(first),
            first,
            packet: packer.finish(),
        }
    }

    fn id(number: u64) -> EntryId {
        format!("{}-0", 1_000_000 + number).parse().unwrap()
    }

    fn notice(identity: &str, entry: Entry) -> EntryNotice {
        EntryNotice {
            identity: identity.into(),
            entry,
        }
    }

    fn page(identity: &str, last: u64, entries: Vec<Entry>) -> Page {
        Page {
            identity: identity.into(),
            last,
            more: false,
            entries,
        }
    }

    /// A reader behind the message of this number, with nothing to read.
    fn at(number: u64) -> StreamReader {
        let position = LogPosition {
            identity: Some("a".into()),
            id: id(number),
            number: Some(number),
        };
        let mut reader = StreamReader::new(Topic::new("t"), position);
        reader.begin_read();
        reader
    }

    /// The emitted events: sequences of messages, counts of missing ones as negative numbers, 0 for
    /// a reset.
    fn events(work: impl FnOnce(&mut dyn FnMut(&LogPosition, ReadEvent))) -> Vec<i64> {
        let mut all = Vec::new();
        work(&mut |_, event| {
            all.push(match event {
                ReadEvent::Frame(frame) => i64::try_from(frame.sequence).unwrap(),
                ReadEvent::Missing { count, .. } => -i64::try_from(count).unwrap(),
                ReadEvent::Gap(gap) => {
                    assert_eq!(gap.cause, GapCause::LogReset);
                    0
                }
                ReadEvent::Malformed(_) => 1_000,
            });
        });
        all
    }

    /// U10: a notice is delivered only if no earlier message can be missing.
    #[test]
    fn news_that_follow_are_taken_and_others_make_it_read() {
        let mut reader = at(3);
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(4, 2)), to)),
            [4, 5]
        );
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(4, 3)), to)),
            [6]
        );
        assert!(!reader.is_behind());
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(8, 1)), to)),
            [0; 0]
        );
        assert!(reader.is_behind());
        let read = page("a", 8, vec![entry(7, 1), entry(8, 1)]);
        reader.begin_read();
        assert_eq!(events(|to| reader.read(&read, to)), [7, 8]);
    }

    /// U14: deleted messages are a gap with the exact count, in the middle as well as at the end.
    #[test]
    fn what_is_missing_is_counted() {
        let mut reader = at(3);
        let read = page("a", 9, vec![entry(6, 2)]);
        assert_eq!(events(|to| reader.read(&read, to)), [-2, 6, 7, -2]);
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(10, 1)), to)),
            [10]
        );
        let mut oldest = StreamReader::new(Topic::new("t"), LogPosition::default());
        assert_eq!(events(|to| oldest.read(&read, to)), [6, 7, -2]);
    }

    /// U2: a publisher's second attempt is stored twice, and delivered once.
    #[test]
    fn what_was_stored_twice_is_delivered_once() {
        let mut reader = at(0);
        let again = Entry {
            id: id(3),
            first: 3,
            packet: entry(1, 2).packet,
        };
        let read = page("a", 4, vec![entry(1, 2), again]);
        assert_eq!(events(|to| reader.read(&read, to)), [1, 2]);
        assert_eq!(reader.position.number, Some(4));
    }

    /// U15: a replaced log is reported, and its last minute read again, without messages that were
    /// delivered.
    #[test]
    fn another_log_is_a_gap_and_is_read_from_before() {
        let mut reader = at(3);
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(4, 1)), to)),
            [4]
        );
        assert_eq!(
            events(|to| reader.handle_notice(&notice("b", entry(1, 1)), to)),
            [0; 0]
        );
        reader.begin_read();
        let read = page("b", 5, vec![entry(3, 3)]);
        assert_eq!(events(|to| reader.read(&read, to)), [0]);
        assert!(reader.is_behind() && reader.position.number.is_none());
        assert_eq!(reader.position.id, id(4).before(60_000));
        reader.begin_read();
        assert_eq!(events(|to| reader.read(&read, to)), [5]);
    }

    /// U20: a subscriber that only follows notices gets nothing from before the first one.
    #[test]
    fn a_log_is_followed_from_the_first_news_on() {
        let mut reader = StreamReader::from_first_notice(Topic::new("t"));
        reader.set_behind();
        assert!(!reader.is_behind() && !reader.has_position());
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(7, 2)), to)),
            [0; 0]
        );
        assert!(reader.is_behind() && reader.position.id == id(7));
        reader.begin_read();
        let read = page("a", 8, vec![entry(7, 2)]);
        assert_eq!(events(|to| reader.read(&read, to)), [7, 8]);
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", entry(9, 1)), to)),
            [9]
        );
    }

    /// U15: a server that loads an older copy of its data without a restart gives numbers a second
    /// time.
    #[test]
    fn numbers_that_come_again_are_of_another_log() {
        let mut reader = at(7);
        let later = |first, count| Entry {
            id: id(20 + first),
            ..entry(first, count)
        };
        assert_eq!(
            events(|to| reader.handle_notice(&notice("a", later(4, 1)), to)),
            [0; 0]
        );
        assert!(reader.is_behind());
        reader.begin_read();
        let read = page("a", 5, vec![later(4, 1), later(5, 1)]);
        assert_eq!(events(|to| reader.read(&read, to)), [0]);
        reader.begin_read();
        assert_eq!(events(|to| reader.read(&read, to)), [4, 5]);
    }

    /// U15: if the identity is new but the log still contains the messages that were read, reading
    /// continues there.
    #[test]
    fn a_log_that_was_kept_is_told_and_not_read_again() {
        let kept = |last, entries| page("new/1", last, entries);
        let position = |number, id: EntryId| LogPosition {
            identity: Some("old/1".into()),
            id,
            number: Some(number),
        };
        let reader_at = |position| StreamReader::new(Topic::new("t"), position);
        let whole = kept(5, vec![entry(2, 2), entry(4, 2)]);
        let mut reader = reader_at(position(3, id(2)));
        assert_eq!(events(|to| reader.read(&whole, to)), [0, 4, 5]);
        assert_eq!(reader.position.identity.as_deref(), Some("new/1"));
        // The position is in the middle of an entry.
        let mut reader = reader_at(position(4, id(4)));
        let tail = kept(5, vec![entry(4, 2)]);
        assert_eq!(events(|to| reader.read(&tail, to)), [0, 5]);
        // The last messages are lost and others have their numbers, or the entry at the position is
        // lost.
        for page in [
            kept(5, vec![entry(2, 1), entry(3, 3)]),
            kept(2, vec![entry(2, 1)]),
            kept(9, vec![entry(6, 4)]),
            kept(3, vec![]),
            Page {
                identity: "new/2".into(),
                ..whole
            },
        ] {
            let mut reader = reader_at(position(3, id(2)));
            assert_eq!(events(|to| reader.read(&page, to)), [0]);
            assert_eq!(reader.position.number, None, "{page:?}");
        }
    }

    #[test]
    fn an_entry_that_is_none_is_told_and_passed() {
        let mut reader = at(0);
        let mut bad = entry(1, 1);
        bad.packet = Bytes::from_static(b"\xff");
        let read = page("a", 2, vec![bad, entry(2, 1)]);
        assert_eq!(events(|to| reader.read(&read, to)), [1_000, 2]);
    }
}
