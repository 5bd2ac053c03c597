//! Tests the Postgres and Redis backends against real servers.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and print their measurements"
)]

mod consumer_marks;
mod postgres;
mod redis;
mod redis_topologies;
mod rules;
mod wakeups;
