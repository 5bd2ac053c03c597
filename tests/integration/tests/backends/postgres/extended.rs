//! The conformance suite in further modes, and Pgpool-II.

mod bus;
mod least_privilege;
mod locks;
mod pgpool;
