//! Faults of real servers, networks and processes in a fleet on Postgres. Tests are named after their scenarios.
//!
//! Nodes run as separate processes if a test kills, suspends or compares them. Overlap is measured from the trust
//! periods that they report, all on one clock.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and its figures are for people"
)]

mod bus;
#[path = "../common_faults/mod.rs"]
mod common;
mod connections;
mod differences;
mod elections;
mod errors;
mod kit;
mod locks;
#[path = "../common_faults/on_servers/mod.rs"]
mod on_servers;
mod tls;
