//! The lease machine's configuration, events and actions.

use std::time::Duration;

use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::lock::{Claim, Holder};
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// Settings for a campaign and its term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The claim, which is reused for the whole campaign so that retries are idempotent.
    pub claim: Claim,
    /// The lease's TTL and trust window. The claim must have the same TTL.
    pub trust: LeaseTiming,
    /// Whether to wait if the lease is already held.
    pub patience: Patience,
    /// Whether the backend wakes waiters. If not, the machine retries when the lease is due to
    /// expire.
    pub wakes: bool,
    /// How long the work can go without reporting progress before renewals are suspended.
    // See W3.
    pub stall_limit: Option<Duration>,
}

/// Whether to wait if the lease is already held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Wait until the lease is granted, retrying during outages and quarantines.
    Wait,
    /// Try once. The driver reports a failure to its caller immediately, while the machine goes on
    /// to release any grant the request may have created.
    Once,
}

/// An input to the lease machine. Responses carry the id of their request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The deadline may have been reached.
    Tick,
    /// The backend hints that the lease may be available.
    Turn,
    /// The backend hints that our lease may have ended.
    Alarm,
    /// The caller no longer wants the lease. This only ends a campaign. After [`Action::Elected`],
    /// it is ignored, so deliver [`Event::Drain`] or [`Event::WorkStopped`] instead.
    Withdraw,
    /// The claim was granted.
    Granted {
        /// The request id.
        request: u64,
        /// The lease's fencing token.
        token: FencingToken,
    },
    /// Another claim holds the lease.
    Held {
        /// The request id.
        request: u64,
        /// The current holder.
        holder: Holder,
    },
    /// The lease was renewed for another TTL.
    Renewed {
        /// The request id.
        request: u64,
    },
    /// The store reports that the lease has ended.
    Gone {
        /// The request id.
        request: u64,
    },
    /// The release took effect, or there was nothing left to release.
    Released {
        /// The request id.
        request: u64,
    },
    /// The request failed or timed out.
    Failed {
        /// The request id.
        request: u64,
        /// The error kind, which determines what happens next.
        kind: ErrorKind,
    },
    /// The work has reported progress.
    Progress {
        /// When the work last made progress, on the same clock as `now`.
        at: Moment,
    },
    /// The work should finish because of a shutdown, resignation or transfer. This is ignored
    /// before [`Action::Elected`], so deliver [`Event::Withdraw`] instead.
    Drain {
        /// The drain timeout.
        within: Duration,
        /// The member to reserve the lease for once it is released.
        next: Option<MemberId>,
    },
    /// The application has already observed the loss of the lease, so the term must never be
    /// revived.
    // See T2.
    TrustEnded {
        /// The cause reported to the application.
        cause: LostCause,
    },
    /// The work has stopped and its guard has been dropped.
    WorkStopped,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send an acquire and respond with `Granted`, `Held` or `Failed`.
    Acquire {
        /// The request id.
        request: u64,
        /// The highest fencing token seen so far. Send it as [`Claim::floor`].
        floor: Option<FencingToken>,
        /// When to time out and respond with `Failed`.
        deadline: Moment,
    },
    /// Wait for a hint and respond with `Turn`. If the driver is already waiting, it keeps its
    /// place in the queue. A driver without hints can ignore this action.
    WaitTurn,
    /// Send a renewal and respond with `Renewed`, `Gone` or `Failed`. Before [`Action::Elected`],
    /// the renewal must use [`Claim::untrusted`].
    Renew {
        /// The request id.
        request: u64,
        /// The lease's fencing token.
        token: FencingToken,
        /// When to time out and respond with `Failed`.
        deadline: Moment,
    },
    /// Send a release and respond with `Released` or `Failed`.
    Release {
        /// The request id.
        request: u64,
        /// The lease's fencing token.
        token: FencingToken,
        /// The member to reserve the lease for once it is released.
        next: Option<MemberId>,
        /// When to time out and respond with `Failed`.
        deadline: Moment,
    },
    /// The term has begun. Start the work.
    Elected {
        /// The lease's fencing token.
        token: FencingToken,
        /// The end of the trust window.
        until: Moment,
    },
    /// A renewal extended the trust window.
    Trust {
        /// The new end of the trust window.
        until: Moment,
    },
    /// Ask the work to finish.
    Drain {
        /// When to cancel the work if it hasn't finished.
        deadline: Moment,
    },
    /// The term has ended. Cancel the work if it is still running, and respond with `WorkStopped`.
    Lose {
        /// Why the term ended.
        cause: LostCause,
    },
    /// The machine has finished. This is always the last action.
    Finish(Outcome),
}

/// How a campaign and its term ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The campaign was withdrawn before a term began.
    Withdrawn,
    /// A single attempt found the lease already held.
    HeldBy(Holder),
    /// A single attempt failed, or the claim was permanently rejected.
    NoAnswer(ErrorKind),
    /// The term has ended, and the lease was released.
    Released,
    /// The term has ended, but the store didn't confirm the release. The lease is left to expire.
    Unconfirmed {
        /// The latest time the lease can expire, on the local clock.
        by: Moment,
    },
}
