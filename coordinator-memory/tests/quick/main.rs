//! Tests for the in-memory store and its fault injection.

#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::unwrap_used,
    reason = "test helpers may panic"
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
mod settings;
mod store_time;
