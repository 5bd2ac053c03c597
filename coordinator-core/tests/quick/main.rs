//! Tests the core crate through its public API.

mod handoff;
mod long_values;
mod old_names;
#[cfg(feature = "codec")]
mod records;
