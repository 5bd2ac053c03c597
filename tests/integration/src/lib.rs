//! Fixtures for the integration tests, which run against real stores.
#![allow(clippy::expect_used, clippy::missing_panics_doc, reason = "test helpers panic on failure")]

pub mod effects;
pub mod planted;
pub mod postgres;
mod proxies;
pub mod redis;
