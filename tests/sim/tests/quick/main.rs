//! The simulator's own tests, and vote-based elections in whole fleets.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests panic on failure and print their measurements"
)]

mod simulation;
mod votes;
