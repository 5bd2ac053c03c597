//! New rows of the durable log.

use coordinator_core::{Bytes, Frame, FrameKind};
use uuid::Uuid;

use crate::names::id_of;

/// The id of a topic, by which its rows are found.
pub(in crate::bus) fn topic_id(name: &str) -> Uuid {
    id_of("topic", name)
}

/// A validated frame, as a row.
#[derive(Debug)]
pub(in crate::bus) struct NewLogRow {
    pub(in crate::bus) topic: Uuid,
    pub(in crate::bus) name: Vec<u8>,
    pub(in crate::bus) origin: Vec<u8>,
    pub(in crate::bus) instance: Uuid,
    pub(in crate::bus) stream: i64,
    pub(in crate::bus) sequence: i64,
    pub(in crate::bus) age: i64,
    pub(in crate::bus) beacon: bool,
    pub(in crate::bus) payload: Bytes,
}

/// A number exceeds the range of `bigint`.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("the frame's {field} does not fit 63 bits")]
pub(in crate::bus) struct NumberTooLarge {
    field: &'static str,
}

impl NewLogRow {
    pub(in crate::bus) fn new(frame: &Frame) -> Result<Self, NumberTooLarge> {
        let number =
            |field, number: u64| i64::try_from(number).map_err(|_| NumberTooLarge { field });
        let age = u64::try_from(frame.age.as_micros()).unwrap_or(u64::MAX);
        Ok(Self {
            topic: topic_id(frame.topic.name()),
            name: frame.topic.name().as_bytes().to_vec(),
            origin: frame.origin.as_str().as_bytes().to_vec(),
            instance: Uuid::from_bytes(frame.instance.to_bytes()),
            stream: number("stream", frame.stream)?,
            sequence: number("sequence", frame.sequence)?,
            age: number("age", age)?,
            beacon: frame.kind == FrameKind::Beacon,
            payload: frame.payload.clone(),
        })
    }
}
