//! The marks of topic consumers (U36). They share their group's hash tag, so in a cluster they are
//! only lost together with its checkpoints.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_backend_kit::__private::{ConsumerLog, until_mark_applies};
use coordinator_backend_kit::StoreError;
use coordinator_core::{Cursor, Group, Keyspace, Topic, async_trait};

use super::log::Log;
use crate::connections::Connections;
use crate::script::{Script, script};

static MARK: Script = script!(Unchecked, "log_mark");

pub(super) struct RedisConsumerLog {
    connections: Arc<Connections>,
    log: Arc<Log>,
}

impl RedisConsumerLog {
    pub(super) fn new(connections: &Arc<Connections>, log: &Arc<Log>) -> Self {
        Self { connections: connections.clone(), log: log.clone() }
    }
}

#[async_trait]
impl ConsumerLog for RedisConsumerLog {
    async fn mark(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        topic: &Topic,
    ) -> Result<Duration, StoreError> {
        // This records our limits before any publisher that has none is told to store (U14).
        self.log.start(topic).await?;
        let connections = &self.connections;
        let tag = connections.names.tag(group.as_str());
        let args = vec![keyspace.to_string().into(), topic.to_string().into()];
        let age = connections.run(&MARK, &tag, &[key(connections, group)], args).await?;
        Ok(until_mark_applies(age.duration()?))
    }

    async fn unmark(&self, group: &Group, keyspace: &Keyspace) -> Result<(), StoreError> {
        let words = vec!["HDEL".into(), key(&self.connections, group), keyspace.to_string().into()];
        self.connections.client.command(words).await.map(drop)
    }

    async fn start(&self, topic: &Topic) -> Result<Cursor, StoreError> {
        self.log.start_cursor(topic).await
    }

    async fn has_unread(
        &self,
        topic: &Topic,
        position: Option<&Cursor>,
    ) -> Result<bool, StoreError> {
        self.log.has_unread(topic, position).await
    }
}

/// Returns the wire names of a group's marked topics.
pub(super) async fn marked_topics(
    connections: &Connections,
    group: Group,
) -> Result<BTreeSet<String>, StoreError> {
    let marks = connections.client.command(vec!["HVALS".into(), key(connections, &group)]).await?;
    let marks = marks.texts()?.into_iter().filter_map(|mark| mark.split_once(' '));
    Ok(marks.map(|(_since, topic)| topic.to_owned()).collect())
}

fn key(connections: &Connections, group: &Group) -> Bytes {
    connections.names.tag(group.as_str()).key("marks", "")
}
