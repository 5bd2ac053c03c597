//! Reassembles fragmented messages.

use std::collections::BTreeMap;

use coordinator_backend_kit::StreamId;
use coordinator_core::Frame;

use crate::packet::{Fragment, MAX_FRAGMENTED};

/// The maximum number of incomplete messages. A message's fragments are sent in one statement, so
/// only malformed traffic gets near this limit.
const MAX_PARTIALS: usize = 64;

/// Incomplete messages, at most one for each stream.
#[derive(Debug, Default)]
pub(super) struct PartialMessages {
    streams: BTreeMap<StreamId, PartialMessage>,
}

#[derive(Debug)]
struct PartialMessage {
    sequence: u64,
    next_index: u64,
    count: u64,
    bytes: Vec<u8>,
}

impl PartialMessages {
    /// Adds a fragment, and returns the message once it is complete. An out-of-order fragment
    /// discards the message, which subscribers then see as a sequence gap.
    pub(super) fn add(&mut self, fragment: Fragment) -> Option<Frame> {
        let Fragment { index, count, mut frame } = fragment;
        let stream = (frame.instance, frame.topic.clone(), frame.stream);
        let previous = self.streams.remove(&stream);
        let mut partial = if index == 1 {
            PartialMessage { sequence: frame.sequence, next_index: 1, count, bytes: Vec::new() }
        } else {
            previous?
        };
        let is_next_fragment = partial.sequence == frame.sequence
            && partial.next_index == index
            && partial.count == count;
        if !is_next_fragment || partial.bytes.len() + frame.payload.len() > MAX_FRAGMENTED {
            return None;
        }

        partial.bytes.extend_from_slice(&frame.payload);
        if index == count {
            frame.payload = partial.bytes.into();
            return Some(frame);
        }
        partial.next_index += 1;
        if self.streams.len() >= MAX_PARTIALS {
            self.streams.pop_first();
        }
        self.streams.insert(stream, partial);
        None
    }

    pub(super) fn clear(&mut self) {
        self.streams.clear();
    }
}

#[cfg(test)]
mod tests {
    use coordinator_core::{Instance, MemberId, Topic};

    use super::*;

    fn fragment(sequence: u64, index: u64, count: u64, size: usize) -> Fragment {
        let (origin, instance) = (MemberId::from("a"), Instance::from_bytes([1; 16]));
        let frame = Frame::new(Topic::new("t"), origin, instance, vec![b'x'; size].into());
        Fragment { index, count, frame: frame.sequence(sequence) }
    }

    fn add(partials: &mut PartialMessages, fragments: &[Fragment]) -> Vec<usize> {
        let whole = |fragment: &Fragment| partials.add(fragment.clone());
        let whole = fragments.iter().filter_map(whole);
        whole.map(|whole| whole.payload.len()).collect()
    }

    #[test]
    fn only_consecutive_fragments_are_reassembled() {
        let mut partials = PartialMessages::default();
        let whole = add(&mut partials, &[fragment(1, 1, 2, 5), fragment(1, 2, 2, 3)]);
        assert_eq!(whole, [8]);
        let (first, last) = (fragment(2, 1, 3, 1), fragment(2, 3, 3, 1));
        assert!(add(&mut partials, &[first, last]).is_empty());
        let (one, another) = (fragment(3, 1, 2, 1), fragment(4, 2, 2, 1));
        assert!(add(&mut partials, &[one, another]).is_empty());
        assert!(add(&mut partials, &[fragment(5, 2, 2, 1)]).is_empty());
        assert!(partials.streams.is_empty());
    }

    /// U6: malformed traffic can't use unbounded memory.
    #[test]
    fn both_the_size_and_the_number_of_partial_messages_are_bounded() {
        let mut partials = PartialMessages::default();
        let half = MAX_FRAGMENTED / 2;
        let fragments = [fragment(1, 1, 9, half), fragment(1, 2, 9, half), fragment(1, 3, 9, 1)];
        assert!(add(&mut partials, &fragments).is_empty());
        assert!(partials.streams.is_empty());
        for number in 1..1_000 {
            let mut first = fragment(1, 1, 2, 1);
            first.frame.stream = number;
            assert_eq!(partials.add(first), None);
        }
        assert_eq!(partials.streams.len(), MAX_PARTIALS);
    }
}
