//! Tests `coordinator exec` and shell conventions with the real binary.
#![cfg(unix)]
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests may panic and print measurements"
)]

#[cfg(target_os = "linux")]
mod availability;
mod checkpoints;
#[allow(dead_code, reason = "shared with other test targets")]
#[path = "../support/command.rs"]
mod command;
mod cron;
mod deployment;
mod descendants;
mod forced_changes;
mod items;
mod jobs;
mod killed;
mod lab;
mod load;
mod locks;
#[path = "../support/postgres.rs"]
#[allow(dead_code, reason = "shared with other test targets")]
mod postgres;
mod schedule_stores;
mod scheduled_runs;
mod services;
mod shell;
mod signals;
#[path = "../support/skew.rs"]
mod skew;
mod startup;
mod store_errors;
