//! An in-memory store without a clock, and a deterministic simulation of real nodes on top of it.
//!
//! Run the simulation with `cargo run --release -p coordinator-clockless-sim -- --seeds 100000`.

pub mod sim;
pub mod store;
