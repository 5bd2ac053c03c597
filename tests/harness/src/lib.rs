//! Real servers for tests, and ways to inject faults into them.
//!
//! [`shared`] is the one server of a run, in which each test has a [`fresh_schema`] of its own. A
//! test that stops, crashes or promotes servers starts a [`Postgres`] of its own. A [`Proxy`]
//! simulates the network, a [`PgBouncer`] is the pooler, and a [`Program`] is a process to kill or
//! to suspend. For Redis, [`redis`] has the same: a shared server, a namespace for each test, and
//! private servers, alone, with replicas and [`redis::Sentinels`], or as a [`redis::Cluster`].
//!
//! If the machine lacks a server, the test is skipped with a visible message. It fails instead if
//! `cargo xtask test` has found that server, or if a test machine must have it:
//!
//! ```no_run
//! # use coordinator_harness::fresh_schema;
//! # async fn test() {
//! let Some(schema) = fresh_schema() else { return };
//! let (client, session) =
//!     tokio_postgres::connect(schema.url(), tokio_postgres::NoTls).await.unwrap();
//! # }
//! ```

mod blocking;
mod names;
pub mod pgbouncer;
pub mod postgres;
#[cfg(unix)]
pub mod process;
pub mod redis;
pub mod schema;
mod settings;
mod warnings;

pub use coordinator_conformance::proxy;
pub use coordinator_servers::{Error, Reply, Stop, skip};
pub use pgbouncer::{PgBouncer, Pooling};
pub use postgres::{Postgres, shared};
#[cfg(unix)]
pub use process::Program;
pub use proxy::{Direction, Mode, Proxy};
pub use redis::Redis;
pub use schema::{Schema, fresh_schema};
pub use warnings::Warnings;
