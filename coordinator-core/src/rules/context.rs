//! The context in which a store evaluates a request, and the reasons a request can be denied.

use std::time::Duration;

use crate::errors::ErrorKind;
use crate::member::MAX_MEMBERS;
use crate::numbers::{NUMBER_LIMIT, next_number};
use crate::time::Moment;

/// How long a store keeps each member name's last incarnation and each key's last token, unless a
/// high-water mark replaces them earlier. After that, the clock has advanced far
/// enough to guarantee that new incarnations and tokens are higher.
// See K3.
pub const NUMBER_RETENTION: Duration = Duration::from_hours(7 * 24);

/// The current time and limits that a request is evaluated against.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    /// The store's wall-clock time, measured from the Unix epoch.
    pub now: Moment,
    /// The longest TTL the namespace allows.
    // See I4.
    pub max_ttl: Duration,
    /// The time left in the quarantine that follows data loss, if one is in effect.
    // See I2.
    pub quarantine: Option<Duration>,
}

impl RequestContext {
    pub(super) fn check_quarantine(self) -> Result<(), Refusal> {
        match self.quarantine {
            Some(left) => Err(Refusal::Quarantined(left)),
            None => Ok(()),
        }
    }

    pub(super) fn next_number<N: Into<u64>>(
        self,
        last: Option<N>,
        floor: Option<N>,
    ) -> Result<u64, Refusal> {
        next_number(last.map(N::into), millis(self.now), floor.map(N::into))
            .ok_or(Refusal::NumbersExhausted)
    }

    #[cfg(test)]
    pub(super) fn at_second(second: u64) -> Self {
        Self {
            now: Moment::since_origin(Duration::from_secs(1_700_000_000 + second)),
            max_ttl: Duration::from_secs(30),
            quarantine: None,
        }
    }
}

pub(super) fn millis(now: Moment) -> u64 {
    u64::try_from(now.as_duration().as_millis()).unwrap_or(u64::MAX)
}

/// Why a store denied a well-formed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The store may have lost leases that are still valid. Contains the time until the quarantine
    /// ends.
    // See I2.
    #[error("quarantined for {0:?}")]
    Quarantined(Duration),
    /// The claim has already been released.
    #[error("this claim was already released; use a new claim id")]
    ClaimReleased,
    /// The group has reached its member limit.
    #[error("the group is full; the limit is {MAX_MEMBERS} members")]
    GroupFull,
    /// The next token, epoch or incarnation would be too large for JSON and Lua to represent
    /// exactly.
    // See K2.
    #[error("the next token, epoch or incarnation would reach the limit of {NUMBER_LIMIT}")]
    NumbersExhausted,
}

impl Refusal {
    /// Returns the corresponding error kind.
    pub fn kind(self) -> ErrorKind {
        match self {
            Self::Quarantined(ends_within) => ErrorKind::Quarantined { ends_within },
            Self::ClaimReleased | Self::GroupFull | Self::NumbersExhausted => ErrorKind::Rejected,
        }
    }
}
