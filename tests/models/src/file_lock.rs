//! Takeover on SQLite, where an unlocked file proves that a holder has died (R5, R6).
//!
//! Three processes compete for one lease. A claim reads the record, opens the holder's file, tests
//! its lock, checks its path and swaps the record, each in a separate step. Meanwhile, processes
//! die, fork, drop their backend, or share their lease with another process, and files are deleted,
//! replaced or moved. Each process claims the lease successfully at most once.
//!
//! Trust windows are covered by the [`lease`](crate::lease) model. Here, expiry stops the work.

use xxhash_rust::xxh3::xxh3_128;

use crate::Model;

/// How a process is configured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Issues and checks proofs.
    Default,
    /// Opted out, because its work outlives it.
    WaitOut,
    /// An older version, which knows nothing about proofs.
    Older,
    /// Runs under another kernel, so the other processes can't see its locks.
    Sandboxed,
}

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A missing file counts as a death.
    AbsenceIsDeath,
    /// A file is identified by its name alone.
    IgnoresInode,
    /// A proof from another kernel is checked anyway.
    IgnoresBoot,
    /// The path isn't checked again after testing the lock.
    SkipsPathCheck,
    /// A disconnecting process unlocks a file that it couldn't delete.
    UnlocksMovedFile,
    /// A process that opted out issues a proof anyway.
    IgnoresOptOut,
    /// The proof survives a grant by an older version.
    ProofOutlivesGrant,
    /// The proof survives a renewal by another process.
    KeepsSharedProof,
    /// The swap ignores the record's revision.
    BlindSwap,
}

/// The model's parameters.
#[derive(Debug, Clone)]
pub struct FileLock {
    /// The configuration of each process.
    pub kinds: [Kind; 3],
    /// The number of faults in a run.
    pub faults: u8,
    /// The planted bug, if any.
    pub defect: Option<Defect>,
}

/// What is at the path of a process's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Entry {
    #[default]
    Original,
    Moved,
    Deleted,
    Copy,
}

/// The next step of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Read,
    Open(usize),
    TestLock(usize, Entry),
    CheckPath(usize),
    Swap,
    Done,
}

#[derive(Debug, Clone, Copy, Default)]
struct Process {
    phase: Phase,
    /// The revision that the claim read.
    revision: u8,
    is_working: bool,
    is_unlocked: bool,
    entry: Entry,
}

/// The record and the processes.
#[derive(Debug, Clone, Default)]
pub struct State {
    holder: Option<usize>,
    proof: Option<usize>,
    /// A second process that relies on the holder's lease.
    sharer: Option<usize>,
    revision: u8,
    faults: u8,
    processes: [Process; 3],
}

/// One step. Each number is the index of a process.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// The process takes the next step of its claim.
    Step(usize),
    /// The lease expires, after its work has stopped.
    Expire,
    /// The process dies.
    Kill(usize),
    /// The process dies, but a forked child keeps the descriptor and continues the work.
    KillParent(usize),
    /// The process drops its backend, but continues the work.
    Disconnect(usize),
    /// The process renews the holder's lease, and relies on it too.
    Share(usize),
    /// The process's file is deleted.
    Delete(usize),
    /// The process's file is replaced by a copy.
    Replace(usize),
    /// The process's file is moved away, or back.
    Move(usize),
}

impl FileLock {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    fn matches(&self, entry: Entry) -> bool {
        entry == Entry::Original || (entry == Entry::Copy && self.has(Defect::IgnoresInode))
    }

    fn step(&self, state: &mut State, at: usize) -> Phase {
        let next_if = |condition: bool, next| if condition { next } else { Phase::Read };
        let is_same_kernel =
            |of: usize| (self.kinds[of] == Kind::Sandboxed) == (self.kinds[at] == Kind::Sandboxed);
        match state.processes[at].phase {
            Phase::Read => {
                state.processes[at].revision = state.revision;
                let checks = matches!(self.kinds[at], Kind::Default | Kind::Sandboxed);
                match (state.holder, state.proof) {
                    (None, _) => Phase::Swap,
                    (Some(_), Some(of)) => next_if(checks, Phase::Open(of)),
                    (Some(_), None) => Phase::Read,
                }
            }
            Phase::Open(of) => match state.processes[of].entry {
                Entry::Deleted if self.has(Defect::AbsenceIsDeath) => Phase::Swap,
                entry => {
                    let is_checkable = is_same_kernel(of) || self.has(Defect::IgnoresBoot);
                    next_if(is_checkable && self.matches(entry), Phase::TestLock(of, entry))
                }
            },
            Phase::TestLock(of, opened) => {
                let is_visible = opened == Entry::Original && is_same_kernel(of);
                next_if(!is_visible || state.processes[of].is_unlocked, Phase::CheckPath(of))
            }
            Phase::CheckPath(of) => {
                let is_in_place = self.matches(state.processes[of].entry);
                next_if(is_in_place || self.has(Defect::SkipsPathCheck), Phase::Swap)
            }
            Phase::Swap => {
                if state.processes[at].revision != state.revision && !self.has(Defect::BlindSwap) {
                    return Phase::Read;
                }
                state.proof = match self.kinds[at] {
                    Kind::Default | Kind::Sandboxed => Some(at),
                    Kind::WaitOut => self.has(Defect::IgnoresOptOut).then_some(at),
                    Kind::Older => state.proof.filter(|_| self.has(Defect::ProofOutlivesGrant)),
                };
                (state.holder, state.sharer) = (Some(at), None);
                state.revision += 1;
                state.processes[at].is_working = true;
                Phase::Done
            }
            Phase::Done => Phase::Done,
        }
    }

    fn inject(&self, state: &mut State, action: Action) {
        state.faults += 1;
        match action {
            Action::Step(_) | Action::Expire | Action::KillParent(_) => {}
            Action::Kill(at) => {
                let process = &mut state.processes[at];
                process.is_unlocked = true;
                process.is_working &= self.kinds[at] == Kind::WaitOut;
            }
            Action::Disconnect(at) => {
                let process = &mut state.processes[at];
                if process.entry == Entry::Moved {
                    process.is_unlocked |= self.has(Defect::UnlocksMovedFile);
                } else {
                    (process.entry, process.is_unlocked) = (Entry::Deleted, true);
                }
            }
            Action::Share(at) => {
                state.proof = state.proof.filter(|_| self.has(Defect::KeepsSharedProof));
                state.revision += 1;
                (state.sharer, state.processes[at].phase) = (Some(at), Phase::Done);
            }
            Action::Delete(at) => state.processes[at].entry = Entry::Deleted,
            Action::Replace(at) => state.processes[at].entry = Entry::Copy,
            Action::Move(at) => {
                let entry = &mut state.processes[at].entry;
                *entry = if *entry == Entry::Moved { Entry::Original } else { Entry::Moved };
            }
        }
    }
}

impl Model for FileLock {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State::default()
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = vec![Action::Expire];
        for (at, process) in state.processes.iter().enumerate() {
            let is_done = process.phase == Phase::Done;
            actions.extend((!is_done).then_some(Action::Step(at)));
            if state.faults == self.faults {
                continue;
            }
            if is_done {
                actions.extend(
                    [
                        Action::Kill,
                        Action::KillParent,
                        Action::Disconnect,
                        Action::Delete,
                        Action::Replace,
                    ]
                    .map(|fault| fault(at)),
                );
                let exists = matches!(process.entry, Entry::Original | Entry::Moved);
                actions.extend(exists.then_some(Action::Move(at)));
            } else if state.holder.is_some() && self.kinds[at] != Kind::Older {
                actions.push(Action::Share(at));
            }
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Step(at) => {
                let is_in_use =
                    state.sharer.is_some() || state.processes.iter().any(|it| it.is_working);
                state.processes[at].phase = self.step(state, at);
                if is_in_use && state.processes[at].phase == Phase::Done {
                    return Err(format!(
                        "ONE-LEADER: process {at} acquired a lease that is in use"
                    ));
                }
            }
            Action::Expire => {
                (state.holder, state.sharer) = (None, None);
                for process in &mut state.processes {
                    process.is_working = false;
                }
            }
            fault => self.inject(state, fault),
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        xxh3_128(format!("{state:?}").as_bytes())
    }

    /// This model only checks safety. A proof can only make a takeover happen earlier.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(matches!(action, Action::Expire))
    }
}
