//! The messages that a subscriber receives.

use std::fmt;

use coordinator_core::{BoxError, Bytes, Cursor, Gap, MemberId, Topic};

/// An item of a subscription. The enum is exhaustive on purpose: handle each case.
#[derive(Debug)]
pub enum Incoming<T> {
    /// The next message of its origin.
    Message(Message<T>),
    /// Messages are missing: state that was built on them may be stale.
    Gap(Gap),
    /// The payload does not match the topic's type.
    Malformed(Malformed),
}

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Message<T> {
    /// The topic on which it was published.
    pub topic: Topic<T>,
    /// The member that published it. Empty on a [channel of the store](Topic::channel).
    pub origin: MemberId,
    /// The position in the log, if the bus is durable. Store it together with the change that the
    /// message caused, and start a later subscription [`After`](coordinator_core::Start::After) it.
    pub cursor: Option<Cursor>,
    /// The published payload.
    pub payload: T,
}

/// A message that could not be decoded. It takes the place of the message. The stream continues
/// after it, and other subscribers are not affected.
#[non_exhaustive]
pub struct Malformed {
    /// The topic on which it arrived.
    pub topic: Topic,
    /// The member that published it, if it is known.
    pub origin: Option<MemberId>,
    /// The position in the log, if the bus is durable: a subscriber can continue after it.
    pub cursor: Option<Cursor>,
    /// The error of the decoder.
    pub error: BoxError,
    /// The payload as it arrived; empty if the frame itself could not be read.
    pub bytes: Bytes,
}

/// Omits the payload, which does not belong in logs.
impl fmt::Debug for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Malformed")
            .field("topic", &self.topic)
            .field("origin", &self.origin)
            .field("cursor", &self.cursor)
            .field("error", &self.error)
            .field("bytes", &self.bytes.len())
            .finish()
    }
}

/// A payload that is encoded as JSON by serde: `Topic<Json<PriceChanged>>`.
///
/// # Example
/// ```
/// use coordinator_node::{Bus, BusError, Json, Topic};
///
/// #[derive(serde::Serialize, serde::Deserialize)]
/// struct Price { cents: u64 }
///
/// const PRICES: Topic<Json<Price>> = Topic::new("prices");
///
/// async fn announce(bus: &Bus, cents: u64) -> Result<(), BusError> {
///     bus.publish(&PRICES, &Json(Price { cents })).await
/// }
/// ```
#[cfg(feature = "json")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Json<T>(pub T);

#[cfg(feature = "json")]
impl<T> coordinator_core::Payload for Json<T>
where
    T: serde::Serialize + serde::de::DeserializeOwned + Send + 'static,
{
    fn encode(&self) -> Result<Bytes, BoxError> {
        Ok(serde_json::to_vec(&self.0)?.into())
    }

    fn decode(bytes: Bytes) -> Result<Self, BoxError> {
        Ok(Self(serde_json::from_slice(&bytes)?))
    }
}
