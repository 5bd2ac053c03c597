//! Faults of real servers, networks and processes in a fleet on Redis. Tests are named after their scenarios.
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
mod clusters;
#[path = "../common_faults/mod.rs"]
mod common;
mod credentials;
mod dead_hosts;
mod differences;
mod elections;
mod errors;
mod kit;
mod locks;
#[path = "../common_faults/on_servers/mod.rs"]
mod on_servers;
mod self_signed;
mod shards;
mod tls;
