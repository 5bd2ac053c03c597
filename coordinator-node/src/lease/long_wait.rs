//! Warns about a campaign that may be deadlocked.

use std::time::Duration;

use coordinator_core::{Holder, Key, MemberId, Moment};
use tracing::warn;

use crate::runtime::active_work::WorkKind;
use crate::runtime::context::Context;

const FIRST_WARNING: Duration = Duration::from_secs(10);
const MAX_INTERVAL: Duration = Duration::from_hours(1);

/// Why the last acquire failed.
pub(super) enum Blocker {
    Holder(MemberId),
    /// A lease that may have been abandoned (Y8).
    Unconfirmed,
    Error(String),
}

impl From<&Holder> for Blocker {
    fn from(holder: &Holder) -> Self {
        if holder.unconfirmed { Self::Unconfirmed } else { Self::Holder(holder.owner.clone()) }
    }
}

/// Tracks how long a campaign has waited. Warns after 10 s, 30 s, 90 s and so on, and at least
/// hourly.
pub(super) struct LongWait {
    pub(super) began: Moment,
    pub(super) warn_at: Moment,
    pub(super) blocker: Blocker,
}

impl LongWait {
    pub(super) fn new(now: Moment) -> Self {
        Self {
            began: now,
            warn_at: now + FIRST_WARNING,
            blocker: Blocker::Error("the store has not responded".into()),
        }
    }

    pub(super) fn warn(&mut self, context: &Context, kind: WorkKind, key: &Key) {
        let now = context.now();
        let waited = now.since(self.began);
        self.warn_at = now + waited.saturating_mul(2).min(MAX_INTERVAL);
        let waited = Duration::from_secs(waited.as_secs());
        if context.claims.is_held(key) {
            warn!(
                %key, holder = %context.member_id, ?waited,
                "still waiting for a lease that this node holds; locks and elections are not \
                 reentrant, so this will deadlock if the holder is waiting for this call to \
                 return"
            );
            return;
        }
        // Standbys in an election are expected to wait.
        if kind != WorkKind::Lock {
            return;
        }
        match &self.blocker {
            Blocker::Holder(holder) => warn!(
                %key, %holder, ?waited,
                "still waiting for a lock; if you nest locks, always acquire them in the same order"
            ),
            Blocker::Unconfirmed => warn!(
                %key, ?waited,
                "still waiting for a lock; this process must first see any earlier lease expire"
            ),
            Blocker::Error(error) => {
                if context.recoveries.may_warn_of_wait() {
                    warn!(%key, %error, ?waited, "still waiting for a lock");
                }
            }
        }
    }
}
