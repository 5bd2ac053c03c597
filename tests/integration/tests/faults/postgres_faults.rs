//! Server, network and process faults in a fleet on Postgres. Test names start with their scenario
//! ID.
//!
//! Nodes run as separate processes if a test kills, suspends or compares them. Overlap is measured
//! from the trust periods that they report, using a shared clock.

mod bus;
#[path = "common/mod.rs"]
mod common;
mod connections;
mod differences;
mod elections;
mod errors;
mod event_tables;
mod kit;
mod locks;
#[path = "common/on_servers/mod.rs"]
mod on_servers;
mod tls;
