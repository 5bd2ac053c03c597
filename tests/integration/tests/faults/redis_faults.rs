//! Injects server, network and process faults into a fleet running on Redis. Tests are named after
//! their scenarios.
//!
//! Nodes run as separate processes when a test kills, suspends or compares them. Overlap is
//! computed from the trust windows they report, using a shared clock.

mod bus;
mod clusters;
#[path = "common/mod.rs"]
mod common;
mod credentials;
mod dead_hosts;
mod differences;
mod elections;
mod errors;
mod kit;
mod locks;
#[path = "common/on_servers/mod.rs"]
mod on_servers;
mod self_signed;
mod shards;
mod tls;
