//! The requests that topic consumers and operators make to the log behind a built-in bus (U36, U37).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{ConsumerLog, find_consumer_log};
use coordinator_backend_kit::StoreError;
use coordinator_core::{BusError, ClusterBus, Cursor, Group, Keyspace, Topic, scoped};

use crate::runtime::backend_call::{CALL_TIMEOUT, call_within};

/// One group's view of the log. Topics have the names that the application uses.
#[derive(Clone)]
pub(crate) struct TopicLog {
    log: Arc<dyn ConsumerLog>,
    group: Group,
}

impl TopicLog {
    /// Returns the log behind `bus`, if it has one. Another bus is briefly subscribed to `topic`.
    pub(crate) async fn find(
        bus: &dyn ClusterBus,
        group: &Group,
        topic: &Topic,
    ) -> Result<Option<Self>, BusError> {
        let log = call_within(CALL_TIMEOUT, find_consumer_log(bus, &wire(group, topic)))
            .await
            .unwrap_or_else(|why| Err(BusError::unavailable("subscribe to", topic, why)))?;
        Ok(log.map(|log| Self { log, group: group.clone() }))
    }

    /// Marks the topic, and returns how much longer a publisher may be unaware of that.
    pub(crate) async fn mark(
        &self,
        keyspace: &Keyspace,
        topic: &Topic,
    ) -> Result<Duration, BusError> {
        let wire = wire(&self.group, topic);
        call("mark", topic, self.log.mark(&self.group, keyspace, &wire)).await
    }

    pub(crate) async fn unmark(&self, keyspace: &Keyspace) -> Result<(), BusError> {
        call("unmark", &Topic::new("*"), self.log.unmark(&self.group, keyspace)).await
    }

    /// Returns the position before the oldest stored message.
    pub(crate) async fn start(&self, topic: &Topic) -> Result<Cursor, BusError> {
        call("subscribe to", topic, self.log.start(&wire(&self.group, topic))).await
    }

    /// Returns whether a consumer with this checkpoint has messages left to handle.
    #[cfg(feature = "export")]
    pub(crate) async fn has_unread(
        &self,
        topic: &Topic,
        checkpoint: Option<&str>,
    ) -> Result<bool, BusError> {
        let wire = wire(&self.group, topic);
        let position = checkpoint.and_then(cursor_in);
        call("read", topic, self.log.has_unread(&wire, position.as_ref())).await
    }
}

/// Interprets a consumer's checkpoint, which is a cursor or its JSON string (U26). A hand-written loop in
/// Python or Node saves `null` for a message that has no cursor.
pub(crate) fn cursor_in(checkpoint: &str) -> Option<Cursor> {
    let unquoted = checkpoint.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    (checkpoint != "null").then(|| Cursor::new(unquoted.unwrap_or(checkpoint)))
}

fn wire(group: &Group, topic: &Topic) -> Topic {
    Topic::named(scoped(group, "topic", topic.name()))
}

async fn call<T>(
    operation: &'static str,
    topic: &Topic,
    request: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, BusError> {
    call_within(CALL_TIMEOUT, request)
        .await
        .unwrap_or_else(|why| Err(StoreError::indeterminate(why)))
        .map_err(|error| error.into_bus_error(operation, topic))
}
