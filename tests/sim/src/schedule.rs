//! The schedule that a world runs, and its stored record as the invariants read it.
//!
//! Due times are on the store's clock, in the same terms as
//! [`WorldState::wall`](crate::state::WorldState::wall).

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinator_memory::Event;
use jiff::Timestamp;
use serde_json::Value;

use super::observation::Observation;
use super::state::WALL_AT_START;

/// The schedule's name.
pub const NAME: &str = "job";
/// The keyspace of its record.
pub const KEYSPACE: &str = "schedule/job";
/// The key of its lease.
pub const KEY: &str = "g/election/schedule/job";
/// The longest that a run takes without a fault.
pub const RUN_TIME: Duration = Duration::from_secs(1);
/// The store's clock at the start of a run, as a Unix time. It is a whole hour, so that every period
/// divides it.
const START: Duration = Duration::from_hours(480_000);

/// Returns the time that the store's clock must start at.
pub fn start_time() -> SystemTime {
    UNIX_EPOCH + START
}

/// Converts one of the store's timestamps.
pub fn wall(time: Timestamp) -> Duration {
    (time.as_duration().unsigned_abs() + WALL_AT_START).saturating_sub(START)
}

/// When a schedule is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cadence {
    /// The interval between due times, in whole seconds.
    pub period: Duration,
    /// The longest delay of a run.
    pub jitter: Duration,
}

impl Cadence {
    /// Returns the latest due time that isn't after `wall`.
    pub fn latest(&self, wall: Duration) -> Duration {
        Duration::from_secs(wall.as_secs() - wall.as_secs() % self.period.as_secs())
    }

    /// Returns the latest due time whose run a healthy leader would have started by `wall`.
    pub fn overdue(&self, wall: Duration) -> Duration {
        // The previous run can be in the way, and the store's clock is polled every 2 s.
        self.latest(wall.saturating_sub(self.jitter + RUN_TIME + Duration::from_secs(2)))
    }
}

/// A version of the schedule's record.
#[derive(Debug)]
pub struct Saved {
    /// The token of the term that saved it.
    pub token: u64,
    /// The history starts after this time.
    pub created: Duration,
    /// Every due time up to this one has been handled.
    pub after: Duration,
    /// The due times and outcome of each entry that isn't a retry.
    pub history: Vec<(RangeInclusive<Duration>, String)>,
}

impl Saved {
    /// Returns the record if the event saves one.
    ///
    /// # Errors
    /// Fails if the record's format has changed.
    pub fn from(observation: &Observation) -> Result<Option<Self>, String> {
        match observation {
            Observation::Store(Event::Saved { keyspace, token, position, .. })
                if keyspace.as_str() == KEYSPACE =>
            {
                let saved = Self::parse(token.get(), position.as_str());
                (saved.map(Some)).ok_or_else(|| format!("cannot read the record {position}"))
            }
            _ => Ok(None),
        }
    }

    fn parse(token: u64, json: &str) -> Option<Self> {
        let time = |value: &Value| Some(wall(value.as_str()?.parse().ok()?));
        let record: Value = json.parse().ok()?;
        let mut history = Vec::new();
        for run in record["ledger"]["runs"].as_array()? {
            if run["attempt"].as_u64()? <= 1 {
                let due = time(&run["due"])?;
                let outcome = run["outcome"].as_str()?.to_owned();
                history.push((due..=time(&run["through"]).unwrap_or(due), outcome));
            }
        }
        Some(Self {
            token,
            created: time(&record["ledger"]["created"])?,
            after: time(&record["after"])?,
            history,
        })
    }
}

#[cfg(test)]
pub(crate) mod kit {
    use coordinator_node::core::{FencingToken, Position, ShardId};
    use serde_json::json;

    use super::*;

    pub(crate) const CADENCE: Cadence =
        Cadence { period: Duration::from_secs(30), jitter: Duration::from_secs(5) };

    /// Returns the store's time this many seconds into the run.
    pub(crate) fn due(seconds: u64) -> Duration {
        WALL_AT_START + Duration::from_secs(seconds)
    }

    /// Returns the save of a record that has handled the due times up to `after`.
    pub(crate) fn saved(token: u64, after: u64, history: &[(u64, &str)]) -> Observation {
        let time = |seconds| Timestamp::UNIX_EPOCH + START + Duration::from_secs(seconds);
        let entry = |(due, outcome): &(u64, &str)| json!({"due": time(*due).to_string(), "outcome": outcome, "attempt": 0});
        let runs: Vec<_> = history.iter().map(entry).collect();
        let ledger = json!({"created": time(0).to_string(), "runs": runs});
        let record = json!({"after": time(after).to_string(), "ledger": ledger});
        Observation::Store(Event::Saved {
            group: "g".into(),
            keyspace: KEYSPACE.into(),
            shard: ShardId::new(0),
            token: FencingToken::new(token),
            position: Position::new(record.to_string()),
        })
    }
}
