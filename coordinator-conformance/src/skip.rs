//! The reasons for which a check cannot run.

use std::fmt;

/// Why a check cannot run. The check fails unless
/// [`Fixture::expect_skips`](crate::Fixture::expect_skips) lists the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Skip {
    /// The backend lacks this trait, or the closure of the fixture gave `None`.
    NoPart,
    /// [`Faults::forget`](crate::Faults::forget) is not offered.
    NoForget,
    /// [`Faults::restart`](crate::Faults::restart) is not offered.
    NoRestart,
    /// [`Faults::mark`](crate::Faults::mark) or `roll_back` is not offered.
    NoRollBack,
    /// [`Faults::cut`](crate::Faults::cut) or `heal` is not offered.
    NoCut,
    /// The locks lack the capability `wakes`.
    NoWakes,
    /// The locks lack the capability `fair`, or `wakes`.
    NotFair,
    /// The locks leave `Holder::free_in` empty.
    NoFreeIn,
    /// `release` ignores its argument `next`.
    NoHandOver,
    /// The bus keeps no messages, so there is no replay to check.
    NotDurable,
    /// The bus keeps messages, so it has no subscription from the past to reject.
    Durable,
    /// The bus has no `payload_limit`.
    NoPayloadLimit,
    /// The store exists only in the memory of one process, or in its virtual time. If this skip is
    /// expected, no second process is started.
    NoSecondProcess,
    /// The store's answers were measured to be too late to prove anything: to fill a group within
    /// the longest TTL (see [`max_ttl_for`](crate::max_ttl_for)), to keep thousands of leases, to
    /// take a waiter's turn, or to observe a lease or a quarantine within `max_ttl`. This never
    /// excuses a wrong answer, and the checks of how long a TTL lasts are never skipped.
    TooSlow,
}

impl Skip {
    /// The skip reasons of a fixture without any [`Faults`](crate::Faults).
    pub const NO_FAULTS: [Self; 4] = [
        Self::NoForget,
        Self::NoRestart,
        Self::NoRollBack,
        Self::NoCut,
    ];
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPart => "the backend has no such part",
            Self::NoForget => "the fixture offers no way to make the store lose its data",
            Self::NoRestart => "the fixture offers no way to restart the store",
            Self::NoRollBack => "the fixture offers no way to make the store lose its last writes",
            Self::NoCut => "the fixture offers no way to cut a connection",
            Self::NoWakes => "the backend does not say that it wakes waiters",
            Self::NotFair => "the backend does not say that it serves waiters in order",
            Self::NoFreeIn => "the backend does not say how long a lease lasts",
            Self::NoHandOver => "the backend reserves no lease for a successor",
            Self::NotDurable => "the bus is not durable",
            Self::Durable => "the bus is durable",
            Self::NoPayloadLimit => "the bus states no limit for payloads",
            Self::NoSecondProcess => "the store lives in one process",
            Self::TooSlow => {
                "the store or this machine was too slow for the check to prove anything"
            }
        })
    }
}
