//! Tests every subcommand with the real binary.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print their measurements"
)]

#[path = "../support/command.rs"]
mod command;
mod doctor;
mod exec;
mod inspect;
mod lab;
mod postgres;
mod restores;
mod state;

#[cfg(all(feature = "kubernetes", feature = "mysql"))]
mod heavy {
    mod optional_stores;
    mod tls_parity;
}
