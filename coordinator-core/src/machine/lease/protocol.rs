//! The events and actions of the state machine.

use std::time::Duration;

use crate::errors::ErrorKind;
use crate::guard::LostCause;
use crate::lock::{Claim, Holder};
use crate::names::MemberId;
use crate::numbers::FencingToken;
use crate::time::Moment;
use crate::trust::LeaseTiming;

/// The settings of a campaign and its term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The claim. One claim serves the whole campaign: if it is sent twice, it is still one grant.
    pub claim: Claim,
    /// The TTL of the lease, and the trust window.
    pub trust: LeaseTiming,
    /// Whether to wait while another holds the lease.
    pub patience: Patience,
    /// Whether the backend wakes waiters. If not, the machine asks again when the lease may be
    /// free.
    pub wakes: bool,
    /// The lease is not renewed while the last progress is older than this (W3).
    pub stall_limit: Option<Duration>,
}

/// Whether to wait while another holds the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Patience {
    /// Wait until the lease is granted, through outages and quarantines.
    Wait,
    /// Ask once. After [`Event::Failed`] the driver reports the failure to its caller at once, and
    /// the machine releases what may have been granted.
    Once,
}

/// The input of the state machine. Replies carry the number of the request that they answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The deadline has come, or may have.
    Tick,
    /// The backend hints that the lease may be available.
    Turn,
    /// The backend hints that our lease may have ended.
    Alarm,
    /// The campaign is withdrawn.
    Withdraw,
    /// The claim was granted.
    Granted {
        /// The request.
        request: u64,
        /// The fencing token of the grant.
        token: FencingToken,
    },
    /// Another claim holds the lease.
    Held {
        /// The request.
        request: u64,
        /// The present holder.
        holder: Holder,
    },
    /// The lease was renewed for another TTL.
    Renewed {
        /// The request.
        request: u64,
    },
    /// The lease has ended in the store.
    Gone {
        /// The request.
        request: u64,
    },
    /// The release took effect, or there was nothing left to release.
    Released {
        /// The request.
        request: u64,
    },
    /// The request failed, or was not answered in time.
    Failed {
        /// The request.
        request: u64,
        /// The kind of the error, which decides what to do next.
        kind: ErrorKind,
    },
    /// The work has reported progress.
    Progress {
        /// The time of the last progress, by the same clock as `now`.
        at: Moment,
    },
    /// The work is to finish, for a shutdown, a resignation or a transfer.
    Drain {
        /// How long it may take.
        within: Duration,
        /// The member for which the lease is kept after the release.
        next: Option<MemberId>,
    },
    /// The user of the lease has seen the end of trust, and acts on it. Nothing revives the term
    /// (T2).
    TrustEnded {
        /// The cause that the user was given.
        cause: LostCause,
    },
    /// The work has stopped, and its guard was dropped.
    WorkStopped,
}

/// The actions to perform, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send an acquire, and answer by `Granted`, `Held` or `Failed`. Answer by `Failed` at the
    /// deadline.
    Acquire {
        /// The request.
        request: u64,
        /// The highest fencing token seen, for the claim.
        floor: Option<FencingToken>,
        /// When to stop waiting for the answer.
        deadline: Moment,
    },
    /// Wait for a hint, and answer by `Turn`. A wait that is under way continues, and keeps its
    /// place in the queue.
    WaitTurn,
    /// Send a renewal, and answer by `Renewed`, `Gone` or `Failed`. Answer by `Failed` at the
    /// deadline. Before [`Action::Elected`] the lease is not trusted, and the store must be told so
    /// ([`Claim::untrusted`]).
    Renew {
        /// The request.
        request: u64,
        /// The fencing token of the grant.
        token: FencingToken,
        /// When to stop waiting for the answer.
        deadline: Moment,
    },
    /// Send a release, and answer by `Released` or `Failed`. Answer by `Failed` at the deadline.
    Release {
        /// The request.
        request: u64,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The member for which the lease is kept.
        next: Option<MemberId>,
        /// When to stop waiting for the answer.
        deadline: Moment,
    },
    /// The term has begun: start the work.
    Elected {
        /// Its fencing token.
        token: FencingToken,
        /// The end of trust, unless the lease is renewed.
        until: Moment,
    },
    /// The lease was renewed, so trust lasts longer.
    Trust {
        /// The end of trust, unless the lease is renewed again.
        until: Moment,
    },
    /// Ask the work to finish.
    Drain {
        /// When the work is cancelled if it has not finished.
        deadline: Moment,
    },
    /// The term has ended. Cancel the work if it still runs, and answer by `WorkStopped`.
    Lose {
        /// The cause.
        cause: LostCause,
    },
    /// Nothing is left to do. This is always the last action.
    Finish(Outcome),
}

/// How a campaign and its term ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The campaign was withdrawn before a term began.
    Withdrawn,
    /// The claim was sent once, and another holds the lease.
    HeldBy(Holder),
    /// The claim was sent once and not answered, or it was refused for good.
    NoAnswer(ErrorKind),
    /// The term has ended, and the lease was released.
    Released,
    /// The term has ended, but the store did not confirm the release: the lease ends by itself.
    Unconfirmed {
        /// When the lease has ended at the latest, by the local clock.
        by: Moment,
    },
}
