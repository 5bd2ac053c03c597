//! Detects duplicate messages, which occur when a publisher retries after an unknown outcome (U2).

use std::collections::BTreeMap;

use crate::bus::{Frame, FrameKind};
use crate::numbers::Instance;
use crate::topic::Topic;

/// The number of streams tracked in each of the two generations.
const STREAMS_PER_GENERATION: usize = 4_096;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct StreamId {
    instance: Instance,
    number: u64,
    topic: Topic,
}

/// Tracks each stream's latest sequence number.
#[derive(Debug, Default)]
pub struct Repeats {
    young: BTreeMap<StreamId, u64>,
    old: BTreeMap<StreamId, u64>,
}

impl Repeats {
    /// Records a frame and returns `false` if it is a duplicate.
    pub fn is_new(&mut self, frame: &Frame) -> bool {
        if frame.kind == FrameKind::Beacon {
            return true;
        }
        let stream =
            StreamId { instance: frame.instance, number: frame.stream, topic: frame.topic.clone() };
        let last_sequence = self.young.get(&stream).or_else(|| self.old.get(&stream));
        if last_sequence.is_some_and(|last| frame.sequence <= *last) {
            return false;
        }
        if self.young.len() >= STREAMS_PER_GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(stream, frame.sequence);
        true
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::names::MemberId;

    fn frame(topic: &'static str, instance: u128, sequence: u64) -> Frame {
        let instance = Instance::from_random(instance);
        Frame::new(Topic::new(topic), MemberId::from("a"), instance, Bytes::new())
            .sequence(sequence)
    }

    #[test]
    fn duplicates_are_detected() {
        let mut repeats = Repeats::default();
        let mut is_new = |topic, sequence| repeats.is_new(&frame(topic, 1, sequence));
        assert!(is_new("a", 1) && is_new("a", 2) && is_new("b", 1));
        assert!(!is_new("a", 1) && !is_new("a", 2));
        assert!(is_new("a", 3));
    }

    #[test]
    fn memory_is_bounded() {
        let mut repeats = Repeats::default();
        for instance in 0..20_000 {
            repeats.is_new(&frame("a", instance, 1));
        }
        assert!(repeats.young.len() + repeats.old.len() <= 2 * STREAMS_PER_GENERATION);
        assert!(!repeats.is_new(&frame("a", 19_999, 1)));
    }
}
