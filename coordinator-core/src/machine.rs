//! State machines for elections, leases and resharding, which work with any backend and runtime.
//!
//! Most applications should use `coordinator-node`, which runs these machines for you. Use them
//! directly to bring your own transport, event loop or simulator.
//!
//! | To | Use |
//! |---|---|
//! | compute which member should own each shard | a [`Strategy`](crate::Strategy), which needs no machine |
//! | elect a leader by exchanging messages, without a store | [`vote`] |
//! | elect a leader or hold a lock through a store | [`lease`] |
//! | move running shards between members without overlap | [`planner`] |
//!
//! # Driving a machine
//!
//! A machine performs no I/O and reads no clock. The code that runs it is called its *driver*:
//!
//! 1. Call `step` with the current time and an event.
//! 2. Perform the returned actions in order, and deliver each response as another event.
//! 3. After every step, call `deadline`, and deliver a tick at that time. Extra ticks are harmless.
//!
//! Time is a [`Moment`](crate::Moment) on a local clock that meets the [`Clock`](crate::Clock)
//! contract. The vote and lease machines also take a random number generator from `rand` 0.10.
//! Seed it differently in each process.
//!
//! # Stability
//!
//! Each module states what its machine guarantees. The number, order and timing of actions can
//! change in any release, so handle each action whenever it appears.

// The model checker compares states by their `Debug` output. When you rename or reshape a
// machine's field, update the `RELATIVE` prefixes in `tests/models`.

#[doc(hidden)]
pub mod failure_detector;
pub mod lease;
#[doc(hidden)]
pub mod membership;
#[cfg(test)]
mod outage_tests;
pub mod planner;
#[doc(hidden)]
pub mod shard_runner;
#[doc(hidden)]
pub mod stream;
pub mod vote;
