//! Elections by vote in whole fleets, in virtual time: speed, message counts, and the effects of a changed voter list,
//! a new release or a partitioned bus.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    reason = "tests fail by panicking, and their figures are for people"
)]

mod changes;
mod counted;
mod fail_over;
mod fleet;
mod splits;
mod traffic;
