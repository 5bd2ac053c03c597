//! Starts real servers for tests and injects faults into them.
//!
//! Most Postgres tests use the [`shared`] server and isolate themselves with a [`fresh_schema`].
//! Tests that stop, crash or promote a server start a private [`Postgres`]. Use a [`Proxy`] to
//! inject network faults, a [`PgBouncer`] to test through a pooler, and a [`Program`] to kill or
//! suspend a child process.
//!
//! The [`redis`] module provides the equivalents for Redis: a shared server, per-test namespaces,
//! and private servers, including replicas, [`redis::Sentinels`] and a [`redis::Cluster`].
//!
//! If no server is available, the test is reported as skipped. It fails instead if
//! `COORDINATOR_TEST_REQUIRE` lists the server. `cargo xtask test` adds every server it finds to
//! that variable.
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
pub use schema::{Schema, detects_crashes, fresh_database, fresh_schema, with_crash_detection};
pub use warnings::Warnings;
