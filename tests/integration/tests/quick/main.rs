//! The Postgres and Redis tests in the quick tier.

mod conformance;
