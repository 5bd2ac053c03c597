//! Tracks a position in one topic's log, decides which messages to deliver, and detects gaps.

use coordinator_core::relay::{Packed, Repeats, Unpacker};
use coordinator_core::{BadFrame, Frame, FrameError, Gap, GapCause, Topic};

use super::position::LogPosition;
use super::stream_inbox::EntryNotice;
use super::{Entry, Page};

/// U15: how far to rewind when the log has been replaced.
const REWIND_MS: u64 = 60_000;

#[derive(Debug, PartialEq)]
pub(super) enum ReadEvent {
    Frame(Frame),
    Gap(Gap),
    /// The messages between the current position and `up_to` were deleted.
    Missing {
        count: u64,
        up_to: LogPosition,
    },
    Malformed(BadFrame),
}

/// The read state of one topic.
#[derive(Debug)]
pub(super) struct StreamReader {
    pub(super) topic: Topic,
    pub(super) position: LogPosition,
    repeats: Repeats,
    /// Whether the log may have unread entries.
    behind: bool,
    /// Whether the position is known. If not, the first notice sets it.
    has_position: bool,
    /// The position just before the first notice's entry, until a read shows whether that notice
    /// came from our log.
    announced_start: Option<LogPosition>,
}

impl StreamReader {
    pub(super) fn new(topic: Topic, position: LogPosition) -> Self {
        Self {
            topic,
            position,
            repeats: Repeats::default(),
            behind: true,
            has_position: true,
            announced_start: None,
        }
    }

    /// Creates a reader that stays idle until the first notice and starts there. This avoids
    /// polling topics that may never have durable messages.
    pub(super) fn from_first_notice(topic: Topic) -> Self {
        Self { behind: false, has_position: false, ..Self::new(topic, LogPosition::default()) }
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

    pub(super) fn begin_read(&mut self) {
        self.behind = false;
    }

    /// Delivers the notice's entry if it is next in sequence, and otherwise schedules a read.
    pub(super) fn handle_notice(
        &mut self,
        notice: &EntryNotice,
        emit: &mut dyn FnMut(&LogPosition, ReadEvent),
    ) {
        // The notice may be from a different database, so read the entry ourselves.
        if !self.has_position {
            self.has_position = true;
            self.position.id = notice.entry.id;
            self.announced_start = Some(LogPosition {
                identity: Some(notice.identity.clone()),
                id: notice.entry.id,
                number: Some(notice.entry.first.saturating_sub(1)),
            });
        }
        if self.can_deliver(notice) {
            self.deliver(&notice.entry, emit);
        } else {
            self.behind = true;
        }
    }

    /// Returns whether the notice's entry can be delivered without reading the stream.
    fn can_deliver(&self, notice: &EntryNotice) -> bool {
        let entry = &notice.entry;
        let is_next = self.position.identity.as_ref() == Some(&notice.identity)
            && self.position.number.is_some_and(|last| entry.first <= last.saturating_add(1));
        let has_packet = !entry.packet.is_empty();
        is_next && has_packet && !self.behind && !self.repeats_a_number(entry)
    }

    /// Handles the result of a read.
    pub(super) fn handle_page(
        &mut self,
        page: &Page,
        emit: &mut dyn FnMut(&LogPosition, ReadEvent),
    ) {
        // The notice's number reveals messages that were deleted before this first read (U14).
        if let Some(start) = self.announced_start.take()
            && start.identity.as_ref() == Some(&page.identity)
        {
            self.position = start;
        }
        if page.entries.iter().any(|entry| self.repeats_a_number(entry)) {
            self.position.identity = Some(page.identity.clone());
            return self.rewind(emit);
        }
        let old_identity = self.position.identity.replace(page.identity.clone());
        if let Some(old_identity) = old_identity
            && old_identity != page.identity
        {
            if !self.is_continued_in(page, &old_identity) {
                return self.rewind(emit);
            }
            emit(&self.position, ReadEvent::Gap(self.reset_gap()));
        }

        for entry in &page.entries {
            self.report_missing(entry.first.saturating_sub(1), emit);
            self.deliver(entry, emit);
        }
        if page.has_more {
            self.behind = true;
        } else {
            self.report_missing(page.last, emit);
        }
    }

    /// Reports any unread messages up to and including `up_to` as missing.
    fn report_missing(&mut self, up_to: u64, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        let before = self.position.clone();
        let last = *self.position.number.get_or_insert(up_to);
        if last >= up_to {
            return;
        }
        self.position.number = Some(up_to);
        let missing = ReadEvent::Missing { count: up_to - last, up_to: self.position.clone() };
        emit(&before, missing);
    }

    /// Delivers an entry's messages, skipping duplicates.
    fn deliver(&mut self, entry: &Entry, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        let mut number = entry.first;
        let mut read = || -> Result<(), FrameError> {
            let mut unpacker = Unpacker::new(entry.packet.clone())?;
            while let Some(packed) = unpacker.next_frame()? {
                let (Packed::Whole(frame) | Packed::Away(frame, _)) = packed;
                if self.position.number.is_none_or(|last| number > last) {
                    self.position.id = entry.id;
                    self.position.number = Some(number);
                    if self.repeats.is_new(&frame) {
                        emit(&self.position, ReadEvent::Frame(frame));
                    }
                }
                number += 1;
            }
            Ok(())
        };
        if let Err(error) = read() {
            tracing::warn!(id = %entry.id, %error, "skipping malformed durable log entry");
            // We don't know how many messages the entry held, so accept the next message regardless
            // of its number.
            self.position.id = entry.id.next();
            self.position.number = None;
            let mut bad = BadFrame::new(error.to_string());
            bad.topic = Some(self.topic.clone());
            emit(&self.position, ReadEvent::Malformed(bad));
        }
    }

    /// Returns whether the log survived a restart or failover up to our position, making a rewind
    /// unnecessary. This is the case if the log's creation time is unchanged and `page` still
    /// contains the last message we read.
    fn is_continued_in(&self, page: &Page, old_identity: &str) -> bool {
        let birth = |identity: &str| identity.rsplit_once('/').map(|(_, birth)| birth.to_owned());
        let mut entries = page.entries.iter();
        let (Some(entry), Some(number)) = (entries.next(), self.position.number) else {
            return false;
        };
        let end = entries.next().map_or(page.last, |next| next.first.saturating_sub(1));
        birth(old_identity) == birth(&page.identity)
            && entry.id == self.position.id
            && (entry.first..=end).contains(&number)
    }

    /// Returns whether a newer entry reuses a message number. That happens when the server loads an
    /// older copy of its data without restarting.
    fn repeats_a_number(&self, entry: &Entry) -> bool {
        entry.id > self.position.id && self.position.number.is_some_and(|last| entry.first <= last)
    }

    /// U15: rereads the last minute of a replaced log, which may overlap only partly with the old
    /// one. `repeats` filters out recently delivered messages.
    fn rewind(&mut self, emit: &mut dyn FnMut(&LogPosition, ReadEvent)) {
        self.position.id = self.position.id.before(REWIND_MS);
        self.position.number = None;
        self.behind = true;
        emit(&self.position, ReadEvent::Gap(self.reset_gap()));
    }

    /// Returns the gap for a changed log identity. It is reported even if everything we read is
    /// intact, because the server may have lost messages we hadn't read yet.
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
        Entry { id: id(first), first, packet: packer.finish() }
    }

    fn id(number: u64) -> EntryId {
        format!("{}-0", 1_000_000 + number).parse().unwrap()
    }

    fn notice(identity: &str, entry: Entry) -> EntryNotice {
        EntryNotice { identity: identity.into(), entry }
    }

    fn page(identity: &str, last: u64, entries: Vec<Entry>) -> Page {
        Page { identity: identity.into(), last, has_more: false, entries }
    }

    /// Returns a reader that is caught up through message `number`.
    fn at(number: u64) -> StreamReader {
        let position =
            LogPosition { identity: Some("a".into()), id: id(number), number: Some(number) };
        let mut reader = StreamReader::new(Topic::new("t"), position);
        reader.begin_read();
        reader
    }

    /// Encodes the emitted events as integers: a message as its sequence, missing messages as a
    /// negative count, a reset as 0, and a malformed entry as 1,000.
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
    fn in_order_notices_are_delivered_and_others_trigger_a_read() {
        let mut reader = at(3);
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(4, 2)), to)), [4, 5]);
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(4, 3)), to)), [6]);
        assert!(!reader.is_behind());
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(8, 1)), to)), [0; 0]);
        assert!(reader.is_behind());
        let read = page("a", 8, vec![entry(7, 1), entry(8, 1)]);
        reader.begin_read();
        assert_eq!(events(|to| reader.handle_page(&read, to)), [7, 8]);
    }

    /// U14: deleted messages are reported with an exact count, whether in the middle or at the end.
    #[test]
    fn missing_messages_are_counted() {
        let mut reader = at(3);
        let read = page("a", 9, vec![entry(6, 2)]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [-2, 6, 7, -2]);
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(10, 1)), to)), [10]);
        let mut unnumbered = StreamReader::new(Topic::new("t"), LogPosition::default());
        assert_eq!(events(|to| unnumbered.handle_page(&read, to)), [6, 7, -2]);
    }

    /// U2: a retried publish is stored twice but delivered once.
    #[test]
    fn duplicates_are_delivered_once() {
        let mut reader = at(0);
        let again = Entry { id: id(3), first: 3, packet: entry(1, 2).packet };
        let read = page("a", 4, vec![entry(1, 2), again]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [1, 2]);
        assert_eq!(reader.position.number, Some(4));
    }

    /// U15: the reader reports the reset and rereads the last minute without delivering duplicates.
    #[test]
    fn a_replaced_log_causes_a_gap_and_a_rewind() {
        let mut reader = at(3);
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(4, 1)), to)), [4]);
        assert_eq!(events(|to| reader.handle_notice(&notice("b", entry(1, 1)), to)), [0; 0]);
        reader.begin_read();
        let read = page("b", 5, vec![entry(3, 3)]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [0]);
        assert!(reader.is_behind() && reader.position.number.is_none());
        assert_eq!(reader.position.id, id(4).before(60_000));
        reader.begin_read();
        assert_eq!(events(|to| reader.handle_page(&read, to)), [5]);
    }

    /// U20: entries older than the first notice are not delivered.
    #[test]
    fn an_idle_reader_starts_at_the_first_notice() {
        let mut reader = StreamReader::from_first_notice(Topic::new("t"));
        reader.set_behind();
        assert!(!reader.is_behind() && !reader.has_position());
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(7, 2)), to)), [0; 0]);
        assert!(reader.is_behind() && reader.position.id == id(7));
        reader.begin_read();
        let read = page("a", 8, vec![entry(7, 2)]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [7, 8]);
        assert_eq!(events(|to| reader.handle_notice(&notice("a", entry(9, 1)), to)), [9]);
    }

    /// U14: only a notice from the same log shows which messages an idle reader should have found.
    #[test]
    fn messages_deleted_after_the_first_notice_are_missing() {
        let trimmed = page("a", 9, vec![entry(9, 1)]);
        let emptied = page("a", 8, vec![]);
        for (notice_from, read, expected) in [
            ("a", &trimmed, vec![-2, 9]),
            ("a", &emptied, vec![-2]),
            ("other database", &trimmed, vec![9]),
        ] {
            let mut reader = StreamReader::from_first_notice(Topic::new("t"));
            let first = notice(notice_from, entry(7, 2));
            assert_eq!(events(|to| reader.handle_notice(&first, to)), [0; 0]);
            reader.begin_read();
            assert_eq!(events(|to| reader.handle_page(read, to)), expected);
        }
    }

    /// U15: a server that loads an older copy of its data without restarting reuses message
    /// numbers.
    #[test]
    fn reused_message_numbers_cause_a_reset() {
        let mut reader = at(7);
        let later = |first, count| Entry { id: id(20 + first), ..entry(first, count) };
        assert_eq!(events(|to| reader.handle_notice(&notice("a", later(4, 1)), to)), [0; 0]);
        assert!(reader.is_behind());
        reader.begin_read();
        let read = page("a", 5, vec![later(4, 1), later(5, 1)]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [0]);
        reader.begin_read();
        assert_eq!(events(|to| reader.handle_page(&read, to)), [4, 5]);
    }

    /// U15: if the identity changed but the last message read is still there, the reader resumes
    /// after it.
    #[test]
    fn an_intact_log_causes_a_gap_but_no_rewind() {
        let kept = |last, entries| page("new/1", last, entries);
        let position = |number, id: EntryId| LogPosition {
            identity: Some("old/1".into()),
            id,
            number: Some(number),
        };
        let reader_at = |position| StreamReader::new(Topic::new("t"), position);
        let whole = kept(5, vec![entry(2, 2), entry(4, 2)]);
        let mut reader = reader_at(position(3, id(2)));
        assert_eq!(events(|to| reader.handle_page(&whole, to)), [0, 4, 5]);
        assert_eq!(reader.position.identity.as_deref(), Some("new/1"));
        // The position is in the middle of an entry.
        let mut reader = reader_at(position(4, id(4)));
        let tail = kept(5, vec![entry(4, 2)]);
        assert_eq!(events(|to| reader.handle_page(&tail, to)), [0, 5]);
        // In each case, the last message read was lost or the log was recreated.
        for page in [
            kept(5, vec![entry(2, 1), entry(3, 3)]),
            kept(2, vec![entry(2, 1)]),
            kept(9, vec![entry(6, 4)]),
            kept(3, vec![]),
            Page { identity: "new/2".into(), ..whole },
        ] {
            let mut reader = reader_at(position(3, id(2)));
            assert_eq!(events(|to| reader.handle_page(&page, to)), [0]);
            assert_eq!(reader.position.number, None, "{page:?}");
        }
    }

    #[test]
    fn a_malformed_entry_is_reported_and_skipped() {
        let mut reader = at(0);
        let mut bad = entry(1, 1);
        bad.packet = Bytes::from_static(b"\xff");
        let read = page("a", 2, vec![bad, entry(2, 1)]);
        assert_eq!(events(|to| reader.handle_page(&read, to)), [1_000, 2]);
    }
}
