//! Numeric newtypes, which prevent mixing up tokens, epochs and other ids.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

/// The exclusive upper bound for tokens, epochs and incarnations. JSON and Lua can represent
/// integers below 2^53 exactly.
pub const NUMBER_LIMIT: u64 = 1 << 53;

macro_rules! numbers {
    ($($(#[$doc:meta])* $name:ident($inner:ty);)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[cfg_attr(feature = "serde", derive(serde::Serialize), serde(transparent))]
        pub struct $name($inner);

        impl $name {
            /// Wraps a raw value.
            pub const fn new(number: $inner) -> Self {
                Self(number)
            }

            /// Returns the raw value.
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl FromStr for $name {
            type Err = ParseIntError;

            fn from_str(text: &str) -> Result<Self, ParseIntError> {
                text.parse().map(Self)
            }
        }
    )*};
}

numbers! {
    /// A number that increases every time a key's lease is granted.
    ///
    /// Send it with every write so that the receiver can reject stale holders. Tokens are only
    /// comparable within one store and key.
    FencingToken(u64);
    /// The version of a keyspace's assignment. A shard's fencing token is the epoch in which it was
    /// granted.
    Epoch(u64);
    /// A number that increases every time a member joins with the same id. An expired incarnation
    /// is never revived.
    Incarnation(u64);
    /// A counter that increases whenever a group changes.
    Version(u64);
    /// Identifies a claim within an instance, which makes retries idempotent.
    ClaimId(u64);
    /// The zero-based index of a shard in its keyspace.
    ShardId(u16);
}

macro_rules! signed {
    ($($name:ident)*) => {$(
        impl From<$name> for i64 {
            /// Converts the value for use as a SQL parameter. This is lossless for any value a
            /// store issues. Out-of-range values saturate to `i64::MAX`.
            fn from(number: $name) -> i64 {
                i64::try_from(number.0).unwrap_or(i64::MAX)
            }
        }

        impl From<$name> for u64 {
            fn from(number: $name) -> u64 {
                number.0
            }
        }
    )*};
}

signed! { FencingToken Epoch Incarnation Version ClaimId }

impl From<Epoch> for FencingToken {
    /// Converts a grant's epoch to the shard's fencing token.
    fn from(epoch: Epoch) -> Self {
        Self(epoch.0)
    }
}

/// Returns the next token, epoch or incarnation.
///
/// The result is greater than `last` and `floor`, and at least `wall_ms`. This keeps the sequence
/// increasing across store crashes, restarts and failovers.
///
/// `floor` is ignored if it is more than a day ahead of `wall_ms`, so that one faulty client can't
/// exhaust the range. Returns `None` if the result would reach [`NUMBER_LIMIT`].
// See K1.
pub fn next_number(last: Option<u64>, wall_ms: u64, floor: Option<u64>) -> Option<u64> {
    const DAY_MS: u64 = 24 * 60 * 60 * 1000;
    let floor = floor.filter(|floor| *floor <= wall_ms.saturating_add(DAY_MS));
    let above = |number: Option<u64>| number.map_or(0, |number| number.saturating_add(1));
    let next = above(last).max(above(floor)).max(wall_ms).max(1);
    (next < NUMBER_LIMIT).then_some(next)
}

/// A random id for one run of a node. A member with a static name gets a new instance each time it
/// restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instance(uuid::Uuid);

impl Instance {
    /// Creates an instance from random bits, formatted as a version 4 UUID.
    pub fn from_random(bits: u128) -> Self {
        Self(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
    }

    /// Creates an instance from its raw bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(uuid::Uuid::from_bytes(bytes))
    }

    /// Returns the raw bytes.
    pub const fn to_bytes(self) -> [u8; 16] {
        self.0.into_bytes()
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Instance({})", self.0)
    }
}

impl FromStr for Instance {
    type Err = uuid::Error;

    fn from_str(text: &str) -> Result<Self, uuid::Error> {
        text.parse().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_number_respects_the_last_one_the_clock_and_the_floor() {
        assert_eq!(next_number(None, 0, None), Some(1));
        assert_eq!(next_number(Some(7), 5, None), Some(8));
        assert_eq!(next_number(Some(7), 900, None), Some(900));
        assert_eq!(next_number(Some(7), 900, Some(900)), Some(901));
    }

    #[test]
    fn a_floor_more_than_a_day_ahead_is_ignored() {
        assert_eq!(next_number(Some(7), 1, Some(86_400_001)), Some(86_400_002));
        assert_eq!(next_number(Some(7), 1, Some(86_400_002)), Some(8));
    }

    #[test]
    fn numbers_stay_exactly_representable_in_json_and_lua() {
        assert_eq!(next_number(Some(NUMBER_LIMIT - 2), 1, None), Some(NUMBER_LIMIT - 1));
        assert_eq!(next_number(Some(NUMBER_LIMIT - 1), 1, None), None);
    }
}
