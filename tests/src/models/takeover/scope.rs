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
    /// Statements or answers that take any time.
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
            /// Nothing goes wrong.
            pub const NONE: Self = Self { $($field: 0),* };

            $(
                /// The same, with so many of these.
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
    /// Pays for an event, if that is a fault.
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

/// Which sessions of a living process the server may end (A-CLOSE).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Closes {
    /// One of the two that hold the lock which the store takes for the proof of life. Both only at
    /// once, and then the process learns of it before anybody else can make use of it.
    Assumed,
    /// Any, and the process learns of it at any time.
    Any,
}

/// A rule that is left out. The model must find each of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The control session alone holds the lock that proves that the process lives.
    ControlAloneProves,
    /// When one session is lost, the other gives the lock back before the store has answered.
    UnlocksEarly,
    /// A report overwrites one of a higher version.
    IgnoresVersions,
    /// The judgement does not read the row of the process again behind the lock.
    JudgesBySnapshot,
    /// The judgement ends the leases of the process.
    JudgementEndsLeases,
    /// The sessions close with the runtime, although a guard lives.
    ClosesWithRuntime,
    /// A session that does not answer is closed before the store knows that there is no proof.
    ClosesSilentSession,
    /// A lease has a proof although its ttl is longer than the silence that the server bears.
    ShortSilence,
    /// A holder that has lost both sessions acts on.
    NeverPauses,
    /// A holder that has lost both sessions acts again as soon as it has a new one.
    ActsBeforeRenewal,
    /// A holder renews over a new session before it reports that it has no proof.
    RenewsBeforeReport,
    /// A holder acts again when any dial finds the server down, not only the first one after the loss.
    TrustsAnyDial,
    /// The rows of processes are believed after a restart of the server.
    ProofOutlivesServer,
    /// A lease is kept for a waiter that was called until that waiter comes.
    TurnBinds,
    /// A waiter enters the queue without a look at the lease behind the lock of its row.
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
    /// How many processes.
    pub processes: usize,
    /// Whether a successor believes the judgement that a holder is dead.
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
    /// So many processes that believe evidence, without faults.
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

    /// The same, with these faults.
    pub const fn faults(mut self, faults: Faults) -> Self {
        self.faults = faults;
        self
    }

    /// The same, under another policy and another assumption on A-CLOSE.
    pub const fn policy(mut self, policy: Policy, closes: Closes) -> Self {
        self.policy = policy;
        self.closes = closes;
        self
    }

    /// The same, with users' transactions that hold the fence for so many units at most.
    pub const fn writes(mut self, most: u8) -> Self {
        self.writes = Some(most);
        self
    }

    /// The same, without this rule.
    pub const fn defect(mut self, defect: Defect) -> Self {
        self.defect = Some(defect);
        self
    }

    pub(super) fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}
