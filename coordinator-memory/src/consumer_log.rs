//! Marks and start positions for topic consumers (U36, U37).

use std::time::Duration;

use coordinator_backend_kit::__private::ConsumerLog;
use coordinator_backend_kit::StoreError;
use coordinator_core::{Cursor, FeedEvent, Group, Keyspace, Start, Topic, async_trait};

use crate::connection::Connection;

#[async_trait]
impl ConsumerLog for Connection {
    /// The mark applies at once, because publishers don't cache it.
    async fn mark(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        topic: &Topic,
    ) -> Result<Duration, StoreError> {
        self.reach_bus().await?;
        let consumer = (group.clone(), keyspace.clone());
        self.server.state.lock().data.log.marks.insert(consumer, topic.clone());
        Ok(Duration::ZERO)
    }

    async fn unmark(&self, group: &Group, keyspace: &Keyspace) -> Result<(), StoreError> {
        self.reach_bus().await?;
        self.server.state.lock().data.log.marks.remove(&(group.clone(), keyspace.clone()));
        Ok(())
    }

    async fn start(&self, topic: &Topic) -> Result<Cursor, StoreError> {
        self.reach_bus().await?;
        let reader = self.log_reader(&[topic.clone()].into(), &Start::Oldest);
        Ok(reader.map_err(StoreError::rejected)?.cursor())
    }

    async fn has_unread(
        &self,
        topic: &Topic,
        position: Option<&Cursor>,
    ) -> Result<bool, StoreError> {
        self.reach_bus().await?;
        let read = |start| self.log_reader(&[topic.clone()].into(), &start);
        let mut reader = read(position.cloned().map_or(Start::Oldest, Start::After))
            .or_else(|_| read(Start::Oldest))
            .map_err(StoreError::rejected)?;
        let state = self.server.state.lock();
        let mut events = std::iter::from_fn(|| reader.next(&state.data));
        Ok(events.any(|event| matches!(event, FeedEvent::Frame { .. })))
    }
}
