//! The inputs of a store's rules, and its reasons for a refusal.

use std::time::Duration;

use crate::errors::ErrorKind;
use crate::member::MAX_MEMBERS;
use crate::numbers::{NUMBER_LIMIT, next_number};
use crate::time::Moment;

/// How long the last incarnation of a name is kept, and the last token of a key in a store without
/// a high-water mark. After that the store's clock alone makes the next number higher (K3).
pub const NUMBER_RETENTION: Duration = Duration::from_hours(7 * 24);

/// The time and the limits by which a store judges a request.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext {
    /// The store's wall clock, since 1970.
    pub now: Moment,
    /// The longest TTL that the namespace allows (I4).
    pub max_ttl: Duration,
    /// How long the store still grants nothing after a data loss (I2).
    pub quarantine: Option<Duration>,
}

impl RequestContext {
    pub(super) fn refuse_in_quarantine(self) -> Result<(), Refusal> {
        self.quarantine
            .map_or(Ok(()), |left| Err(Refusal::Quarantined(left)))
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

/// Why a store refuses a request that is valid in itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// Leases that the store has lost may still be trusted for this long (I2).
    #[error("quarantined for {0:?}")]
    Quarantined(Duration),
    /// The lease of this claim was released before.
    #[error("this claim was released: make a new one")]
    ClaimReleased,
    /// The group has as many members as it may have.
    #[error("the group has {MAX_MEMBERS} members already, and no more are allowed")]
    GroupFull,
    /// Numbers stay below the limit up to which JSON and Lua are exact (K2).
    #[error("the next number would reach {NUMBER_LIMIT}")]
    NumbersExhausted,
}

impl Refusal {
    /// How the caller should go on.
    pub fn kind(self) -> ErrorKind {
        match self {
            Self::Quarantined(ends_within) => ErrorKind::Quarantined { ends_within },
            Self::ClaimReleased | Self::GroupFull | Self::NumbersExhausted => ErrorKind::Rejected,
        }
    }
}
