//! Support for the tests of modules that use a client.

pub(crate) mod fake;
