//! Helpers for the examples that use a store: a temporary schema or namespace, so that a run leaves
//! nothing behind. The examples are next to this crate's `src/`, one topic each; the demo is in
//! `demo/`.

mod scratch;
mod space;

pub use scratch::Scratch;
pub use space::Space;
