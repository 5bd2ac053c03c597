//! The model's parameters: process count, policy, fault budget and planted defect.

use super::actions::Event;

/// When a dead process's lease becomes free. Corresponds to the backend's `takeover` setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// The lease becomes free as soon as the server sees both of the holder's sessions close.
    Evidence,
    /// The lease becomes free when its TTL expires.
    WaitOut,
}

/// The fault budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// The number of process kills.
    pub kills: u8,
    /// The number of process pauses.
    pub freezes: u8,
    /// The number of times a runtime shuts down while blocking work still holds the guard.
    pub exits: u8,
    /// The number of times the server closes a single session.
    pub closes: u8,
    /// The number of times the server closes both of a process's sessions simultaneously.
    pub double_closes: u8,
    /// The number of temporary partitions.
    pub cuts: u8,
    /// The number of times a process's open sessions go silent, while new ones still work.
    pub silences: u8,
    /// The number of statements or replies that are delayed arbitrarily.
    pub delays: u8,
    /// The number of server restarts.
    pub restarts: u8,
    /// The number of server crashes. A crash truncates unlogged tables.
    pub crashes: u8,
    /// The number of times a holder resigns and campaigns again.
    pub resigns: u8,
}

macro_rules! faults {
    ($($field:ident)*) => {
        impl Faults {
            /// No faults.
            pub const NONE: Self = Self { $($field: 0),* };

            $(
                /// Sets the budget for this fault.
                pub const fn $field(mut self, $field: u8) -> Self {
                    self.$field = $field;
                    self
                }
            )*
        }
    };
}

faults! { kills freezes exits closes double_closes cuts silences delays restarts crashes resigns }

impl Faults {
    /// Deducts `event` from the budget if it is a fault.
    pub(super) fn charge(&mut self, event: Event) {
        let left = match event {
            Event::Kill => &mut self.kills,
            Event::Freeze => &mut self.freezes,
            Event::Exit => &mut self.exits,
            Event::Close(_) => &mut self.closes,
            Event::CloseBoth => &mut self.double_closes,
            Event::Cut => &mut self.cuts,
            Event::Silence => &mut self.silences,
            Event::Delay | Event::DelayReply => &mut self.delays,
            Event::Resign => &mut self.resigns,
            Event::Serve
            | Event::Reply
            | Event::Abandon
            | Event::AbandonListener
            | Event::CloseSilent
            | Event::Notice(_)
            | Event::TimeOut
            | Event::Heal
            | Event::Thaw
            | Event::Finish
            | Event::MarkDead => return,
        };
        *left -= 1;
    }
}

/// Which of a live process's sessions the server may close (A-CLOSE).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Closes {
    /// The server may close one of the two sessions that hold the recorded liveness lock. If it
    /// closes both, it does so simultaneously, and the process detects this before another process
    /// can take over.
    Assumed,
    /// The server may close any session, with no guarantee about when the process notices.
    Any,
}

/// A deliberately omitted rule, which the model must detect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Only the control session holds the liveness lock.
    ControlAloneProves,
    /// When one session is lost, the other releases the lock before the store has replied.
    UnlocksEarly,
    /// A report overwrites a newer version.
    IgnoresVersions,
    /// The watcher does not re-read the process's row after it has acquired the lock.
    MarksDeadFromStaleRow,
    /// Marking a process as dead ends its leases.
    MarkingDeadEndsLeases,
    /// The sessions close with the runtime, even though a guard is still held.
    ClosesWithRuntime,
    /// An unresponsive session is closed before the proof is withdrawn.
    ClosesSilentSession,
    /// A lease has a liveness proof even though its TTL exceeds the server's timeout.
    ShortServerTimeout,
    /// The client's operating system closes a silent socket before the TTL has passed.
    ShortClientTimeout,
    /// A holder pauses when it replaces its sessions, although they are still open.
    PausesOnReplacement,
    /// A lease whose holder never pauses is still covered by the liveness proof.
    SurvivorKeepsProof,
    /// A holder keeps working after losing both sessions.
    NeverPauses,
    /// A holder that lost both sessions resumes work as soon as it reconnects.
    ActsBeforeRenewal,
    /// A holder renews over a new session before withdrawing its proof.
    RenewsBeforeReport,
    /// A holder resumes work whenever a connection attempt finds the server down. Only the first
    /// attempt after the loss should count.
    ResumesOnAnyFailedConnect,
    /// Process rows are still trusted after a server restart.
    ProofOutlivesServer,
    /// A notified waiter's reservation never expires.
    ReservationNeverExpires,
    /// A waiter enters the queue without locking and re-reading the lease's row.
    EnqueuesBlindly,
    /// A statement blocks on the fence row.
    WaitsForFence,
    /// A takeover is not announced (F2).
    NeverAnnounces,
    /// Transactions read the fence without a lock (F1).
    ReadsFenceUnlocked,
    /// A term's work starts before the fence is raised (F1).
    ActsUnfenced,
    /// The trust window starts at the reply instead of the request (T1).
    TrustFromReply,
    /// A single claim is granted without locking the fence (P25).
    SingleClaimSkipsFence,
    /// A single claim takes over from a dead holder regardless of the policy (P25).
    SingleClaimIgnoresPolicy,
    /// A single release reads the queue before it locks the lease's row (P19, P25).
    SingleReleaseReadsQueueFirst,
}

/// Processes that campaign for one lease.
#[derive(Debug, Clone, Copy)]
pub struct Takeover {
    /// The number of processes.
    pub processes: usize,
    /// Whether a successor may take over as soon as the holder is marked as dead.
    pub policy: Policy,
    /// Which sessions the server may close.
    pub closes: Closes,
    /// The fault budget.
    pub faults: Faults,
    /// The maximum time an application transaction holds the fence, in units. `None` disables
    /// transactions.
    pub writes: Option<u8>,
    /// Whether every claim shares a batch with other leases, and so skips the single-claim path.
    pub batched: bool,
    /// Whether the first process's lease opts out of the liveness proof, and never pauses.
    pub has_survivor: bool,
    /// The omitted rule, if any.
    pub defect: Option<Defect>,
}

impl Takeover {
    /// Creates a fault-free model with the `Evidence` policy.
    pub const fn of(processes: usize) -> Self {
        Self {
            processes,
            policy: Policy::Evidence,
            closes: Closes::Assumed,
            faults: Faults::NONE,
            writes: None,
            batched: false,
            has_survivor: false,
            defect: None,
        }
    }

    /// Sets the fault budget.
    pub const fn faults(mut self, faults: Faults) -> Self {
        self.faults = faults;
        self
    }

    /// Sets the policy, and whether A-CLOSE is assumed.
    pub const fn policy(mut self, policy: Policy, closes: Closes) -> Self {
        self.policy = policy;
        self.closes = closes;
        self
    }

    /// Adds application transactions that hold the fence for at most `max` units.
    pub const fn writes(mut self, max: u8) -> Self {
        self.writes = Some(max);
        self
    }

    /// Sends every claim to the batch function.
    pub const fn batched(mut self) -> Self {
        self.batched = true;
        self
    }

    /// Makes the first process's lease survive restarts.
    pub const fn survivor(mut self) -> Self {
        self.has_survivor = true;
        self
    }

    /// Omits one rule.
    pub const fn defect(mut self, defect: Defect) -> Self {
        self.defect = Some(defect);
        self
    }

    pub(super) fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}
