//! The common fault scenarios that apply to Kubernetes, which has no bus, queue or transactions.
//!
//! These tests and MySQL's each need the machine to themselves. In the `faults` binary, they would
//! share a lane, and therefore a process.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print their measurements"
)]

mod heavy;
#[allow(dead_code, unused_imports, reason = "some helpers are only used with other stores")]
#[path = "../faults/kit/mod.rs"]
mod kit;
