//! Limits on TTLs.

use std::time::Duration;

/// The default lease TTL.
pub const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// The minimum TTL. Anything shorter would leave too little time after the safety margin.
pub const MIN_TTL: Duration = Duration::from_millis(200);
/// The default `max_ttl`, which caps all TTLs in a namespace and determines the length of the
/// quarantine after data loss.
pub const MAX_TTL: Duration = Duration::from_secs(30);

const HOW_TO_RAISE: &str = "; if that is the store's limit, upgrade every process, raise \
    `max_ttl_seconds` in every store URL, and then run `coordinator store max-ttl`";

/// An invalid TTL or safety margin.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadTtl {
    /// The TTL is out of range.
    #[error(
        "TTL must be between {least:?} and {most:?}, got {given:?}{}",
        if given > most { HOW_TO_RAISE } else { "" }
    )]
    Ttl {
        /// The requested TTL.
        given: Duration,
        /// The minimum TTL.
        least: Duration,
        /// The maximum TTL, which is the namespace's `max_ttl`.
        most: Duration,
    },
    /// The margin is out of range for the TTL.
    #[error("margin must be between {least:?} and {most:?} for a TTL of {ttl:?}, got {given:?}")]
    Margin {
        /// The requested margin.
        given: Duration,
        /// The requested TTL.
        ttl: Duration,
        /// The minimum margin for this TTL.
        least: Duration,
        /// The maximum margin, which is half the TTL.
        most: Duration,
    },
}
