//! The placeholder that replaces a keyspace's assignment during a resize (O5).
//!
//! The placeholder is a dense document with no shards. Every release can decode it, and rejects it
//! as a mismatch when configured with any shard count. Its only member is a marker, whose
//! incarnation records the previous shard count.

use super::{Document, Layout};
use crate::numbers::Incarnation;

const MARKER: &str = "coordinator:resizing";

/// Explains why a keyspace with a placeholder can't be used.
pub const RESIZE_UNFINISHED: &str =
    "the keyspace is being resized; if the resize was interrupted, run it again";

/// Returns the placeholder for a keyspace that had `shards` shards.
pub fn resize_placeholder(current: &Document, shards: u16) -> Document {
    let mut placeholder = Document::new(current.planner, Layout::Dense, current.routing);
    placeholder.members = vec![(MARKER.into(), Incarnation::new(shards.into()))];
    placeholder.stamped(current.epoch)
}

/// Returns the previous shard count if the document is a placeholder.
pub fn resizing_from(document: &Document) -> Option<u16> {
    match (&document.members[..], &document.slots[..]) {
        ([(name, shards)], []) if name.as_str() == MARKER => shards.get().try_into().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FencingToken, Routing};

    #[test]
    fn no_layout_matches_the_placeholder() {
        let (fixed, routing) = (Layout::Fixed { shards: 4 }, Routing::default());
        let current = Document::new(FencingToken::new(1), fixed, routing);
        for layout in [fixed, Layout::Dense] {
            assert!(resize_placeholder(&current, 4).agrees(layout, routing).is_err());
        }
    }
}
