//! Locates server binaries, runs them in temporary directories, and cleans up afterward.
//!
//! `cargo xtask test` uses this crate to start shared servers, and tests use it to start private
//! ones for fault injection. The crate depends only on the standard library, so `xtask` compiles in
//! seconds in a fresh clone.
//!
//! All calls are blocking. Async tests should use the wrappers in `coordinator-harness`.
//!
//! Servers listen on a free port on 127.0.0.1 and have a random password. They are stopped and
//! their files are removed even after Ctrl-C or `kill -9`.

mod account;
mod binaries;
mod cleaner;
mod error;
mod folder;
mod kubernetes;
mod memory_dir;
mod mysql;
mod os;
mod pgpool;
mod port;
mod postgres;
mod probe;
mod programs;
mod random;
mod redis;
pub mod skip;
mod template;
mod tool;

pub use account::{Account, is_root};
pub use binaries::{Binaries, OLDEST};
pub use cleaner::Cleaner;
pub use error::Error;
pub use folder::Folder;
pub use kubernetes::{Kubernetes, KubernetesComponent, KubernetesPrograms};
pub use memory_dir::memory_dir;
pub use mysql::MySql;
pub use os::detach;
pub use pgpool::Pgpool;
pub use port::Port;
pub use postgres::{Postgres, Stop};
pub use probe::accepts;
pub use programs::find as find_program;
pub use redis::{
    OLDEST as OLDEST_REDIS, Redis, RedisConnection, RedisProgram, Reply, SENTINEL_NAME,
    in_a_cluster, replica_in_a_cluster, sentinel, slots,
};
pub use template::Template;
pub use tool::Tool;

/// Environment variable with the shared Postgres server's URL. `cargo xtask test` sets it unless
/// you provide your own server.
pub const POSTGRES_URL: &str = "COORDINATOR_TEST_POSTGRES_URL";

/// Environment variable with the directory that contains the Postgres binaries.
pub const POSTGRES_BIN: &str = "COORDINATOR_TEST_POSTGRES_BIN";

/// Environment variable with the path of a [`Template`] that tests can copy.
pub const POSTGRES_TEMPLATE: &str = "COORDINATOR_TEST_POSTGRES_TEMPLATE";

/// Environment variable with the shared Redis or Valkey server's URL. `cargo xtask test` sets it
/// unless you provide your own server.
pub const REDIS_URL: &str = "COORDINATOR_TEST_REDIS_URL";

/// Environment variable with the directory that contains `redis-server` or `valkey-server`.
pub const REDIS_BIN: &str = "COORDINATOR_TEST_REDIS_BIN";

/// Environment variable with the directory that contains `mariadbd` or `mysqld`.
pub const MYSQL_BIN: &str = "COORDINATOR_TEST_MYSQL_BIN";

/// Environment variable with the directory that contains `kube-apiserver` and `kube-scheduler`.
pub const KUBERNETES_BIN: &str = "COORDINATOR_TEST_KUBERNETES_BIN";

/// Environment variable that lists the directories with Oracle's `mysql` and with `kubectl`, like `PATH`. If
/// it is set, the table of TLS verdicts is also checked against each store's own client.
pub const CLIENTS_PATH: &str = "COORDINATOR_TEST_CLIENTS_PATH";

/// Environment variable with a comma-separated list of required dependencies. If one is missing,
/// the tests that need it fail instead of being skipped.
///
/// | Value | Needed by |
/// |---|---|
/// | `postgres`, `redis` | Tests that use a shared server |
/// | `postgres-bin`, `redis-bin` | Tests that stop or crash a private server |
/// | `pgbouncer` | Tests that connect through a pooler |
/// | `pgpool` | The Pgpool-II tests, which only `cargo xtask ci --full` requires |
/// | `openssl` | The tests of the built-in crypto provider |
/// | `nats` | The NATS example |
/// | `chromium` | The test for the `coordinator serve` page |
/// | `bash`, `python3`, `node` | Tests that run programs in those languages under `exec` |
/// | `unshare` | The SQLite full-disk test, which runs `unshare -rm` |
/// | `pid-namespace` | Tests that run the CLI as PID 1, using `unshare` |
/// | `systemd` | The test that runs `systemd-analyze` on the sample unit |
///
/// `cargo xtask test` marks every installed dependency as required. If `CI` is set, it also
/// installs any missing dependencies, and fails if it can't. `unshare`, `pid-namespace` and
/// `systemd` stay optional, because not every system supports them.
pub const REQUIRE: &str = "COORDINATOR_TEST_REQUIRE";

/// Directories to search for PgBouncer in addition to `PATH`.
pub const PGBOUNCER_PLACES: &[&str] = &["/usr/sbin", "/usr/local/sbin", "/opt/homebrew/bin"];
