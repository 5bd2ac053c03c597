//! The Postgres backend.

use std::sync::Arc;

use coordinator_backend_kit::__private::{Closable, Closer, Precompiled, Sharing};
use coordinator_backend_kit::StoreAdapter;
use coordinator_core::{Backend, ClusterBus, Group, MemberId, StoreId};

use crate::assignments::Assignments;
use crate::bus::{Outbox, PostgresBus};
use crate::checkpoints::Checkpoints;
use crate::config::PostgresConfig;
use crate::connections::Connections;
use crate::error::ConnectError;
use crate::event_table::EventTable;
use crate::leases::LeaseStore;
use crate::liveness::Liveness;
use crate::members::Members;

/// A backend that keeps its state in one Postgres schema. It supports all node features.
///
/// Cloning is cheap. The connections close once all clones, and everything created from them, have
/// been dropped.
///
/// # Examples
/// ```no_run
/// use coordinator_node::Node;
/// use coordinator_node::postgres::PostgresBackend;
///
/// # async fn start() -> anyhow::Result<()> {
/// let backend = PostgresBackend::connect("postgres://user@localhost/database?durable=true").await?;
/// let outbox = backend.outbox("billing", "worker-1");
/// let node = Node::builder("billing").member("worker-1").backend(backend).start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct PostgresBackend {
    connections: Arc<Connections>,
    /// `None` behind a pooler, unless messages are durable.
    bus: Option<Arc<PostgresBus>>,
    liveness: Arc<Liveness>,
    leases: Arc<StoreAdapter<LeaseStore, Connections>>,
    sharing: Sharing,
}

impl PostgresBackend {
    /// Connects to the database, and creates or upgrades the schema unless
    /// [`PostgresConfig::migrate`] is off.
    ///
    /// # Errors
    /// Returns a [`ConnectError`] if the configuration is invalid, the connection fails, or the
    /// schema is unusable.
    ///
    /// # Cancel safety
    /// Dropping the future closes any connections it opened. Migrations run in a single
    /// transaction.
    pub async fn connect(config: impl Into<PostgresConfig>) -> Result<Self, ConnectError> {
        Self::open(config.into()).await
    }

    fn open(config: PostgresConfig) -> Precompiled<'static, Result<Self, ConnectError>> {
        Precompiled::new(async move {
            let connections = Connections::connect(config).await?;
            let bus = PostgresBus::new(connections.clone()).await?.map(Arc::new);
            let liveness = Liveness::start(&connections);
            let leases = LeaseStore::new(connections.clone(), liveness.clone());
            Ok(Self {
                leases: Arc::new(StoreAdapter::new(leases, connections.clone())),
                liveness,
                connections,
                bus,
                sharing: Sharing::default(),
            })
        })
    }

    /// Returns an [`Outbox`] for publishing from your own transactions.
    ///
    /// Messages go to `group`'s topics with `origin` as the sender, and reach the same subscribers
    /// as messages published by a node. Returns `None` behind a pooler unless `spill` is `Always`,
    /// because the bus is unavailable there.
    pub fn outbox(&self, group: impl Into<Group>, origin: impl Into<MemberId>) -> Option<Outbox> {
        let bus = self.bus.clone()?;
        Some(Outbox::new(bus, group.into(), origin.into()))
    }

    /// Returns a handle for reading one of your tables in the order of its ID `column`, which a
    /// sequence must fill.
    ///
    /// Write `table` as you would in SQL, such as `events` or `billing."Event"`. It must be in this
    /// backend's database.
    pub fn event_table(&self, table: impl Into<String>, column: impl Into<String>) -> EventTable {
        EventTable::new(&self.connections, table.into(), column.into())
    }

    /// Returns an ID for the cluster, database and schema.
    pub fn store(&self) -> StoreId {
        self.connections.store.clone()
    }
}

#[doc(hidden)]
impl Closable for PostgresBackend {
    fn closer(&self) -> Option<Closer> {
        self.sharing.is_exclusive().then(|| self.connections.target.closer.clone())
    }
}

impl From<PostgresBackend> for Backend {
    fn from(backend: PostgresBackend) -> Self {
        let connections = backend.connections;
        backend.sharing.converted(&connections.target.closer);
        connections.set_closed(false);
        let members = Members::new(connections.clone(), backend.liveness);
        let assignments = Assignments::new(connections.clone());
        let checkpoints = Checkpoints::new(connections.clone());
        Self {
            bus: backend.bus.map(|bus| bus as Arc<dyn ClusterBus>),
            locks: Some(backend.leases),
            members: Some(Arc::new(StoreAdapter::new(members, connections.clone()))),
            assignments: Some(Arc::new(StoreAdapter::new(assignments, connections.clone()))),
            checkpoints: Some(Arc::new(StoreAdapter::new(checkpoints, connections))),
            ..Self::default()
        }
    }
}
