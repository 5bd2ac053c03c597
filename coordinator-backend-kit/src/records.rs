//! All four traits of a store, over anything that can compare and swap a record.

mod backend;
mod namespace;
mod requests;
mod store;
mod table;

pub use backend::RecordBackend;
pub use store::{IDENTITY_RECORD, LEASE_PREFIX, Record, RecordStore, USED_RECORD};
