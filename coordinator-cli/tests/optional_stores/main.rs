//! Tests the CLI on a real MySQL or MariaDB server and a real Kubernetes API server.
#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]

mod beside;
#[allow(dead_code, reason = "shared with other test targets")]
#[path = "../support/command.rs"]
mod command;
mod common;
mod fixture;
mod kubernetes;
#[allow(dead_code, reason = "shared with other test targets")]
#[path = "../exec/lab.rs"]
mod lab;
mod mysql;
#[allow(dead_code, reason = "shared with other test targets")]
#[path = "../support/postgres.rs"]
mod postgres;
