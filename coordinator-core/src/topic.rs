//! Bus topics.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;

use crate::excerpt::excerpt;
use crate::names::{BadName, check_name};

/// A named topic whose messages have type `T`. Declare it once as a `const`, so that publishers and
/// subscribers agree on the type.
///
/// # Example
/// ```
/// # use coordinator_core::Topic;
/// const CHANGED: Topic<String> = Topic::new("changed"); // or `Bytes`, `Json<T>`, any `Payload`
/// const TRIGGERS: Topic<String> = Topic::channel("my_events"); // NOTIFY my_events, '…'
/// let per_tenant = Topic::<String>::named(format!("tenant/{}", 42));
/// ```
///
/// `&CHANGED` borrows a temporary. That works with `publish` and `subscribe` because their futures
/// don't hold the borrow. To use a topic with your own `async fn` in `try_join!` or `spawn`, pass
/// the topic by value or declare it as a `static`.
pub struct Topic<T = Bytes> {
    name: TopicName,
    is_channel: bool,
    payload: PhantomData<fn() -> T>,
}

/// All variants are cheap to clone, which matters because every message carries its topic.
#[derive(Clone)]
enum TopicName {
    Static(&'static str),
    Shared(Arc<str>),
    Tagged(Arc<(String, Tag)>),
}

/// The bounds preserve the auto traits of [`Topic`].
type Tag = Arc<dyn Any + Send + Sync + RefUnwindSafe>;

impl<T> Topic<T> {
    /// Creates a topic with a static name.
    pub const fn new(name: &'static str) -> Self {
        Self { name: TopicName::Static(name), is_channel: false, payload: PhantomData }
    }

    /// Creates a topic for one of the store's native channels (`NOTIFY` in Postgres, `PUBLISH` in
    /// Redis), for talking to programs that don't use Coordinator.
    ///
    /// Channels aren't scoped to a group. Their messages have no sequence numbers, so only losses
    /// caused by a disconnect can be reported.
    pub const fn channel(name: &'static str) -> Self {
        Self { name: TopicName::Static(name), is_channel: true, payload: PhantomData }
    }

    /// Like [`Self::channel`], but with a name built at run time.
    pub fn channel_named(name: impl Into<String>) -> Self {
        Self { is_channel: true, ..Self::named(name) }
    }

    /// Returns whether this is a native channel.
    pub const fn is_channel(&self) -> bool {
        self.is_channel
    }

    /// Creates a topic with a name built at run time.
    pub fn named(name: impl Into<String>) -> Self {
        Self {
            name: TopicName::Shared(name.into().into()),
            is_channel: false,
            payload: PhantomData,
        }
    }

    /// Returns the topic's name.
    pub fn name(&self) -> &str {
        match &self.name {
            TopicName::Static(name) => name,
            TopicName::Shared(name) => name,
            TopicName::Tagged(tagged) => &tagged.0,
        }
    }

    /// Returns an equal topic that carries `tag` to a backend. Not part of the public API.
    #[doc(hidden)]
    pub fn __with_tag(&self, tag: Tag) -> Self {
        Self { name: TopicName::Tagged(Arc::new((self.name().to_owned(), tag))), ..self.clone() }
    }

    /// Returns the tag from [`Self::__with_tag`]. Not part of the public API.
    #[doc(hidden)]
    pub fn __tag(&self) -> Option<&dyn Any> {
        match &self.name {
            TopicName::Tagged(tagged) => Some(&*tagged.1),
            TopicName::Static(_) | TopicName::Shared(_) => None,
        }
    }

    /// Returns the same topic with raw bytes as its payload type.
    pub fn untyped(&self) -> Topic {
        Topic { name: self.name.clone(), is_channel: self.is_channel, payload: PhantomData }
    }

    /// Checks that the name is between 1 and 512 bytes long.
    pub fn check(&self) -> Result<(), BadName> {
        check_name("topic", self.name())
    }
}

impl<T> Clone for Topic<T> {
    fn clone(&self) -> Self {
        Self { name: self.name.clone(), is_channel: self.is_channel, payload: PhantomData }
    }
}

/// A native channel is not equal to an ordinary topic with the same name.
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
