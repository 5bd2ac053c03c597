//! The durable log: one stream per topic, whose messages are numbered without gaps. So a reader
//! notices exactly which messages are missing, for whatever reason.

mod feed;
mod position;
mod stream_inbox;
mod stream_reader;

use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::StoreError;
use coordinator_core::Topic;
use coordinator_core::relay::Packer;

use super::database::DatabaseHeader;
use crate::connections::Connections;
use crate::names::Tag;
use crate::reply::{Value, or_empty, part};
use crate::script::{Script, lua, script};
pub(super) use feed::LogFeed;
use position::{EntryId, LogPosition};
pub(super) use stream_inbox::LogRouter;

/// Packets up to this size are included in the notice of their entry. Larger ones are read from the
/// stream.
const MAX_NOTICE_BYTES: usize = 64 * 1024;
/// A read ends after the entry that reaches this size.
const PAGE_BYTES: usize = 1024 * 1024;
/// The longest retention, 50 years. The server subtracts it from its clock, which counts from 1970.
/// A longer one is shortened to this: it means that everything is kept.
const MAX_RETENTION: Duration = Duration::from_hours(50 * 365 * 24);
/// The highest number of entries that the server can parse. A higher one means the same.
const MAX_ENTRIES: u64 = i64::MAX.unsigned_abs();

const COMMON: &str = lua!("log_common");
static APPEND: Script = script!(without_identity_check, [COMMON], "log_append");
static LOOK: Script = script!(without_identity_check, [COMMON], "log_look");
static READ: Script = script!(without_identity_check, [COMMON], "log_read");

/// The logs of all topics.
#[derive(Debug)]
pub(super) struct Log {
    connections: Arc<Connections>,
    database: DatabaseHeader,
    retention: Duration,
    /// The maximum number of entries.
    entries: u64,
    /// Whether a warning about another process's `retention` was logged.
    other_retention: Once,
    /// The same for `log_entries`.
    other_entries: Once,
}

/// One entry of a stream, which holds one or more messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) id: EntryId,
    /// The number of its first message.
    pub(super) first: u64,
    pub(super) packet: Bytes,
}

/// The result of one read.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) identity: Arc<str>,
    /// The number of the log's last message.
    pub(super) last: u64,
    pub(super) more: bool,
    pub(super) entries: Vec<Entry>,
}

impl Log {
    pub(super) fn new(connections: Arc<Connections>) -> Self {
        let database = DatabaseHeader::new(connections.database);
        Self {
            retention: connections.config.retention.min(MAX_RETENTION),
            entries: connections.config.log_entries.min(MAX_ENTRIES),
            connections,
            database,
            other_retention: Once::new(),
            other_entries: Once::new(),
        }
    }

    /// Appends packets. When this returns, they are stored as safely as the server's settings
    /// provide.
    pub(super) async fn append(
        &self,
        topic: &Topic,
        packets: Vec<Packer>,
    ) -> Result<(), StoreError> {
        let mode = *self.connections.pubsub_mode.borrow();
        let entries = self.connections.config.cleanup.then_some(self.entries);
        let mut args = vec![
            mode.publish_command().into(),
            self.channel(topic),
            or_empty(entries).into(),
            self.retention.as_millis().to_string().into(),
            MAX_NOTICE_BYTES.to_string().into(),
        ];
        for packer in packets {
            args.push(packer.frames().to_string().into());
            args.push(self.database.prepend_to(&packer.finish()));
        }
        // All appends use the client for large requests. Over separate connections, a small message
        // could overtake a large one, which readers would then drop as a duplicate.
        let last = self.run(&APPEND, topic, args, PAGE_BYTES).await?;
        self.warn_if_limits_differ(&last);
        Ok(())
    }

    /// `last` has the limits that another process may have used before: the retention in
    /// milliseconds, and the number of entries.
    fn warn_if_limits_differ(&self, last: &Value) {
        let Ok([retention, entries]) = last.list() else {
            return;
        };
        if let (ours, Ok(theirs)) = (self.retention, retention.number())
            && ours.as_millis() != theirs.into()
        {
            let theirs = Duration::from_millis(theirs);
            self.other_retention
                .call_once(|| tracing::warn!(?ours, ?theirs, "the messages of the durable bus were last kept for another time: while processes differ, the shorter `retention` counts"));
        }
        if let (ours, Ok(theirs)) = (self.entries, entries.number())
            && ours != theirs
        {
            self.other_entries
                .call_once(|| tracing::warn!(ours, theirs, "the durable bus last kept another number of entries: while processes differ, the lower `log_entries` counts, and what is above it is deleted for all"));
        }
    }

    /// The position behind the last message.
    pub(super) async fn end(&self, topic: &Topic) -> Result<LogPosition, StoreError> {
        let kept = self.retention.as_millis().to_string().into();
        let answer = self.run(&LOOK, topic, vec![kept], 0).await?;
        let parts = answer.list()?;
        Ok(LogPosition {
            identity: Some(part(parts, 0)?.text()?.into()),
            id: id(part(parts, 1)?)?,
            number: Some(part(parts, 2)?.number()?),
        })
    }

    /// Reads entries, beginning with this one.
    pub(super) async fn read(&self, topic: &Topic, from: EntryId) -> Result<Page, StoreError> {
        let args = vec![from.to_string().into(), PAGE_BYTES.to_string().into()];
        let answer = self.run(&READ, topic, args, PAGE_BYTES).await?;
        let parts = answer.list()?;
        let entries = part(parts, 3)?.list()?;
        Ok(Page {
            identity: part(parts, 0)?.text()?.into(),
            last: part(parts, 1)?.number()?,
            more: part(parts, 2)?.number()? == 1,
            entries: entries.iter().map(entry).collect::<Result<_, _>>()?,
        })
    }

    /// The channel for notices of a topic's new entries.
    fn channel(&self, topic: &Topic) -> Bytes {
        self.tag(topic).key("log-news", "")
    }

    fn tag(&self, topic: &Topic) -> Tag {
        self.connections.names.tag(topic.name())
    }

    /// `bytes` is the size of the request, or the limit of its answer.
    async fn run(
        &self,
        script: &'static Script,
        topic: &Topic,
        args: Vec<Bytes>,
        bytes: usize,
    ) -> Result<Value, StoreError> {
        let tag = self.tag(topic);
        let keys = [tag.key("log", ""), tag.key("log-meta", "")];
        let client = self.connections.client_for(bytes).await?;
        self.connections
            .run_with(client, script, &tag, &keys, args)
            .await
    }
}

fn entry(value: &Value) -> Result<Entry, StoreError> {
    let parts = value.list()?;
    Ok(Entry {
        id: id(part(parts, 0)?)?,
        first: part(parts, 1)?.number()?,
        packet: part(parts, 2)?.bytes()?.clone(),
    })
}

fn id(value: &Value) -> Result<EntryId, StoreError> {
    let text = value.text()?;
    text.parse().map_err(|()| StoreError::unreadable(text))
}
