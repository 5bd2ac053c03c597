//! Decides how long a shard can put off a claim that would probably be empty (C11).

use std::time::Duration;

use tokio::time::Instant;

/// A shard claims once it has been behind the bound for this long, or by this many IDs.
pub(super) const MAX_SLEEP: Duration = Duration::from_secs(5);
pub(super) const MAX_IDS_BEHIND: i64 = 1_000;

/// What one loop remembers about its sleep.
#[derive(Debug)]
pub(super) struct Sleep {
    max_duration: Duration,
    /// The bound of the last batch. A loop doesn't sleep before its first one, whose claim fences
    /// off the shard's previous owner.
    awake_until: Option<i64>,
    behind_since: Option<Instant>,
}

impl Sleep {
    pub(super) fn new(max_duration: Duration) -> Self {
        Self { max_duration, awake_until: None, behind_since: None }
    }

    /// Returns whether a shard that is behind `bound` has to claim now. `seems_empty_after` is the
    /// hint for a position.
    pub(super) fn must_claim(
        &mut self,
        position: Option<i64>,
        bound: i64,
        seems_empty_after: impl FnOnce(i64) -> bool,
    ) -> bool {
        let can_sleep = position.zip(self.awake_until).is_some_and(|(position, awake_until)| {
            position >= awake_until
                && bound.saturating_sub(position) < MAX_IDS_BEHIND
                && seems_empty_after(position)
        });
        if can_sleep
            && self.behind_since.get_or_insert_with(Instant::now).elapsed() < self.max_duration
        {
            return false;
        }
        self.awake_until = Some(bound);
        self.behind_since = None;
        true
    }
}
