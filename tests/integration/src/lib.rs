//! Fixtures for the tests that run on real stores, which are in `tests/`.
#![allow(
    clippy::expect_used,
    clippy::missing_panics_doc,
    reason = "a failed helper is a failed test"
)]

pub mod effects;
pub mod planted;
pub mod postgres;
mod proxies;
pub mod redis;
