//! Inserts rows into the durable log and notifies readers.

use std::collections::BTreeSet;
use std::pin::pin;

use coordinator_core::{Bytes, Frame, FrameKind};
use futures_util::future::{Either, select};
use uuid::Uuid;

use super::{Connection, Sql};
use crate::names::id_of;
use crate::notifier::NotificationKind;
use crate::query::{Param, column};
use crate::store_error::StoreError;

pub(super) const INSERT: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, beacon, payload) \
    select * from unnest($1::uuid[], $2::bytea[], $3::bytea[], $4::uuid[], $5::bigint[], \
    $6::bigint[], $7::bigint[], $8::boolean[], $9::bytea[])";

/// The fast path for a single row. [`INSERT`] is replanned on every execution because its plan
/// depends on the row count, and planning takes longer than inserting one row.
pub(super) const INSERT_ONE: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, beacon, payload) \
    values ($1, $2, $3, $4, $5, $6, $7, $8, $9)";

/// A condition that makes an insert crash-safe regardless of session settings (U9).
pub(in crate::bus) const FLUSHES: &str = "case pg_catalog.current_setting('synchronous_commit') when 'off' \
    then pg_catalog.set_config('synchronous_commit', 'local', true) else '' end is not null";
/// A condition that enables warnings, which is how the server reports a canceled wait for the
/// standby (I8).
pub(super) const WARNS: &str =
    "pg_catalog.set_config('client_min_messages', 'warning', true) is not null";

pub(super) const NUMBER: &str = "select {schema}.log_number($1::uuid[])";

/// Returns the ID under which a topic's rows are stored.
pub(in crate::bus) fn topic_id(name: &str) -> Uuid {
    id_of("topic", name)
}

/// A validated frame that is ready to be inserted into the log.
#[derive(Debug)]
pub(in crate::bus) struct NewLogRow {
    pub(in crate::bus) topic: Uuid,
    pub(in crate::bus) name: Vec<u8>,
    pub(in crate::bus) origin: Vec<u8>,
    pub(in crate::bus) instance: Uuid,
    pub(in crate::bus) stream: i64,
    pub(in crate::bus) sequence: i64,
    pub(in crate::bus) age: i64,
    pub(in crate::bus) beacon: bool,
    pub(in crate::bus) payload: Bytes,
}

/// A number exceeds the range of `bigint`.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("frame {field} does not fit in 63 bits")]
pub(in crate::bus) struct NumberTooLarge {
    field: &'static str,
}

impl NewLogRow {
    pub(in crate::bus) fn new(frame: &Frame) -> Result<Self, NumberTooLarge> {
        let number =
            |field, number: u64| i64::try_from(number).map_err(|_| NumberTooLarge { field });
        let age = u64::try_from(frame.age.as_micros()).unwrap_or(u64::MAX);
        Ok(Self {
            topic: topic_id(frame.topic.name()),
            name: frame.topic.name().as_bytes().to_vec(),
            origin: frame.origin.as_str().as_bytes().to_vec(),
            instance: Uuid::from_bytes(frame.instance.to_bytes()),
            stream: number("stream", frame.stream)?,
            sequence: number("sequence", frame.sequence)?,
            age: number("age", age)?,
            beacon: frame.kind == FrameKind::Beacon,
            payload: frame.payload.clone(),
        })
    }
}

impl Connection {
    /// Stores the rows and then notifies, in separate transactions. Committing a NOTIFY takes a
    /// server-wide lock, which would defeat group commit for the rows. The statements are pipelined
    /// and execute in order.
    pub(super) async fn store(
        &self,
        rows: &[NewLogRow],
        topics: &BTreeSet<Uuid>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() {
            return self.announce(topics).await;
        }
        // Poll order determines send order. Only wait for the insert, because readers also poll and
        // don't depend on the notification.
        match select(pin!(self.insert(rows)), pin!(self.announce(topics))).await {
            Either::Left((stored, _)) => stored,
            Either::Right((_, storing)) => storing.await,
        }
    }

    /// Notifies the readers of `topics`. In counter mode, numbers the new rows first.
    async fn announce(&self, topics: &BTreeSet<Uuid>) -> Result<(), StoreError> {
        let number = async {
            if !self.uses_counter || topics.is_empty() {
                return Ok(());
            }
            self.execute(&self.number, &[&column(topics, |topic| *topic)]).await
        };
        let payloads =
            column(topics, |topic| NotificationKind::Log.payload(&topic.simple().to_string()));
        let (numbered, notified) = tokio::join!(biased; number, self.notify(&payloads));
        numbered.and(notified)
    }

    async fn insert(&self, rows: &[NewLogRow]) -> Result<(), StoreError> {
        match rows {
            // Behind a pooler, every statement is replanned anyway, and only `insert` has the
            // `FLUSHES` condition.
            [row] if matches!(self.insert_one, Sql::Prepared(_)) => {
                let values: [&dyn Param; _] = [
                    &row.topic,
                    &&row.name[..],
                    &&row.origin[..],
                    &row.instance,
                    &row.stream,
                    &row.sequence,
                    &row.age,
                    &row.beacon,
                    &&row.payload[..],
                ];
                self.execute(&self.insert_one, &values).await
            }
            _ => {
                let columns: [&dyn Param; _] = [
                    &column(rows, |row| row.topic),
                    &column(rows, |row| &row.name[..]),
                    &column(rows, |row| &row.origin[..]),
                    &column(rows, |row| row.instance),
                    &column(rows, |row| row.stream),
                    &column(rows, |row| row.sequence),
                    &column(rows, |row| row.age),
                    &column(rows, |row| row.beacon),
                    &column(rows, |row| &row.payload[..]),
                ];
                self.execute(&self.insert, &columns).await
            }
        }
    }
}
