//! The transactional outbox (U13).

mod commit_watcher;
mod statement;

use std::fmt;
use std::sync::Arc;

use coordinator_core::{BusError, Frame, Group, Instance, MemberId, Payload, Topic, scoped};
use uuid::Uuid;

use super::PostgresBus;
use super::publisher::NewLogRow;
use crate::pgpool::on_primary;
use crate::query::PortableParam;
use crate::store_error::StoreError;
use crate::transaction::{PgTx, query_one};
pub(super) use commit_watcher::CommitWatcher;
pub use statement::OutboxStatement;

const VALUES: &str = "$1::text::uuid, $2::bytea, $3::bytea, $4::text::uuid, $5::bigint, \
    $6::bigint, $7::bigint, $8::bytea";

/// Publishes messages as part of your transaction. The messages are delivered if the transaction
/// commits and discarded if it rolls back.
///
/// Create one with [`PostgresBackend::outbox`](crate::PostgresBackend::outbox). It requires durable
/// messages ([`Spill::Always`](crate::Spill::Always)). You don't need to do anything after
/// committing: this process watches for the commit and wakes the subscribers. If the process
/// crashes before it can do so, subscribers still receive the message within a second. The commit
/// waits for a disk flush, even if `synchronous_commit` is off.
///
/// Messages within a transaction are delivered in order, and after those that were already
/// committed on their topic. For messages that follow the order of a row's updates, publish after
/// you update or lock the row.
///
/// # Examples
/// This example uses tokio-postgres. See [`PgTx`] for the other supported clients, and
/// [`OutboxStatement`] for any others.
/// ```
/// use coordinator_node::Topic;
/// use coordinator_node::postgres::Outbox;
///
/// const SHIPPED: Topic<String> = Topic::new("shipped");
///
/// async fn ship(outbox: &Outbox, client: &mut tokio_postgres::Client, order: String) -> anyhow::Result<()> {
///     let mut tx = client.transaction().await?;
///     tx.execute("update orders set shipped = true where id = $1", &[&order]).await?;
///     outbox.publish(&mut tx, &SHIPPED, &order).await?;
///     Ok(tx.commit().await?)
/// }
/// ```
#[derive(Clone)]
pub struct Outbox {
    bus: Arc<PostgresBus>,
    group: Group,
    origin: MemberId,
}

impl Outbox {
    pub(crate) fn new(bus: Arc<PostgresBus>, group: Group, origin: MemberId) -> Self {
        Self { bus, group, origin }
    }

    /// Adds a message to `tx`, to be delivered when it commits.
    ///
    /// # Errors
    /// - [`BusError::Rejected`]: the bus isn't durable, the payload can't be encoded, the topic
    ///   name is invalid, or the server rejected the insert. The transaction may be aborted.
    /// - [`BusError::Unavailable`]: the transaction's connection failed.
    ///
    /// # Cancel safety
    /// Not cancel safe. If you drop the future, roll back the transaction.
    pub async fn publish<T: Payload>(
        &self,
        tx: &mut impl PgTx,
        topic: &Topic<T>,
        message: &T,
    ) -> Result<(), BusError> {
        let row = self.row(topic, message)?;
        let xid = self
            .insert(tx, &row)
            .await
            .map_err(|error| error.into_bus_error("publish to", &topic.untyped()))?;
        self.bus.watch_commit(xid, row.topic);
        Ok(())
    }

    /// Returns the statement that publishes a message, for drivers that [`PgTx`] doesn't support.
    ///
    /// # Errors
    /// Returns [`BusError::Rejected`] if the bus isn't durable, the payload can't be encoded, or the
    /// topic name is invalid.
    pub fn statement<T: Payload>(
        &self,
        topic: &Topic<T>,
        message: &T,
    ) -> Result<OutboxStatement, BusError> {
        let row = self.row(topic, message)?;
        Ok(OutboxStatement::new(&self.bus, topic.untyped(), &row))
    }

    fn row<T: Payload>(&self, topic: &Topic<T>, message: &T) -> Result<NewLogRow, BusError> {
        let rejected = |error| BusError::rejected("publish to", topic.untyped(), error);
        if self.bus.commit_watcher.is_none() {
            return Err(rejected(NOT_DURABLE.into()));
        }
        topic.check().map_err(|error| rejected(error.into()))?;
        let payload = message.encode().map_err(rejected)?;
        let scoped_topic = Topic::named(scoped(&self.group, "topic", topic.name()));
        // Give each message its own stream. Transactions can roll back or commit out of order, and
        // the resulting sequence gaps would look like message loss (U11).
        let instance = Instance::from_random(rand::random());
        let frame = Frame::new(scoped_topic, self.origin.clone(), instance, payload);
        NewLogRow::new(&frame).map_err(|error| rejected(error.into()))
    }

    async fn insert(&self, tx: &mut impl PgTx, row: &NewLogRow) -> Result<u64, StoreError> {
        let insert = self.bus.outbox_insert(VALUES);
        let params: [&dyn PortableParam; _] = [
            &row.topic.to_string(),
            &row.name.as_slice(),
            &row.origin.as_slice(),
            &row.instance.to_string(),
            &row.stream,
            &row.sequence,
            &row.age,
            &&row.payload[..],
        ];
        let inserted = query_one(tx, &insert, &params).await?;
        let xid: &str = inserted.try_get(0)?;
        xid.parse().map_err(StoreError::rejected)
    }
}

impl PostgresBus {
    /// Returns the statement that stores a row with these `values`, and returns the ID of its
    /// transaction as `xid`.
    fn outbox_insert(&self, values: &str) -> String {
        let statement = format!("select {{schema}}.log_append({values})::text as xid");
        on_primary(&self.connections.sql(&statement))
    }

    fn watch_commit(&self, xid: u64, topic: Uuid) {
        if let Some(commit_watcher) = &self.commit_watcher {
            commit_watcher.add(xid, topic);
        }
    }
}

impl fmt::Debug for Outbox {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outbox")
            .field("group", &self.group)
            .field("origin", &self.origin)
            .finish_non_exhaustive()
    }
}

const NOT_DURABLE: &str =
    "the outbox requires durable messages; set `Spill::Always` (`durable=true` in the URL)";
