//! The scope of the model: how many processes, which policy, which faults, which defect.

use super::actions::Event;

/// When the lease of a dead process is free: the backend's setting `takeover`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// As soon as the server has seen both sessions of the process end.
    Evidence,
    /// When its TTL has passed.
    WaitOut,
}

/// How often each fault may happen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Processes that are killed.
    pub kills: u8,
    /// Processes that do not run for a while.
    pub freezes: u8,
    /// Processes whose runtime ends while blocking work still holds the guard.
    pub exits: u8,
    /// Sessions that the server ends, one by one.
    pub closes: u8,
    /// Processes both of whose sessions the server ends at once.
    pub double_closes: u8,
    /// Processes that are cut off for a while.
    pub cuts: u8,
    /// Statements or answers with an arbitrary delay.
    pub delays: u8,
    /// Restarts of the server.
    pub restarts: u8,
    /// Crashes of the server, which empty unlogged tables.
    pub crashes: u8,
    /// Holders that resign, and campaign again.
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

faults! { kills freezes exits closes double_closes cuts delays restarts crashes resigns }

impl Faults {
    /// Charges an event to the budget, if it is a fault.
    pub(super) fn pay(&mut self, event: Event) {
        let left = match event {
            Event::Kill => &mut self.kills,
            Event::Freeze => &mut self.freezes,
            Event::Exit => &mut self.exits,
            Event::Close(_) => &mut self.closes,
            Event::CloseBoth => &mut self.double_closes,
            Event::Cut => &mut self.cuts,
            Event::Delay | Event::DelayAnswer => &mut self.delays,
            Event::Resign => &mut self.resigns,
            Event::Serve
            | Event::Answer
            | Event::Abandon
            | Event::Notice(_)
            | Event::TimeOut
            | Event::Heal
            | Event::Thaw
            | Event::Finish
            | Event::Judge => return,
        };
        *left -= 1;
    }
}

/// Which sessions of a live process the server may end (A-CLOSE).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Closes {
    /// One of the two that hold the recorded liveness lock. Both only at once, and then the process
    /// learns of it before any other can exploit it.
    Assumed,
    /// Any, and the process learns of it at any time.
    Any,
}

/// A rule that is left out. The model must find each of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The control session alone holds the lock that proves that the process lives.
    ControlAloneProves,
    /// When one session is lost, the other releases the lock before the store has answered.
    UnlocksEarly,
    /// A report overwrites one of a higher version.
    IgnoresVersions,
    /// The watcher does not re-read the process's row after it has acquired the lock.
    JudgesBySnapshot,
    /// Marking a process as dead ends its leases.
    JudgementEndsLeases,
    /// The sessions close with the runtime, although a guard lives.
    ClosesWithRuntime,
    /// A session that does not answer is closed before the store knows that there is no proof.
    ClosesSilentSession,
    /// A lease has a liveness proof although its ttl exceeds the silence that the server tolerates.
    ShortSilence,
    /// A holder that has lost both sessions keeps acting.
    NeverPauses,
    /// A holder that has lost both sessions acts again as soon as it has a new one.
    ActsBeforeRenewal,
    /// A holder renews over a new session before it reports that it has no proof.
    RenewsBeforeReport,
    /// A holder acts again when any connection attempt finds the server down, not only the first
    /// one after the loss.
    TrustsAnyDial,
    /// The rows of processes are believed after a restart of the server.
    ProofOutlivesServer,
    /// A lease stays reserved for a notified waiter until that waiter comes.
    TurnBinds,
    /// A waiter enters the queue without re-reading the lease under its row lock.
    EnqueuesBlindly,
    /// A statement waits for the row of the fence.
    WaitsForFence,
    /// A take-over is not announced (F2).
    NeverAnnounces,
    /// Transactions read the fence without a lock (F1).
    ReadsFenceUnlocked,
    /// The work of a term begins before the fence is raised (F1).
    ActsUnfenced,
    /// Trust is counted from the answer (T1).
    TrustFromReply,
}

/// Processes that campaign for one lease.
#[derive(Debug, Clone, Copy)]
pub struct TakeOver {
    /// The number of processes.
    pub processes: usize,
    /// Whether a successor relies on a holder being marked as dead.
    pub policy: Policy,
    /// Which sessions the server may end.
    pub closes: Closes,
    /// How often each fault may happen.
    pub faults: Faults,
    /// For how many units at most users' transactions hold the fence, if there are any.
    pub writes: Option<u8>,
    /// The rule that is left out, if any.
    pub defect: Option<Defect>,
}

impl TakeOver {
    /// A model of `processes` that rely on evidence of death, without faults.
    pub const fn of(processes: usize) -> Self {
        Self {
            processes,
            policy: Policy::Evidence,
            closes: Closes::Assumed,
            faults: Faults::NONE,
            writes: None,
            defect: None,
        }
    }

    /// Sets the fault budget.
    pub const fn faults(mut self, faults: Faults) -> Self {
        self.faults = faults;
        self
    }

    /// Sets the policy and the assumption on A-CLOSE.
    pub const fn policy(mut self, policy: Policy, closes: Closes) -> Self {
        self.policy = policy;
        self.closes = closes;
        self
    }

    /// Adds users' transactions that hold the fence for at most `most` units.
    pub const fn writes(mut self, most: u8) -> Self {
        self.writes = Some(most);
        self
    }

    /// Leaves out one rule.
    pub const fn defect(mut self, defect: Defect) -> Self {
        self.defect = Some(defect);
        self
    }

    pub(super) fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}
