//! B: the bus.

mod commits;
mod schemas;
