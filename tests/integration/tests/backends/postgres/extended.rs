//! The conformance suite in further modes.

mod bus;
mod least_privilege;
mod locks;
