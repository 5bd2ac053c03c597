//! Request validation shared by all bus implementations.

use coordinator_core::{BusError, Frame, MAX_SCOPED_BYTES, Topic};

/// Validates the length of a topic name. `operation` is used in the error message.
///
/// # Errors
/// Fails if the name is empty or too long.
pub fn check_topic(operation: &'static str, topic: &Topic) -> Result<(), BusError> {
    match topic.name().len() {
        1..=MAX_SCOPED_BYTES => Ok(()),
        bytes => {
            let reason = format!("topic name is {bytes} bytes; it must be 1 to {MAX_SCOPED_BYTES}");
            Err(BusError::rejected(operation, topic, reason))
        }
    }
}

/// Validates every frame up front, so an invalid frame can't leave a batch partially published.
///
/// # Errors
/// Fails if a frame has an invalid name, a stream or sequence number of 0, or a payload larger than
/// `max_bytes`.
pub fn check_batch(batch: &[Frame], max_bytes: usize) -> Result<(), BusError> {
    for frame in batch {
        let rejected = |error: String| BusError::rejected("publish to", &frame.topic, error);
        check_topic("publish to", &frame.topic)?;
        frame.origin.check().map_err(|error| rejected(error.to_string()))?;
        let bytes = frame.payload.len();
        if bytes > max_bytes {
            return Err(rejected(format!("payload is {bytes} bytes; the limit is {max_bytes}")));
        }
        if frame.stream == 0 || frame.sequence == 0 {
            return Err(rejected("stream and sequence numbers start at 1".to_owned()));
        }
    }
    Ok(())
}
