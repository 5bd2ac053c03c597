//! Real processes under process, network and server faults, with one module per store.
//!
//! Kubernetes has its own binary, `kubernetes_faults`.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print their measurements"
)]
#![allow(clippy::duplicate_mod, reason = "`common` is compiled for each store")]

mod kit;
mod postgres_faults;
mod redis_faults;

/// A process that is descheduled while holding the SQLite lock stalls its whole fleet.
#[cfg(unix)]
mod exclusive {
    mod sqlite_faults;
}

#[cfg(all(unix, feature = "mysql"))]
mod heavy {
    mod mysql_faults;
}
