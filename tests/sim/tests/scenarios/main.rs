//! The scenarios that are tested by simulation, each under its name. Whole fleets run in virtual time with only the
//! scenario's faults, and all invariants are checked at every step. Each test also checks that its scenario occurred.
//!
//! `COORDINATOR_SEEDS=100` runs 100 seeds for each kind of world instead of a few.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "a test fails by panicking, and its figures are for people"
)]

mod crowd;
mod elections;
mod members;
mod play;
mod shards;
mod standstill;
mod undisturbed;
mod weights;
