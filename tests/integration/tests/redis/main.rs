//! The Redis backend, against real servers.

#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a failed helper is a failed test"
)]

mod bus;
mod clock_steps;
mod fences;
mod fixture;
mod identity;
mod janitor;
mod load;
mod lock_names;
mod locks;
mod members;
mod other_languages;
mod replaced_data;
mod runtimes;
mod tools;

use std::time::Duration;

/// The hang deadline: no operation in these tests should reach it.
const LONG: Duration = Duration::from_secs(30);

/// A TTL or quarantine so long that neither its end nor a poll at half of it comes before the hang deadline.
const FAR: Duration = Duration::from_hours(1);
