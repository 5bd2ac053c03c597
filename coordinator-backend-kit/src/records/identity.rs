//! The identity record holds the store identity (I1), the quarantine deadline (I2), and the
//! high-water mark of deleted tokens (K3). Every request loads its own record first, and then reads
//! the identity record.

use std::time::Duration;

use coordinator_core::rules::{BadRecord, RequestContext};
use coordinator_core::{FencingToken, MemoryId, Moment, QuarantineCause};
use serde_json::{Value, json};

use super::store::IDENTITY_RECORD;
use super::timestamp::{STEP_TOLERANCE, Timestamp};
use crate::store_error::StoreError;

/// The record format version. Bump it only to lock out older releases.
const FORMAT: u64 = 1;

/// Identifies a namespace's data. A new identity is created after each data loss.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Identity {
    /// Creation time in microseconds on the store's clock. Also serves as the unique ID.
    pub(super) began: u64,
    /// Creation time in Unix milliseconds, from `RecordStore::calendar_time`. Falls back to `began`
    /// if an older release created the identity.
    pub(super) intact_since: u64,
    /// The highest token of any deleted lease record.
    pub(super) high_water: FencingToken,
    pub(super) max_ttl: Duration,
    /// The length of the quarantine, which is zero for a trusted store. It exceeds `max_ttl` if a
    /// process is configured with a higher value (I4).
    pub(super) quarantine_length: Duration,
    /// When the quarantine ends, relative to the wall clock in `written`. `None` for a trusted
    /// store.
    quarantine_ends: Option<Moment>,
    written: Timestamp,
}

impl Identity {
    /// Returns a new identity in serialized form, without a quarantine.
    pub(super) fn create(now: Timestamp, max_ttl: Duration) -> Value {
        let mut value = json!({
            "format": FORMAT,
            "began": micros(now.wall.as_duration()),
            "trusted": true,
            "max_ttl": micros(max_ttl),
        });
        now.write_to(&mut value);
        value
    }

    /// Makes a new identity succeed this one, even if the clock hasn't advanced.
    pub(super) fn pass_on(self, value: &mut Value) {
        value["began"] = value["began"].as_u64().max(Some(self.began + 1)).into();
        Self::set_high_water(value, self.high_water);
    }

    pub(super) fn decode(value: &Value) -> Result<Self, StoreError> {
        let number = |field| value[field].as_u64().ok_or_else(|| damaged(IDENTITY_RECORD));
        if number("format")? != FORMAT {
            return Err(StoreError::rejected(
                "the store was written by a newer version of Coordinator; upgrade to use it",
            ));
        }
        let max_ttl = Duration::from_micros(number("max_ttl")?);
        let is_trusted = value["trusted"] == true;
        let length = value["quarantine_length"].as_u64().map_or(max_ttl, Duration::from_micros);
        let began = number("began")?;
        // A successor needs a higher number.
        if began == u64::MAX {
            return Err(damaged(IDENTITY_RECORD));
        }
        let quarantine_began = value["quarantine_began"].as_u64().unwrap_or(began);
        let ends = Moment::since_origin(Duration::from_micros(quarantine_began)) + length;
        Ok(Self {
            began,
            intact_since: value["intact_since"].as_u64().unwrap_or(began / 1000),
            high_water: FencingToken::new(value["high_water"].as_u64().unwrap_or(0)),
            max_ttl,
            quarantine_length: if is_trusted { Duration::ZERO } else { length },
            quarantine_ends: (!is_trusted).then_some(ends),
            written: Timestamp::read_from(value),
        })
    }

    /// Starts the quarantine of a new, serialized identity.
    pub(super) fn start_quarantine(
        value: &mut Value,
        now: Timestamp,
        length: Duration,
        cause: QuarantineCause,
    ) {
        value["trusted"] = false.into();
        value["quarantine_length"] = micros(length).into();
        value["cause"] = cause.as_str().into();
        Self::restart_quarantine(value, now);
    }

    pub(super) fn cause(value: &Value) -> QuarantineCause {
        QuarantineCause::from_name(value["cause"].as_str().unwrap_or_default())
    }

    /// Returns `false` for a trusted store, which has had no quarantine.
    pub(super) fn is_quarantine_shorter_than(self, length: Duration) -> bool {
        self.quarantine_ends.is_some() && micros(self.quarantine_length) < micros(length)
    }

    /// Makes the quarantine in this identity's serialized form last at least `length`, even if it has
    /// already ended (I4).
    pub(super) fn extend_quarantine(self, value: &mut Value, length: Duration) {
        value["quarantine_length"] = micros(self.quarantine_length.max(length)).into();
    }

    /// Sets `max_ttl` in this identity's serialized form. The store may have lost this value before,
    /// so the quarantine must cover it too.
    pub(super) fn set_max_ttl(self, value: &mut Value, max_ttl: Duration) {
        self.extend_quarantine(value, max_ttl);
        value["max_ttl"] = micros(max_ttl).into();
    }

    /// Updates a serialized identity so that its quarantine starts over at `now`.
    pub(super) fn restart_quarantine(value: &mut Value, now: Timestamp) {
        value["quarantine_began"] = micros(now.wall.as_duration()).into();
        now.write_to(value);
    }

    /// Gives a serialized identity that won't be stored a fixed ID, so that reading it again doesn't
    /// look like more data loss.
    pub(super) fn set_provisional(value: &mut Value) {
        value["began"] = 0.into();
    }

    pub(super) fn set_intact_since(value: &mut Value, unix_millis: u64) {
        value["intact_since"] = unix_millis.into();
    }

    pub(super) fn set_high_water(value: &mut Value, token: FencingToken) {
        value["high_water"] = token.get().into();
    }

    pub(super) fn id(self) -> MemoryId {
        self.began.to_string().into()
    }

    /// Returns the remaining quarantine time.
    pub(super) fn quarantine(self, now: Timestamp) -> Option<Duration> {
        let left = self.quarantine_ends?.since(self.written.wall_at(now));
        (!left.is_zero()).then_some(left)
    }

    /// Returns whether the clock was set back during the quarantine (R3).
    pub(super) fn is_quarantine_too_long(self, now: Timestamp) -> bool {
        self.quarantine(now) > Some(self.quarantine_length + STEP_TOLERANCE)
    }

    pub(super) fn context(self, now: Timestamp) -> RequestContext {
        RequestContext { now: now.wall, max_ttl: self.max_ttl, quarantine: self.quarantine(now) }
    }
}

pub(super) fn damaged(name: &str) -> StoreError {
    StoreError::rejected(format!(
        "cannot read `{name}`: {BadRecord}; to recover, delete the `{IDENTITY_RECORD}` \
         record first, then the damaged record"
    ))
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
