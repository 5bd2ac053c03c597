#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

// Comments cite rules by their ids, as T1. docs/protocols.md defines them.

mod assignments;
mod backend;
mod bus;
mod checkpoints;
mod config;
mod connections;
mod data_check;
mod error;
mod fence;
mod guarantees;
mod janitor;
mod leases;
mod liveness;
mod liveness_reports;
mod members;
mod names;
mod notifier;
mod packet;
mod pool;
mod probe;
mod query;
mod reconnecting_session;
mod role;
mod row_lock_retry;
mod schema;
mod server_info;
mod session;
mod store_error;
mod store_info;
mod transaction;

pub use backend::PostgresBackend;
pub use bus::Outbox;
pub use config::{Cursors, Leases, PostgresConfig, Spill, Takeover};
pub use coordinator_backend_kit::{CredentialProvider, Credentials, LoginRefused};
pub use error::ConnectError;
pub use fence::{Fence, FenceError, SaveIn};
#[doc(hidden)]
pub use probe::{NetworkPath, Probe};
pub use role::role_sql;
pub use schema::migration_sql;
pub use transaction::PgTx;
