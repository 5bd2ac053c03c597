//! Tests the core crate through its public API.

mod handoff;
mod long_values;
#[cfg(feature = "codec")]
mod records;
