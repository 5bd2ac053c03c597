//! The log that stores durable messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinator_core::{Frame, FrameKind, Group, Instance, Keyspace, Topic};

/// Messages are numbered from 1 across all topics, in the order in which they were published.
#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    /// The number of the latest message, even if it has been deleted or lost.
    pub(crate) last_number: u64,
    topics: BTreeMap<Topic, TopicLog>,
    /// The number, time and topic of every retained message, oldest first.
    arrivals: VecDeque<(u64, Duration, Topic)>,
    /// The topic that each keyspace consumes (U36).
    pub(crate) marks: BTreeMap<(Group, Keyspace), Topic>,
}

#[derive(Debug, Clone, Default)]
struct TopicLog {
    messages: VecDeque<(u64, Frame)>,
    /// The number of the latest deleted message (U14).
    floor: u64,
    /// The latest sequence number of each stream.
    sequences: BTreeMap<(Instance, u64), u64>,
}

impl Log {
    /// Stores a frame, unless it is a retry of one that was already stored (U2).
    pub(crate) fn append(&mut self, frame: &Frame, now: Duration) {
        let topic = self.topics.entry(frame.topic.clone()).or_default();
        if frame.kind == FrameKind::Message && frame.stream != 0 {
            let stream = (frame.instance, frame.stream);
            if topic.sequences.get(&stream).is_some_and(|latest| frame.sequence <= *latest) {
                return;
            }
            topic.sequences.insert(stream, frame.sequence);
        }
        self.last_number += 1;
        topic.messages.push_back((self.last_number, frame.clone()));
        self.arrivals.push_back((self.last_number, now, frame.topic.clone()));
    }

    pub(crate) fn is_marked(&self, topic: &Topic) -> bool {
        self.marks.values().any(|marked| marked == topic)
    }

    /// Returns when a retained message was stored.
    pub(crate) fn arrival(&self, number: u64) -> Option<Duration> {
        let index = self.arrivals.binary_search_by_key(&number, |(number, ..)| *number).ok()?;
        self.arrivals.get(index).map(|(_, at, _)| *at)
    }

    /// Deletes the messages that were stored at or before `cutoff`, in order (U14).
    pub(crate) fn delete_until(&mut self, cutoff: Duration) {
        while let Some((.., name)) = self.arrivals.pop_front_if(|(_, at, _)| *at <= cutoff) {
            if let Some(topic) = self.topics.get_mut(&name)
                && let Some((number, _)) = topic.messages.pop_front()
            {
                topic.floor = number;
            }
        }
    }

    /// Returns the number of the latest message that was deleted from any of the topics.
    pub(crate) fn floor(&self, topics: &BTreeSet<Topic>) -> u64 {
        topics
            .iter()
            .filter_map(|name| self.topics.get(name))
            .map(|topic| topic.floor)
            .max()
            .unwrap_or(0)
    }

    /// Returns the topics' first message with a number above `after`.
    pub(crate) fn next(&self, topics: &BTreeSet<Topic>, after: u64) -> Option<&(u64, Frame)> {
        topics
            .iter()
            .filter_map(|name| {
                let messages = &self.topics.get(name)?.messages;
                messages.get(messages.partition_point(|(number, _)| *number <= after))
            })
            .min_by_key(|(number, _)| *number)
    }
}
