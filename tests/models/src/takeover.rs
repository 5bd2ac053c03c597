//! Take-over of a lease in Postgres. The successor of a dead process starts at once, because each
//! process has a liveness proof: an advisory lock that two of its sessions hold.
//!
//! Processes campaign for one lease. Each has a control session, which carries one statement at a
//! time, and a listener. It reports its lock to the store; a watcher that gets the lock marks the
//! process as dead. `Faults` lists the possible faults.
//!
//! Always: no two processes act under the lease at once (ONE-LEADER); each term's token is higher
//! than all before (TOKENS-RISE); no transaction commits under a token after one with a higher one
//! did (FENCED); a holder that reaches the store renews in each unit (STEADY); no waiter sleeps
//! while the lease is free (IDLE). Eventually: there is a leader, even if a process died or a
//! notified waiter never came.
//!
//! A watcher may mark a process as dead at any time or never, so it does not matter which process
//! watches which. Not modelled: clocks of different rates (their arithmetic is tested separately),
//! quarantine, poolers, and other leases, whose statements travel in the same batches.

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
pub use scope::{Closes, Defect, Faults, Policy, TakeOver};
use store::{Statement, Store};

/// A fencing token. Only the order of tokens counts.
type Token = u8;

/// In units. The margin is less than a unit: trust ends in the very instant in which the lease does.
const TTL: u8 = 3;
/// How long a released lease is reserved for the notified waiter, in units.
const TURN: u8 = 1;
/// The longest time the server is down, in units.
const DOWN: u8 = 1;

/// The complete state at one instant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct State {
    store: Store,
    /// For how many units the server has been down.
    down: Option<u8>,
    processes: Vec<Process>,
    abandoned: Vec<Abandoned>,
    faults: Faults,
    /// The highest token of any term so far.
    elected: Token,
    /// The highest token of any transaction that has committed.
    committed: Token,
}

/// A control session that its client has abandoned because no reply came.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Abandoned {
    process: usize,
    /// A statement that may still arrive.
    statement: Option<Statement>,
    /// The lock that the session holds until the client closes it.
    lock: Option<u8>,
}

impl Abandoned {
    fn matters(&self) -> bool {
        self.statement.is_some() || self.lock.is_some()
    }
}

impl Model for TakeOver {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State {
            store: Store::new(self.processes),
            down: None,
            processes: vec![Process::new(); self.processes],
            abandoned: Vec::new(),
            faults: self.faults,
            elected: 0,
            committed: 0,
        };
        for process in 0..self.processes {
            // A new process only connects, which cannot violate a property.
            let settled = state.settle(self, process);
            debug_assert_eq!(settled, Ok(()), "a process can begin");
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
            return Err("ONE-LEADER: two processes act at once".to_owned());
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest()
    }

    fn is_good(&self, state: &State) -> bool {
        let is_able = |process: &Process| process.runs() && process.cut.is_none();
        !state.processes.iter().any(is_able) || state.processes.iter().any(Process::acts)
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
            (Event::Serve | Event::Delay | Event::DelayAnswer | Event::Answer, Some(request)) => {
                format!("{name}: {event:?} {:?}", request.statement)
            }
            _ => format!("{name}: {event:?}"),
        }
    }
}

impl State {
    /// Checks the properties that must hold once everything that is due has happened.
    fn check_before_time(&self, model: &TakeOver) -> Result<(), String> {
        for (number, process) in self.processes.iter().enumerate() {
            let is_slow = process.request.is_some_and(|request| request.slow);
            if !process.runs() || process.cut.is_some() || self.down.is_some() || is_slow {
                continue;
            }
            match process.phase {
                Phase::Holding(term) if term.renew => {
                    return Err("STEADY: a holder cannot renew, and nothing is wrong".to_owned());
                }
                Phase::Waiting(left) if left > TURN && self.store.is_free_for(model, number) => {
                    return Err("IDLE: a waiter is not notified of a free lease".to_owned());
                }
                _ => {}
            }
        }
        Ok(())
    }
}
