//! Tests of the clients, and helpers for modules that depend on a client.

pub(crate) mod fake;
mod takeover;
