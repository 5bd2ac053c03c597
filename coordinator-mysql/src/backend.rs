//! Connects to the server and assembles the backend.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::{Closable, Closer, Precompiled, Sharing};
use coordinator_backend_kit::{StoreAdapter, StoreInfo};
use coordinator_core::{Backend, Guarantees, StoreId};

use crate::address::store_id;
use crate::assignments::Assignments;
use crate::bus::Bus;
use crate::checkpoints::Checkpoints;
use crate::config::MySqlConfig;
use crate::diagnosis::{self, Diagnosis};
use crate::error::ConnectError;
use crate::identity::Identity;
use crate::leases::Leases;
use crate::members::Members;
use crate::pool::Pool;
use crate::records::Records;
use crate::replication::{self, ReplicationRisk};
use crate::statement::Statement;
use crate::task::Task;
use crate::{janitor, read_only, schema};

/// A backend on MySQL or MariaDB that implements all five traits. Clones share their connections.
#[derive(Clone)]
pub struct MySqlBackend {
    store: Arc<Store>,
    parts: Backend,
    sharing: Sharing,
}

struct Store {
    id: StoreId,
    records: Arc<Records>,
    _janitor: Arc<Task>,
}

impl MySqlBackend {
    /// Connects to the server, creating the tables if necessary.
    pub async fn connect(config: MySqlConfig) -> Result<Self, ConnectError> {
        Self::open(config).await
    }

    fn open(config: MySqlConfig) -> Precompiled<'static, Result<Self, ConnectError>> {
        Precompiled::new(async move {
            config.check()?;
            let pool = Pool::new(config);
            let config = pool.config();
            let identity = Identity::open(pool.clone())
                .await
                .map_err(|error| ConnectError::from_store(config.address(), &error))?;

            if config.accepts_replica {
                read_only::warn_about_replica(&pool).await;
            }
            if !config.is_inspector && diagnosis::relies_on_login_cache(&pool).await {
                tracing::warn!(
                    "MySQL at {} only accepts this login without TLS while it has the password \
                     cached, so reconnecting will fail after a restart; use TLS, or ignore this if \
                     you have enabled sqlx's `mysql-rsa` feature",
                    config.address()
                );
            }

            let id = store_id(identity.known().store, config.database(), &config.prefix);
            let records = Arc::new(Records::new(pool.clone(), identity));
            let janitor = Arc::new(Task::default());
            if config.cleanup {
                janitor.run_while_open(&pool.spawner, &records, janitor::run);
            }
            let store = Arc::new(Store { id, records: records.clone(), _janitor: janitor.clone() });

            let mut parts =
                Backend::from_locks(StoreAdapter::new(Leases::new(records.clone()), store.clone()));
            parts.members =
                Some(Arc::new(StoreAdapter::new(Members(records.clone()), store.clone())));
            parts.assignments =
                Some(Arc::new(StoreAdapter::new(Assignments(records.clone()), store.clone())));
            parts.checkpoints =
                Some(Arc::new(StoreAdapter::new(Checkpoints(records.clone()), store.clone())));
            parts.bus = Some(Arc::new(Bus::new(records, janitor)));
            Ok(Self { store, parts, sharing: Sharing::default() })
        })
    }

    /// Identifies the server's data, the database and the table prefix.
    pub fn store(&self) -> StoreId {
        self.store.id()
    }

    /// Returns the server's version as of the latest connection, such as `10.11.6-MariaDB`.
    pub fn server_version(&self) -> String {
        self.store.records.pool.server().version
    }

    /// Returns the version of the table layout.
    pub fn schema_version(&self) -> u64 {
        schema::VERSION
    }

    /// Checks that the user may insert and update rows, without changing any. Connecting to an
    /// existing store succeeds without those privileges.
    pub async fn check_writes(&self) -> Result<(), ConnectError> {
        self.check("INSERT INTO {t} SELECT * FROM {t} WHERE FALSE").await?;
        self.check("UPDATE {t} SET id = id WHERE FALSE").await
    }

    /// Checks that the user may delete old rows, without deleting any. Only cleanup needs that
    /// privilege, so connecting succeeds without it.
    pub async fn check_cleanup(&self) -> Result<(), ConnectError> {
        self.check("DELETE FROM {t} WHERE FALSE").await
    }

    /// Checks the privileges for a statement on each data table, whose name replaces `{t}`. Running
    /// the statement could add it to the binary log, even if it matches no rows.
    fn check<'f>(&'f self, sql: &'f str) -> Precompiled<'f, Result<(), ConnectError>> {
        Precompiled::new(async move {
            let pool = &self.store.records.pool;
            for table in ["{p}_record", "{p}_counter", "{p}_message"] {
                let sql = sql.replace("{t}", table);
                // A read-only session can't even explain a write.
                let sql = format!("START TRANSACTION READ WRITE; EXPLAIN {sql}; ROLLBACK");
                pool.read(Statement::new(sql))
                    .await
                    .map_err(|error| ConnectError::from_store(pool.config().address(), &error))?;
            }
            Ok(())
        })
    }
}

/// Returns the server's replication settings that contradict the lossless promise.
pub async fn replication_risks(
    backend: &MySqlBackend,
) -> Result<Vec<ReplicationRisk>, ConnectError> {
    let pool = &backend.store.records.pool;
    replication::risks(pool)
        .await
        .map_err(|error| ConnectError::from_store(pool.config().address(), &error))
}

/// Looks for conditions that connecting doesn't reveal.
pub async fn diagnose(backend: &MySqlBackend) -> Result<Diagnosis, ConnectError> {
    let pool = &backend.store.records.pool;
    diagnosis::diagnose(pool)
        .await
        .map_err(|error| ConnectError::from_store(pool.config().address(), &error))
}

/// Returns the closer, for a process that closes the backend itself before it exits.
pub fn closer(backend: &MySqlBackend) -> Closer {
    backend.store.records.pool.spawner.closer.clone()
}

impl From<MySqlBackend> for Backend {
    fn from(backend: MySqlBackend) -> Self {
        let closer = &backend.store.records.pool.spawner.closer;
        backend.sharing.converted(closer);
        backend.parts
    }
}

#[doc(hidden)]
impl Closable for MySqlBackend {
    fn closer(&self) -> Option<Closer> {
        let closer = &self.store.records.pool.spawner.closer;
        self.sharing.is_exclusive().then(|| closer.clone())
    }
}

impl fmt::Debug for MySqlBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MySqlBackend").field("store", &self.store.id).finish_non_exhaustive()
    }
}

impl StoreInfo for Store {
    fn id(&self) -> StoreId {
        self.id.clone()
    }

    fn guarantees(&self) -> Guarantees {
        self.records.pool.server().guarantees()
    }

    fn max_ttl(&self) -> Duration {
        self.records.identity.known().max_ttl
    }
}
