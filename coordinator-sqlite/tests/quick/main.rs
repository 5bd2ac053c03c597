//! The SQLite tests in the quick tier.

mod conformance;
