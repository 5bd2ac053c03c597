//! A reading of the store's clocks, stored with each write.
//!
//! Records store wall-clock times for compatibility with older versions. If the store has a
//! monotonic clock, this timestamp lets a reader convert those times to its own wall clock, no
//! matter how much the reader's and writer's clocks differ (R3). Older versions drop the timestamp
//! when they rewrite a record.

use std::time::Duration;

use coordinator_core::Moment;
use serde_json::{Value, json};

use super::store::Uptime;

/// Backward steps smaller than this are treated as clock jitter and don't trigger a write or a
/// warning.
pub(super) const STEP_TOLERANCE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Timestamp {
    pub(super) wall: Moment,
    pub(super) uptime: Option<Uptime>,
}

impl Timestamp {
    /// Extrapolates this timestamp's wall clock to `now`, ignoring clock steps. Falls back to the
    /// current wall clock if the two timestamps don't share a monotonic clock, for example after a
    /// reboot.
    pub(super) fn wall_at(self, now: Self) -> Moment {
        match (self.uptime, now.uptime) {
            (Some(earlier), Some(current)) if earlier.boot == current.boot => {
                self.wall + current.elapsed - earlier.elapsed
            }
            _ => now.wall,
        }
    }

    /// Stores the timestamp in a JSON object. A timestamp without an uptime is omitted.
    pub(super) fn write_to(self, object: &mut Value) {
        if let Some(Uptime { boot, elapsed }) = self.uptime {
            object["clock"] = json!([nanos(self.wall.as_duration()), boot, nanos(elapsed)]);
        } else if let Some(object) = object.as_object_mut() {
            object.remove("clock");
        }
    }

    pub(super) fn read_from(object: &Value) -> Self {
        let part = |index: usize| object["clock"][index].as_u64();
        let read = || {
            let boot = part(1)?;
            let elapsed = Duration::from_nanos(part(2)?);
            Some(Self {
                wall: Moment::since_origin(Duration::from_nanos(part(0)?)),
                uptime: Some(Uptime { boot, elapsed }),
            })
        };
        read().unwrap_or_default()
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
