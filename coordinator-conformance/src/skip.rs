//! Reasons for skipping a check.

use std::fmt;

/// Why a check cannot run. The check fails unless
/// [`Fixture::expect_skips`](crate::Fixture::expect_skips) lists the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Skip {
    /// The backend doesn't implement this trait, or the fixture's closure returned `None`.
    NoPart,
    /// [`Faults::forget`](crate::Faults::forget) is not implemented.
    NoForget,
    /// [`Faults::restart`](crate::Faults::restart) is not implemented.
    NoRestart,
    /// [`Faults::mark`](crate::Faults::mark) or `roll_back` is not implemented.
    NoRollBack,
    /// [`Faults::cut`](crate::Faults::cut) or `heal` is not implemented.
    NoCut,
    /// The lock backend lacks the `wakes` capability.
    NoWakes,
    /// The lock backend lacks the `fair` or `wakes` capability.
    NotFair,
    /// The lock backend doesn't set `Holder::free_in`.
    NoFreeIn,
    /// `release` ignores its `next` argument.
    NoHandOver,
    /// The bus doesn't retain messages, so the replay checks don't apply.
    NotDurable,
    /// The bus retains messages, so the check that replay is rejected doesn't apply.
    Durable,
    /// The bus has no `payload_limit`.
    NoPayloadLimit,
    /// The store is local to one process or runs in virtual time. If this skip is expected, no
    /// second process is started.
    NoSecondProcess,
    /// The store responded too slowly for a conclusive result.
    ///
    /// This can happen when filling a group (see [`max_ttl_for`](crate::max_ttl_for)), holding
    /// thousands of leases, acquiring a lease before its reservation expires, or observing a lease
    /// or quarantine within `max_ttl`. Incorrect responses still fail, and the TTL duration checks
    /// are never skipped.
    TooSlow,
}

impl Skip {
    /// The skips to expect from a fixture with no [`Faults`](crate::Faults).
    pub const NO_FAULTS: [Self; 4] =
        [Self::NoForget, Self::NoRestart, Self::NoRollBack, Self::NoCut];
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoPart => "the backend does not implement this trait",
            Self::NoForget => "the fixture cannot simulate data loss",
            Self::NoRestart => "the fixture cannot restart the store",
            Self::NoRollBack => "the fixture cannot simulate lost writes",
            Self::NoCut => "the fixture cannot simulate a disconnect",
            Self::NoWakes => "the backend does not support waking waiters",
            Self::NotFair => "the backend does not support fair queuing",
            Self::NoFreeIn => "the backend does not report a lease's remaining time",
            Self::NoHandOver => "the backend does not reserve leases for successors",
            Self::NotDurable => "the bus is not durable",
            Self::Durable => "the bus is durable",
            Self::NoPayloadLimit => "the bus has no payload limit",
            Self::NoSecondProcess => "the store is local to one process",
            Self::TooSlow => "the store or this machine was too slow for a conclusive result",
        })
    }
}
