//! When a member holds a spread schedule's lease ahead of a run (J6).
//!
//! After data loss, only a member that has held the lease throughout knows that nobody started the
//! run (J3). A lease can't outlast an outage that is longer than its TTL, so there is no point in
//! acquiring it much more than a TTL before the due time.

use std::time::Duration;

use jiff::Timestamp;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::plan::{Definition, earlier};
use super::record::Record;
use super::slots::Frequency;

/// If the following run is due sooner than this, it makes up for a lost one. Holding the lease
/// would only let a dead member block more runs.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// The interval below which a schedule counts as frequent.
const FREQUENT_BELOW: Duration = Duration::from_hours(1);

/// The period in which the lease is held for the next attempt. It lasts until the attempt starts.
pub(super) struct EarlyHold {
    /// When another member could first start the attempt. Jitter doesn't count (J3).
    due: Timestamp,
    /// How long before `due` every fit member has tried to acquire the lease.
    lead: Duration,
    pub(super) frequency: Frequency,
}

impl EarlyHold {
    /// Returns `None` if no attempt is expected, or the schedule is too frequent.
    pub(super) fn new(definition: &Definition, record: &Record) -> Option<Self> {
        if record.ledger.requests.is_paused() {
            return None;
        }
        let retry = record.ledger.retry.as_ref().map(|retry| retry.not_before);
        let due = record.next.into_iter().chain(retry).min()?;
        let interval = record
            .next
            .and_then(|next| {
                let following = definition.calendar.next_after(next)?;
                Some(following.duration_since(next).unsigned_abs())
            })
            .unwrap_or(Duration::MAX);
        (interval >= MIN_INTERVAL).then(|| Self {
            due,
            // This leaves the lease free for at least half of the interval.
            lead: definition.ttl.min(interval / 3),
            frequency: if interval < FREQUENT_BELOW {
                Frequency::Frequent
            } else {
                Frequency::Infrequent
            },
        })
    }

    /// Returns when this member should try to acquire the lease.
    ///
    /// The time is pseudorandom for each member, schedule and run. The window is wide enough that
    /// the member closest to the store doesn't win every run, and that a burst of requests is spread
    /// out. A member that couldn't run the job last time lets the others go first.
    pub(super) fn acquire_at(&self, definition: &Definition, is_fit: bool) -> Timestamp {
        let key = format!("{} {}", definition.instance, definition.name);
        let hash = xxh3_64_with_seed(key.as_bytes(), self.due.as_second().cast_unsigned());
        let [low, high, ..] = hash.to_le_bytes();
        let fraction = f64::from(u16::from_le_bytes([low, high])) / f64::from(u16::MAX);
        let lead = self.lead.mul_f64(1.0 + fraction / 2.0);
        earlier(self.due, if is_fit { lead } else { lead / 2 })
    }

    /// Returns whether a holder should keep the lease. The bound is earlier than any
    /// [`Self::acquire_at`], because estimates of the store's clock vary slightly.
    pub(super) fn has_begun(&self, now: Timestamp) -> bool {
        earlier(self.due, 2 * self.lead) <= now
    }
}
