//! The MySQL and MariaDB backend for Coordinator.
//!
//! It provides elections, locks, membership, sharding, checkpoints and the bus on MySQL 8 or
//! MariaDB 10.6 and later. [`Fence`] and [`SaveIn`] protect your own sqlx transactions,
//! and [`FenceStatement`] does the same for other drivers.
//!
//! Most applications enable the `mysql` feature of `coordinator-node` and connect to a URL. To
//! configure the backend in code, use [`MySqlConfig`]:
//!
//! ```no_run
//! # async fn example() -> Result<(), coordinator_mysql::ConnectError> {
//! use coordinator_mysql::{MySqlBackend, MySqlConfig};
//!
//! let config = MySqlConfig::from_url("mysql://app@db/shop")?.prefix("billing");
//! // Pass this to `NodeBuilder::backend`.
//! let backend = MySqlBackend::connect(config).await?;
//! # Ok(()) }
//! ```
//!
//! # Design
//!
//! Each lease, member, assignment and checkpoint is a row. A request reads the row and the server's
//! clock, and writes the row back if it hasn't changed. Each write commits in a single round trip,
//! so a frozen process can't keep an existing row locked. Concurrent renewals share their statements,
//! and have a connection that other requests can't take. MySQL has no notifications, so one query
//! per process polls everything that the process is waiting for.
//!
//! See `docs/mysql.md` in the repository for setup, backups and limits.

mod address;
mod assignments;
mod backend;
mod batcher;
mod blockers;
mod bus;
mod checkpoints;
mod config;
mod connection;
mod connector;
mod diagnosis;
mod error;
mod evidence;
mod feeds;
mod fence;
mod identity;
mod inspection;
mod janitor;
mod leases;
mod members;
mod messages;
mod poller;
mod pool;
mod probe;
#[cfg(any(test, fuzzing))]
pub mod properties;
mod read_only;
mod records;
#[cfg(feature = "_tls")]
mod relay;
mod replication;
mod rivalry;
mod schema;
mod server;
mod settings;
mod statement;
mod successor;
mod task;
mod tls;

pub use backend::MySqlBackend;
pub use config::MySqlConfig;
pub use coordinator_backend_kit::{CredentialProvider, Credentials, LoginRefused};
pub use error::ConnectError;
pub use fence::{Fence, FenceDriver, FenceError, FenceStatement, SaveIn};

/// Internals shared by Coordinator's own crates. **Not public API**: anything in this module may
/// change or disappear in any release.
#[doc(hidden)]
pub mod __private {
    pub use coordinator_backend_kit::__private::Closer;

    pub use crate::backend::{closer, diagnose, replication_risks};
    pub use crate::diagnosis::Diagnosis;
    pub use crate::probe::{Answer, Probe};
    #[cfg(feature = "_tls")]
    pub use crate::relay::prefer_tls_relay;
    pub use crate::replication::ReplicationRisk;
    pub use crate::server::Unsupported;

    /// Allows a first install into a database whose migration tool could drop the tables.
    pub fn allow_shared_database(mut config: crate::MySqlConfig) -> crate::MySqlConfig {
        config.allows_shared_database = true;
        config
    }

    /// Marks a process that does no work, so its `max_ttl` never extends a quarantine.
    pub fn inspect_only(mut config: crate::MySqlConfig) -> crate::MySqlConfig {
        config.is_inspector = true;
        config
    }

    /// Makes the backend write nothing. Requests that need to write fail.
    pub fn read_only(mut config: crate::MySqlConfig) -> crate::MySqlConfig {
        config.is_read_only = true;
        inspect_only(config).cleanup(false)
    }

    /// Like [`read_only`], but the server may be a replica.
    pub fn accept_replica(mut config: crate::MySqlConfig) -> crate::MySqlConfig {
        config.accepts_replica = true;
        read_only(config)
    }
}
