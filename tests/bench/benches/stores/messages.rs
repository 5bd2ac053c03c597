//! Benchmark messages that carry a sequence number.

use std::time::Duration;

/// Returns a message that is `bytes` long and starts with its sequence number.
pub(crate) fn message(number: u64, bytes: usize) -> String {
    format!("{number:016}{:.<width$}", "", width = bytes.saturating_sub(16))
}

/// Parses a message's sequence number.
pub(crate) fn number(message: &str) -> Option<u64> {
    message.get(..16)?.parse().ok()
}

/// Returns the rate per second.
pub(crate) fn rate(count: u64, duration: Duration) -> f64 {
    count as f64 / duration.as_secs_f64()
}
