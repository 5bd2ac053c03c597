//! The behaviour of a store in memory, and of the faults that a test sets.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a test's helpers fail as its functions do"
)]

mod bus;
mod cleanup;
mod common;
mod data_loss;
mod locks;
mod observer;
mod process;
mod replay;
mod requests;
