//! How often a process without a listener polls: quickly while a wait is young or a change is in
//! progress, and slowly afterward (P31).

use std::time::Duration;

pub(crate) const SHORTEST_DELAY: Duration = Duration::from_millis(10);
pub(crate) const LONGEST_DELAY: Duration = Duration::from_secs(1);

/// Returns the delay before the next poll, given how long ago the wait began or last saw a change.
/// Polling thus prolongs a wait by at most an eighth, or by `shortest`.
pub(crate) fn poll_delay(quiet_for: Duration, shortest: Duration) -> Duration {
    (quiet_for / 8).max(shortest).min(LONGEST_DELAY)
}
