//! The topics of the bus.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;

use crate::excerpt::excerpt;
use crate::names::{BadName, check_name};

/// A named topic with messages of one type. Declare it once, as a `const`, and use it on both
/// sides, so that subscribers expect the type that publishers send.
///
/// # Example
/// ```
/// # use coordinator_core::Topic;
/// const CHANGED: Topic<String> = Topic::new("changed"); // or `Bytes`, `Json<T>`, any `Payload`
/// const TRIGGERS: Topic<String> = Topic::channel("my_events"); // NOTIFY my_events, '…'
/// let of_tenant = Topic::<String>::named(format!("tenant/{}", 42));
/// ```
///
/// `&CHANGED` borrows a temporary copy, which is enough for `publish` and `subscribe`: their futures
/// do not borrow it. For an `async fn` of your own in `try_join!` or `spawn`, pass the topic by
/// value, or declare it as a `static`.
pub struct Topic<T = Bytes> {
    name: TopicName,
    is_channel: bool,
    payload: PhantomData<fn() -> T>,
}

/// Cheap to clone in both forms, because every delivered message carries its topic.
#[derive(Clone)]
enum TopicName {
    Static(&'static str),
    Shared(Arc<str>),
}

impl<T> Topic<T> {
    /// The topic with this name, for a `const`.
    pub const fn new(name: &'static str) -> Self {
        Self {
            name: TopicName::Static(name),
            is_channel: false,
            payload: PhantomData,
        }
    }

    /// A channel of the store itself, which other programs use without Coordinator: of `NOTIFY` in
    /// Postgres, of `PUBLISH` in Redis. It belongs to no group. Messages travel as they are,
    /// without numbers, so only losses by a disconnect can be reported.
    pub const fn channel(name: &'static str) -> Self {
        Self {
            name: TopicName::Static(name),
            is_channel: true,
            payload: PhantomData,
        }
    }

    /// The same, with a name made at run time.
    pub fn channel_named(name: impl Into<String>) -> Self {
        Self {
            is_channel: true,
            ..Self::named(name)
        }
    }

    /// Whether it is a channel of the store itself.
    pub const fn is_channel(&self) -> bool {
        self.is_channel
    }

    /// The topic with a name made at run time.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: TopicName::Shared(name.into().into()),
            is_channel: false,
            payload: PhantomData,
        }
    }

    /// The name of the topic.
    pub fn name(&self) -> &str {
        match &self.name {
            TopicName::Static(name) => name,
            TopicName::Shared(name) => name,
        }
    }

    /// The same topic, with payloads as raw bytes.
    pub fn untyped(&self) -> Topic {
        Topic {
            name: self.name.clone(),
            is_channel: self.is_channel,
            payload: PhantomData,
        }
    }

    /// Checks the length of the name: 1 to 512 bytes.
    pub fn check(&self) -> Result<(), BadName> {
        check_name("topic", self.name())
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Self {
            name: self.name.clone(),
            is_channel: self.is_channel,
            payload: PhantomData,
        }
    }
}

/// A channel of the store differs from the topic with the same name.
impl<T> PartialEq for Topic<T> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl<T> Eq for Topic<T> {}

impl<T> PartialOrd for Topic<T> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<T> Ord for Topic<T> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.name(), self.is_channel).cmp(&(other.name(), other.is_channel))
    }
}

impl<T> fmt::Display for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl<T> fmt::Debug for Topic<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Topic({:?})", excerpt(self.name()))
    }
}

impl<T> From<&Topic<T>> for Topic {
    fn from(topic: &Topic<T>) -> Self {
        topic.untyped()
    }
}
