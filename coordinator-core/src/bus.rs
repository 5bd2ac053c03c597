//! The trait of cluster buses: they publish frames, and deliver frames and gaps to subscribers.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::errors::{BoxError, BusError};
use crate::names::MemberId;
use crate::numbers::Instance;
use crate::topic::Topic;

/// The type of a message's payload, with its encoding.
pub trait Payload: Sized + Send + 'static {
    /// Encodes the payload.
    fn encode(&self) -> Result<Bytes, BoxError>;

    /// Decodes the payload.
    fn decode(bytes: Bytes) -> Result<Self, BoxError>;
}

impl Payload for Bytes {
    fn encode(&self) -> Result<Bytes, BoxError> {
        Ok(self.clone())
    }

    fn decode(bytes: Bytes) -> Result<Self, BoxError> {
        Ok(bytes)
    }
}

impl Payload for String {
    fn encode(&self) -> Result<Bytes, BoxError> {
        Ok(Bytes::copy_from_slice(self.as_bytes()))
    }

    fn decode(bytes: Bytes) -> Result<Self, BoxError> {
        Ok(Self::from_utf8(bytes.into())?)
    }
}

/// A position in the log of a durable bus, from which a subscription can resume. It is opaque text
/// that can be stored anywhere.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cursor(Arc<str>);

impl Cursor {
    /// The cursor with this text.
    pub fn new(text: impl Into<Arc<str>>) -> Self {
        Self(text.into())
    }

    /// The text itself.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Cursor {
    type Err = std::convert::Infallible;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.into()))
    }
}

/// Where a subscription starts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Start {
    /// With the next message that is published.
    #[default]
    Now,
    /// After this position in the log. Only a durable bus can do so.
    After(Cursor),
    /// With the oldest message that is still kept. Only a durable bus can do so.
    Oldest,
}

/// A subscription was to start in the past, on a bus that is not durable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this bus keeps no messages: subscribe with `Start::Now`, not {given}, or have them kept by `spill=always` in a Postgres URL, \
     `durable=true` in a Redis URL"
)]
pub struct NotDurable {
    given: &'static str,
}

impl Start {
    /// The check for buses that are not durable: an error unless this is [`Start::Now`].
    pub fn must_be_now(&self) -> Result<(), BusError> {
        let given = match self {
            Self::Now => return Ok(()),
            Self::After(_) => "`Start::After`",
            Self::Oldest => "`Start::Oldest`",
        };
        Err(BusError::rejected(
            "subscribe",
            Topic::new("*"),
            NotDurable { given },
        ))
    }
}

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameKind {
    /// A message, with a sequence number of its own.
    Message,
    /// No message. The beacon repeats the last sequence number of the stream, so that receivers
    /// notice if the last messages were lost (U3).
    Beacon,
}

/// One message as it travels, numbered by its publisher.
///
/// A *stream* is identified by (instance, topic, stream number). Its sequence counts from 1 (rule
/// U1).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Frame {
    /// The topic.
    pub topic: Topic,
    /// The publisher.
    pub origin: MemberId,
    /// The publisher's instance.
    pub instance: Instance,
    /// The number of the stream within its instance and topic. It is 1, or higher if an older
    /// stream was evicted, and 0 on a channel of the store, where messages have no numbers.
    pub stream: u64,
    /// The position in the stream, from 1.
    pub sequence: u64,
    /// How long before this frame was sent the stream began.
    pub age: Duration,
    /// Whether this is a message or a beacon.
    pub kind: FrameKind,
    /// The payload.
    pub payload: Bytes,
}

impl Frame {
    /// A message that another program has sent on a channel of the store. Its sender is unknown.
    pub fn of_channel(topic: Topic, payload: Bytes) -> Self {
        let (origin, instance) = (MemberId::from(""), Instance::from_bytes([0; 16]));
        Self {
            stream: 0,
            ..Self::new(topic, origin, instance, payload)
        }
    }

    /// The first message of an instance's first stream on a topic.
    pub fn new(topic: Topic, origin: MemberId, instance: Instance, payload: Bytes) -> Self {
        Self {
            topic,
            origin,
            instance,
            stream: 1,
            sequence: 1,
            age: Duration::ZERO,
            kind: FrameKind::Message,
            payload,
        }
    }

    /// The same frame, at another position in its stream.
    pub fn sequence(mut self, sequence: u64) -> Self {
        self.sequence = sequence;
        self
    }
}

/// Messages that did not arrive. Losses are always reported.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Gap {
    /// The topic. `None` if it may be any topic of the subscription.
    pub topic: Option<Topic>,
    /// The publisher of the missing messages. `None` if it may be any.
    pub origin: Option<MemberId>,
    /// The number of missing messages. `None` if it is unknown, and perhaps zero.
    pub missing: Option<u64>,
    /// On a durable bus: the positions after which and up to which messages are missing.
    pub range: Option<(Cursor, Cursor)>,
    /// The cause.
    pub cause: GapCause,
}

impl Gap {
    /// A gap of unknown size.
    pub fn new(cause: GapCause) -> Self {
        Self {
            topic: None,
            origin: None,
            missing: None,
            range: None,
            cause,
        }
    }
}

/// Why messages are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum GapCause {
    /// The bus dropped them.
    Lost,
    /// The connection was lost while they were sent.
    Disconnected,
    /// The subscriber's queue was full.
    Slow,
    /// They were older than the retention of the bus.
    Retention,
    /// The store lost its data, and the log begins anew.
    LogReset,
}

impl fmt::Display for GapCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lost => "lost",
            Self::Disconnected => "disconnected",
            Self::Slow => "slow",
            Self::Retention => "retention",
            Self::LogReset => "log-reset",
        })
    }
}

/// A message that arrived and is no frame.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BadFrame {
    /// The topic, if it is known.
    pub topic: Option<Topic>,
    /// Its position in the log of a durable bus, so that a subscriber can continue after it.
    pub cursor: Option<Cursor>,
    /// Why the message is malformed.
    pub error: String,
}

impl BadFrame {
    /// A malformed message of unknown origin.
    pub fn new(error: impl Into<String>) -> Self {
        Self {
            topic: None,
            cursor: None,
            error: error.into(),
        }
    }
}

/// An event of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    /// A frame. If it has a cursor, the store finds gaps itself.
    Frame {
        /// The frame.
        frame: Frame,
        /// The position in the log of a durable bus.
        cursor: Option<Cursor>,
    },
    /// The bus knows that messages are missing.
    Gap(Gap),
    /// A message that is no frame.
    Malformed(BadFrame),
    /// The connection was lost: messages that are sent from now on may not arrive.
    Disconnected,
    /// The connection is back, and the subscription is live again.
    Connected,
}

/// The optional features of a bus, and its limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct Capabilities {
    /// The bus keeps messages: frames have cursors, and a subscription can start in the past.
    pub durable: bool,
    /// The largest payload, in bytes, that is sent directly. Larger ones are stored, and sent by
    /// reference.
    pub inline_limit: Option<usize>,
    /// The largest allowed payload, in bytes.
    pub payload_limit: Option<usize>,
}

impl Capabilities {
    /// No optional features, and no limits.
    pub const fn new() -> Self {
        Self {
            durable: false,
            inline_limit: None,
            payload_limit: None,
        }
    }

    /// Adds that the bus keeps messages.
    pub const fn durable(mut self) -> Self {
        self.durable = true;
        self
    }

    /// Adds a limit for payloads that are sent directly.
    pub const fn inline_limit(mut self, bytes: usize) -> Self {
        self.inline_limit = Some(bytes);
        self
    }

    /// Adds a limit for all payloads.
    pub const fn payload_limit(mut self, bytes: usize) -> Self {
        self.payload_limit = Some(bytes);
        self
    }
}

/// Delivers the frames of all publishers to all subscribers of a topic.
///
/// # Contract
/// 1. A frame arrives as it was sent, byte for byte, whatever its payload and topic.
/// 2. The frames of one `publish` call, and of successive calls, arrive in order.
/// 3. Every subscriber of the topic gets each frame at most once. The publisher gets its own
///    frames, too.
/// 4. A subscription is live before `subscribe` returns. With `Start::Now`, a frame that was
///    published earlier may or may not arrive, even if its `publish` had returned.
/// 5. Nothing arrives from topics that were not subscribed to. `subscribe` to an empty list is
///    `Rejected`, or gives a feed that yields no frame.
/// 6. A feed that loses its connection yields `Disconnected`, and `Connected` when it is live
///    again. Frames may be missing without a further event, because the runtime finds such gaps by
///    the sequences. A *durable* bus yields each frame with a cursor, replays from cursors, and
///    reports its own gaps.
/// 7. A slow feed delays neither publishers nor other feeds. The frames that it misses show as a
///    gap, either by `FeedEvent::Gap` or by the sequences.
/// 8. `publish` of a payload over `payload_limit` is `Rejected`, and has no other effect.
/// 9. `subscribe` from the past is `Rejected` by a bus that is not durable.
/// 10. A topic that [is a channel](Topic::is_channel) is a channel of the store itself, if the
///     store has any. Payloads travel there as they are, without beacons, and messages of other
///     programs arrive [without numbers](Frame::of_channel). On other stores it is an ordinary
///     topic.
///
/// # Fencing
/// Nothing is promised: a message is information, never a grant.
///
/// # Ordering
/// Per publisher and topic, as clause 2 says. Nothing is promised across publishers.
///
/// # Cancel safety
/// A dropped `publish` may have sent the first frames of the batch. A dropped `subscribe` has no
/// effect.
///
/// # Errors
/// After an error of `publish`, the first frames of the batch may have been sent.
#[async_trait]
pub trait ClusterBus: Send + Sync + 'static {
    /// `async fn publish(&self, batch: &[Frame]) -> Result<(), BusError>`
    ///
    /// Sends the frames, in order.
    async fn publish(&self, batch: &[Frame]) -> Result<(), BusError>;

    /// `async fn subscribe(&self, topics, start) -> Result<Box<dyn Feed>, BusError>`
    ///
    /// Subscribes to topics. The subscription is live before this returns, and includes frames of
    /// this process.
    async fn subscribe(&self, topics: &[Topic], start: Start) -> Result<Box<dyn Feed>, BusError>;

    /// The optional features and limits of the bus.
    fn capabilities(&self) -> Capabilities {
        Capabilities::new()
    }
}

/// One subscription to a bus, before the runtime checks it for gaps.
#[async_trait]
pub trait Feed: Send {
    /// `async fn next(&mut self) -> Option<FeedEvent>`
    ///
    /// Waits for the next event. `None` when the bus is closed. Cancel safe.
    async fn next(&mut self) -> Option<FeedEvent>;
}
