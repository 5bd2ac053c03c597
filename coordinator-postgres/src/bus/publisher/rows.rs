//! New rows of the durable log, and the statements that store and announce them.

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

/// For a single row. The plan of the statement above depends on the number of rows, so it is made
/// anew each time, which takes longer than storing a row.
pub(super) const INSERT_ONE: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, beacon, payload) \
    values ($1, $2, $3, $4, $5, $6, $7, $8, $9)";

/// Makes the rows of one statement survive a crash of the server, whatever the session says (U9).
/// Also requests the warning that reports a canceled wait for the standby (I8).
pub(super) const DURABLY: &str = "where case pg_catalog.current_setting('synchronous_commit') when 'off' \
    then pg_catalog.set_config('synchronous_commit', 'local', true) else '' end is not null \
    and pg_catalog.set_config('client_min_messages', 'warning', true) is not null";

pub(super) const NUMBER: &str = "select {schema}.log_number($1::uuid[])";

/// The id of a topic, by which its rows are found.
pub(in crate::bus) fn topic_id(name: &str) -> Uuid {
    id_of("topic", name)
}

/// A validated frame, as a row.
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
#[error("the frame's {field} does not fit 63 bits")]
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
    /// Stores the rows first, then notifies, in separate commits: a commit with a NOTIFY takes a
    /// lock of the whole server, and rows in it would lose their group commit. All statements are
    /// sent at once, and the server executes them in order.
    pub(super) async fn store(
        &self,
        rows: &[NewLogRow],
        topics: &BTreeSet<Uuid>,
    ) -> Result<(), StoreError> {
        if rows.is_empty() {
            return self.announce(topics).await;
        }
        // Polled in this order, and therefore sent in it. Only the rows are waited for: they arrive
        // even without a notification, because readers also poll.
        match select(pin!(self.insert(rows)), pin!(self.announce(topics))).await {
            Either::Left((stored, _)) => stored,
            Either::Right((_, storing)) => storing.await,
        }
    }

    /// Numbers the new rows of these topics if there is a counter, and notifies their readers.
    async fn announce(&self, topics: &BTreeSet<Uuid>) -> Result<(), StoreError> {
        let number = async {
            if !self.uses_counter || topics.is_empty() {
                return Ok(());
            }
            self.execute(&self.number, &[&column(topics, |topic| *topic)])
                .await
        };
        let payload = |topic: &Uuid| NotificationKind::Log.payload(&topic.simple().to_string());
        let payloads = column(topics, payload);
        let (numbered, notified) = tokio::join!(biased; number, self.notify(&payloads));
        numbered.and(notified)
    }

    async fn insert(&self, rows: &[NewLogRow]) -> Result<(), StoreError> {
        match rows {
            // Behind a pooler every statement is planned anew, and only the other one is durable.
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
