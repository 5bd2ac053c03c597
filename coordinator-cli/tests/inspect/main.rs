//! The commands for operators, run as a user would against nodes of this process.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    reason = "the helpers of tests fail by panic"
)]

#[path = "../support/command.rs"]
mod command;
mod fixture;
mod limits;
mod live;
mod logins;
mod mistakes;
mod retention;
#[path = "../support/postgres.rs"]
mod servers;
mod stores;
