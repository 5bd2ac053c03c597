//! Messages that are part of the caller's own transaction (U13).

mod commit_watcher;

use std::fmt;
use std::sync::Arc;

use coordinator_core::{BusError, Frame, Group, Instance, MemberId, Payload, Topic, scoped};

use super::PostgresBus;
use super::publisher::NewLogRow;
use crate::query::PortableParam;
use crate::store_error::StoreError;
use crate::transaction::{PgTx, query_one};
pub(super) use commit_watcher::CommitWatcher;

const INSERT: &str = "insert into {schema}.log \
    (topic, name, origin, instance, stream, sequence, age, payload) \
    values ($1::text::uuid, $2, $3, $4::text::uuid, $5, $6, $7, $8) returning xid::text";

/// Publishes within transactions: messages are delivered if the transaction commits, and discarded
/// if it rolls back.
///
/// Created by [`PostgresBackend::outbox`](crate::PostgresBackend::outbox), for a backend whose
/// messages are durable ([`Spill::Always`](crate::Spill::Always)). Nothing needs to be done after
/// the commit: the message's row is part of the transaction, and this process watches for the
/// commit and wakes the subscribers. If it dies meanwhile, they find the message within a second.
///
/// Messages of one transaction keep their order. Messages of different transactions arrive in the
/// order in which the transactions began to write.
///
/// # Examples
/// With tokio-postgres. [`PgTx`] lists the other kinds of transaction.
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

    /// Publishes a message if this transaction commits.
    ///
    /// # Errors
    /// - [`BusError::Rejected`]: the backend keeps no messages, the payload does not encode, the topic's
    ///   name is no name, or the server refused. The transaction may be spoilt.
    /// - [`BusError::Unavailable`]: the transaction's connection failed.
    ///
    /// # Cancel safety
    /// Not cancel safe: roll back a transaction in which a publish was dropped.
    pub async fn publish<T: Payload>(
        &self,
        tx: &mut impl PgTx,
        topic: &Topic<T>,
        message: &T,
    ) -> Result<(), BusError> {
        let rejected = |error| BusError::rejected("publish", topic.untyped(), error);
        let Some(commit_watcher) = &self.bus.commit_watcher else {
            return Err(rejected(NOT_DURABLE.into()));
        };
        topic.check().map_err(|bad| rejected(bad.into()))?;
        let payload = message.encode().map_err(rejected)?;
        let scoped_topic = Topic::named(scoped(&self.group, "topic", topic.name()));
        // Each message has its own stream: transactions may commit in any order or not at all, and
        // must leave no gap that looks like a loss (U11).
        let instance = Instance::from_random(rand::random());
        let frame = Frame::new(scoped_topic, self.origin.clone(), instance, payload);
        let row = NewLogRow::new(&frame).map_err(|bad| rejected(bad.into()))?;
        let xid = self.insert(tx, &row).await;
        let xid = xid.map_err(|error| error.into_bus_error("publish", &topic.untyped()))?;
        commit_watcher.add(xid, row.topic);
        Ok(())
    }

    async fn insert(&self, tx: &mut impl PgTx, row: &NewLogRow) -> Result<u64, StoreError> {
        let insert = self.bus.connections.sql(INSERT);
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
        let row = query_one(tx, &insert, &params).await?;
        let xid: &str = row.try_get(0)?;
        xid.parse().map_err(StoreError::rejected)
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

/// Without durable messages there are no rows that could be part of a transaction.
const NOT_DURABLE: &str = "the outbox needs messages that have rows: choose `Spill::Always`";
