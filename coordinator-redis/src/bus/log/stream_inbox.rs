//! Routes notices of new log entries to feeds. Notices are an optimization: if one is dropped, the
//! entry is read from the stream instead.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use coordinator_backend_kit::{Listeners, Mutex};
use tokio::sync::Notify;

use super::Entry;
use crate::bus::database::DatabaseHeader;
use crate::bus::pubsub_connection::MessageHandler;

/// Per-feed limits on queued notices.
const MAX_NOTICES: usize = 1_024;
const MAX_BYTES: usize = 8 * 1024 * 1024;

/// A pub/sub message announcing a new log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EntryNotice {
    pub(super) identity: Arc<str>,
    /// The new entry. Its packet is empty if it was too large to include in the notice.
    pub(super) entry: Entry,
}

impl EntryNotice {
    /// Parses the `IDENTITY ID NUMBER PACKET` format published by `log_append.lua`.
    fn parse(payload: &Bytes) -> Option<Self> {
        let mut parts = payload.splitn(4, |byte| *byte == b' ');
        let mut text = || std::str::from_utf8(parts.next()?).ok();
        let identity = text()?;
        let id = text()?.parse().ok()?;
        let first = text()?.parse().ok()?;
        let packet = payload.slice_ref(parts.next()?);
        Some(Self { identity: identity.into(), entry: Entry { id, first, packet } })
    }
}

/// The notices for one feed.
#[derive(Debug, Default)]
pub(super) struct StreamInbox {
    channels: BTreeSet<Bytes>,
    state: Mutex<InboxState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct InboxState {
    notices: VecDeque<(Bytes, EntryNotice)>,
    bytes: usize,
    /// Whether any notices were dropped, in which case the feed must read the logs to catch up.
    has_missed: bool,
    /// The channels that have had a notice.
    announced: BTreeSet<Bytes>,
    /// The indexes of the readers whose turn it is to poll.
    polls: BTreeSet<usize>,
}

impl StreamInbox {
    pub(super) fn new(channels: BTreeSet<Bytes>) -> Self {
        Self { channels, ..Self::default() }
    }

    fn push(&self, channel: &Bytes, notice: Option<EntryNotice>) {
        let mut state = self.state.lock();
        let has_room = state.notices.len() < MAX_NOTICES && state.bytes < MAX_BYTES;
        let is_accepting = has_room && !state.has_missed;
        // A best-effort feed starts at a channel's first notice (U20), so no read can replace it.
        let is_first = notice.is_some() && state.announced.insert(channel.clone());
        match notice {
            Some(notice) if is_accepting || is_first => {
                state.bytes += notice.entry.packet.len();
                state.notices.push_back((channel.clone(), notice));
            }
            _ => state.has_missed = true,
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Returns the next notice and the channel it arrived on.
    pub(super) fn next_notice(&self) -> Option<(Bytes, EntryNotice)> {
        let mut state = self.state.lock();
        let (channel, notice) = state.notices.pop_front()?;
        state.bytes -= notice.entry.packet.len();
        Some((channel, notice))
    }

    /// Returns whether any notices were dropped since the last call. Drain the queue first, so that
    /// every reader knows where to start.
    pub(super) fn take_missed(&self) -> bool {
        std::mem::take(&mut self.state.lock().has_missed)
    }

    /// Asks the feed to read one of its logs, in case a notice was lost.
    pub(super) fn request_poll(&self, reader: usize) {
        self.state.lock().polls.insert(reader);
        self.changed.notify_one();
    }

    /// Returns the readers that were asked to poll since the last call.
    pub(super) fn take_polls(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.state.lock().polls)
    }

    /// Waits until a notice arrives or is dropped, or a poll is due. Returns immediately if that has
    /// happened since the last wait. Cancel safe.
    pub(super) async fn notified(&self) {
        self.changed.notified().await;
    }
}

/// Distributes notices to the feeds.
#[derive(Debug)]
pub(in crate::bus) struct LogRouter {
    inboxes: Mutex<Listeners<Bytes, StreamInbox>>,
    database: DatabaseHeader,
}

impl LogRouter {
    pub(in crate::bus) fn new(database: DatabaseHeader) -> Arc<Self> {
        Arc::new(Self { inboxes: Mutex::default(), database })
    }

    /// Registers an inbox, which receives notices until it is dropped.
    pub(super) fn add(&self, inbox: &Arc<StreamInbox>) {
        self.inboxes.lock().add(&inbox.channels, inbox);
    }
}

impl MessageHandler for LogRouter {
    fn message(&self, channel: &Bytes, payload: Bytes) {
        let by_channel = self.inboxes.lock();
        let mut inboxes = by_channel.of(channel).peekable();
        if inboxes.peek().is_none() {
            return;
        }
        let notice = EntryNotice::parse(&payload);
        if notice.as_ref().is_some_and(|notice| self.database.is_foreign(&notice.entry.packet)) {
            return;
        }
        for inbox in inboxes {
            inbox.push(channel, notice.clone());
        }
    }

    /// Triggers a read, since notices may have been missed. Reporting the connection state is left
    /// to the live feed.
    fn set_connected(&self, _: bool) {
        for (channel, inbox) in self.inboxes.lock().all() {
            if inbox.channels.first() == Some(channel) {
                inbox.push(channel, None);
            }
        }
    }

    /// Triggers a read. While unsubscribed, the feed falls back to polling and loses nothing.
    fn set_subscribed(&self, channel: &Bytes, _: bool) {
        for inbox in self.inboxes.lock().of(channel) {
            inbox.push(channel, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notice(first: u64, packet: &'static str) -> Bytes {
        format!("run/birth 17-{first} {first} {packet}").into()
    }

    #[test]
    fn notices_are_parsed() {
        let parsed = EntryNotice::parse(&notice(5, "a b \n")).unwrap();
        assert_eq!((&*parsed.identity, parsed.entry.first), ("run/birth", 5));
        assert_eq!(parsed.entry.id, "17-5".parse().unwrap());
        assert_eq!(parsed.entry.packet, "a b \n");
        for malformed in ["", "a", "a 1-1", "a 1-1 x p", "a 1 1 p", "a 1-1 1"] {
            assert_eq!(EntryNotice::parse(&malformed.into()), None, "{malformed}");
        }
    }

    /// U8: the feed recovers from dropped notices by reading the stream.
    #[test]
    fn overflow_is_reported_after_the_queued_notices() {
        let router = LogRouter::new(DatabaseHeader::new(0));
        let channel = Bytes::from_static(b"c");
        let inbox = Arc::new(StreamInbox::new([channel.clone()].into()));
        router.add(&inbox);
        for first in 0..2_000 {
            router.message(&channel, notice(first, "p"));
        }
        let taken = std::iter::from_fn(|| inbox.next_notice());
        let taken: Vec<u64> = taken.map(|(_, notice)| notice.entry.first).collect();
        assert_eq!(taken, (0..MAX_NOTICES as u64).collect::<Vec<_>>());
        assert!(inbox.take_missed() && !inbox.take_missed());
        assert_eq!(inbox.state.lock().bytes, 0);
    }

    /// U20: a best-effort feed can't read a log until it has had a notice from it.
    #[test]
    fn a_channels_first_notice_is_never_dropped() {
        let router = LogRouter::new(DatabaseHeader::new(0));
        let busy = Bytes::from_static(b"busy");
        let quiet = Bytes::from_static(b"quiet");
        let inbox = Arc::new(StreamInbox::new([busy.clone(), quiet.clone()].into()));
        router.add(&inbox);
        for first in 0..2_000 {
            router.message(&busy, notice(first, "p"));
        }
        router.set_subscribed(&quiet, true);
        router.message(&quiet, notice(7, "p"));
        router.message(&quiet, notice(8, "p"));
        let (channel, last) = std::iter::from_fn(|| inbox.next_notice()).last().unwrap();
        assert_eq!((channel, last.entry.first), (quiet, 7));
        assert!(inbox.take_missed());
    }
}
