//! Tests the Redis backend against real servers.

mod batches;
mod bus;
mod bus_versions;
mod clock_steps;
mod costs;
mod fences;
mod fixture;
mod handoffs;
mod identity;
mod idle_topics;
mod janitor;
mod load;
mod lock_names;
mod locks;
mod lossless;
mod max_ttl;
mod members;
mod notifications;
mod other_languages;
mod repairs;
mod replaced_data;
mod runtimes;
mod scripts;
mod shortcuts;
mod silence;
mod store_time;
mod tools;

use std::time::Duration;

/// A timeout for detecting hangs. No operation should reach it.
const LONG: Duration = Duration::from_secs(30);

/// A TTL or quarantine long enough that no expiry or poll happens within [`LONG`].
const FAR: Duration = Duration::from_hours(1);
