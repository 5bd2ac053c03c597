//! Conformance and MySQL-specific behavior, tested on real servers.

#![allow(clippy::unwrap_used, clippy::panic, reason = "test code")]

mod abandoned;
mod bus;
mod cleanup;
mod conformance;
mod connecting;
mod data_loss;
mod fence;
mod first_grant;
mod foreign_urls;
mod inspection;
mod interceptor;
mod lossless;
mod other_drivers;
mod overload;
mod pacing;
mod read_only;
mod refusals;
mod rivalry;
mod runtimes;
mod sandbox;
mod separate_database;
mod session_defaults;
mod settings;
mod shortcuts;
mod silence;
mod stalled;
#[cfg(feature = "_tls")]
mod tls;
