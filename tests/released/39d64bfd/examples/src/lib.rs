//! Temporary schemas and namespaces, so that the examples leave nothing behind in your store.
//!
//! The examples themselves are in this crate's root directory, and the demo is in `demo/`.

mod scratch;
mod space;

pub use scratch::Scratch;
pub use space::Space;
