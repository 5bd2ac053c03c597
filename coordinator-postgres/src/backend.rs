//! The Postgres backend.

use std::sync::Arc;

use coordinator_backend_kit::StoreAdapter;
use coordinator_core::{Backend, ClusterBus, Group, MemberId, StoreId};

use crate::assignments::Assignments;
use crate::bus::{Outbox, PostgresBus};
use crate::checkpoints::Checkpoints;
use crate::config::PostgresConfig;
use crate::connections::Connections;
use crate::error::ConnectError;
use crate::leases::LeaseStore;
use crate::liveness::Liveness;
use crate::members::Members;

/// A connection to one schema of one Postgres database. It implements all that a node needs.
///
/// Cheap to clone. Its sessions end when the last clone, and every part made from it, is dropped.
///
/// # Examples
/// ```no_run
/// use coordinator_node::Node;
/// use coordinator_node::postgres::PostgresBackend;
///
/// # async fn start() -> anyhow::Result<()> {
/// let backend = PostgresBackend::connect("postgres://user@localhost/database?spill=always").await?;
/// let outbox = backend.outbox("billing", "worker-1");
/// let node = Node::builder("billing").member("worker-1").backend(backend).start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct PostgresBackend {
    connections: Arc<Connections>,
    /// `None` behind a pooler, where nobody can listen.
    bus: Option<Arc<PostgresBus>>,
    liveness: Arc<Liveness>,
    leases: Arc<StoreAdapter<LeaseStore, Connections>>,
}

impl PostgresBackend {
    /// Connects, and creates or upgrades the schema unless [`PostgresConfig::migrate`] forbids it.
    ///
    /// # Errors
    /// See [`ConnectError`]: each says what to do.
    ///
    /// # Cancel safety
    /// If dropped, it closes the connections it has opened. A migration is one transaction.
    pub async fn connect(config: impl Into<PostgresConfig>) -> Result<Self, ConnectError> {
        let connections = Connections::connect(config.into()).await?;
        let bus = PostgresBus::new(connections.clone()).await?.map(Arc::new);
        let liveness = Liveness::start(&connections);
        let leases = LeaseStore::new(connections.clone(), liveness.clone());
        Ok(Self {
            leases: Arc::new(StoreAdapter::new(leases, connections.clone())),
            liveness,
            connections,
            bus,
        })
    }

    /// Returns an outbox, which publishes within the caller's own transactions. Its messages go to
    /// the topics of a group in the name of a member, and reach the same subscribers as a node's
    /// own messages. `None` where there is no bus: behind a pooler, unless `spill` is `Always`.
    pub fn outbox(&self, group: impl Into<Group>, origin: impl Into<MemberId>) -> Option<Outbox> {
        let bus = self.bus.clone()?;
        Some(Outbox::new(bus, group.into(), origin.into()))
    }

    /// Identifies the store and the namespace.
    pub fn store(&self) -> StoreId {
        self.connections.store.clone()
    }
}

impl From<PostgresBackend> for Backend {
    fn from(backend: PostgresBackend) -> Self {
        let connections = backend.connections;
        let members = Members::new(connections.clone(), backend.liveness);
        let assignments = Assignments::new(connections.clone());
        let checkpoints = Checkpoints::new(connections.clone());
        Self {
            bus: backend.bus.map(|bus| bus as Arc<dyn ClusterBus>),
            locks: Some(backend.leases),
            members: Some(Arc::new(StoreAdapter::new(members, connections.clone()))),
            assignments: Some(Arc::new(StoreAdapter::new(
                assignments,
                connections.clone(),
            ))),
            checkpoints: Some(Arc::new(StoreAdapter::new(checkpoints, connections))),
            ..Self::default()
        }
    }
}
