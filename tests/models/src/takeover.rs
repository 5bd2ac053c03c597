//! Lease takeover in Postgres. A dead process's successor can start immediately because each
//! process has a liveness proof: an advisory lock held by two of its sessions.
//!
//! Processes campaign for one lease. Each has a listener and a control session that runs one
//! statement at a time. A process reports its lock to the store, and a watcher that acquires the
//! lock marks the process as dead. `Faults` lists the possible faults.
//!
//! Safety: two processes never work under the lease at the same time (ONE-LEADER), tokens strictly
//! increase (TOKENS-RISE), no transaction commits after one with a higher token (FENCED), a
//! connected holder renews in every unit (STEADY), and no waiter sleeps while the lease is free
//! (IDLE). If sessions only go silent, no holder pauses (STEADY). Liveness: a leader is eventually elected, even if a process dies or a notified waiter
//! never claims its turn.
//!
//! A watcher may mark a process as dead at any time or never, so it does not matter which process
//! watches which. Not modeled: clock drift (tested separately), quarantine, poolers, and other
//! leases that share a statement batch.

mod actions;
mod client;
mod digest;
mod effects;
mod process;
mod scope;
mod store;

use super::explore::Model;
pub use actions::{Action, Event, Which};
use process::{Phase, Process};
pub use scope::{Closes, Defect, Faults, Policy, Takeover};
use store::{Statement, Store};

/// A fencing token. Only the order of tokens matters.
type Token = u8;

/// The TTL, in units. The margin is less than one unit, so the trust window and the lease end at
/// the same instant.
const TTL: u8 = 3;
/// How long a released lease is reserved for the notified waiter, in units.
const TURN: u8 = 1;

/// The complete state at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    store: Store,
    /// Whether the server is down.
    down: bool,
    processes: Vec<Process>,
    abandoned: Vec<Abandoned>,
    faults: Faults,
    /// The highest token of any term so far.
    elected: Token,
    /// The highest token of any transaction that has committed.
    committed: Token,
}

/// A session that its client abandoned because it didn't respond.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Abandoned {
    process: usize,
    /// An in-flight statement that may still reach the server.
    statement: Option<Statement>,
    /// The lock that the session holds until the client closes it.
    lock: Option<u8>,
    /// Whether the session has gone silent, so that either end will eventually close it.
    silent: bool,
}

impl Abandoned {
    fn matters(&self) -> bool {
        self.statement.is_some() || self.lock.is_some()
    }
}

impl Model for Takeover {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State {
            store: Store::new(self.processes),
            down: false,
            processes: vec![Process::new(); self.processes],
            abandoned: Vec::new(),
            faults: self.faults,
            elected: 0,
            committed: 0,
        };
        state.processes[0].survives = self.has_survivor;
        for process in 0..self.processes {
            // A new process only connects, which cannot violate a property.
            let settled = state.settle(self, process);
            debug_assert_eq!(settled, Ok(()), "a process should be able to start");
        }
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        state.actions(self)
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        state.apply(self, *action)?;
        for process in 0..self.processes {
            state.settle(self, process)?;
        }
        state.renumber(self);
        let acting = state.processes.iter().filter(|process| process.acts());
        if acting.count() > 1 {
            return Err("ONE-LEADER: two processes are working under the lease".to_owned());
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest()
    }

    fn is_good(&self, state: &State) -> bool {
        let is_able = |process: &Process| process.runs() && process.cut.is_none();
        state.down
            || !state.processes.iter().any(is_able)
            || state.processes.iter().any(Process::acts)
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(*action == Action::Time)
    }

    fn describe(&self, state: &State, action: &Action) -> String {
        let Action::Of(process, event) = action else {
            return format!("{action:?}");
        };
        let name = char::from(b'A' + u8::try_from(*process).unwrap_or(25));
        match (event, state.processes[*process].request) {
            (Event::Serve | Event::Delay | Event::DelayReply | Event::Reply, Some(request)) => {
                format!("{name}: {event:?} {:?}", request.statement)
            }
            _ => format!("{name}: {event:?}"),
        }
    }
}

impl State {
    /// Checks the properties that must hold after all due events have been processed, just before
    /// time advances.
    fn check_before_time(&self, model: &Takeover) -> Result<(), String> {
        for (number, process) in self.processes.iter().enumerate() {
            let is_slow = process.request.is_some_and(|request| request.slow);
            let only_silences = Faults::NONE.silences(model.faults.silences);
            if let Phase::Holding(term) = process.phase
                && term.paused
                && model.faults == only_silences
            {
                return Err("STEADY: a holder paused although the server is healthy".to_owned());
            }
            let is_slow = is_slow || process.has_silent_session();
            if !process.runs() || process.cut.is_some() || self.down || is_slow {
                continue;
            }
            match process.phase {
                Phase::Holding(term) if term.renew => {
                    return Err("STEADY: a healthy holder cannot renew".to_owned());
                }
                Phase::Waiting(left) if left > TURN && self.store.is_free_for(model, number) => {
                    return Err("IDLE: a waiter was not notified of a free lease".to_owned());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
