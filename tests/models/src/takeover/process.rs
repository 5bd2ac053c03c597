//! A process: its two sessions, its liveness proof, and the state of its campaign.

use super::actions::Which;
use super::scope::{Defect, Takeover};
use super::store::{Grant, Reply, Statement};
use super::{TTL, Token};

/// The run state of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum RunState {
    Running,
    Frozen,
    /// The runtime has shut down, but blocking work still holds the guard.
    Exited,
    Dead,
}

/// The client's view of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Session {
    /// Whether the server side is open. The client detects a close only later.
    pub(super) open: bool,
    /// The liveness lock that the session holds.
    pub(super) lock: Option<u8>,
    /// Whether the network drops everything on this session.
    pub(super) silent: bool,
}

impl Session {
    pub(super) const NEW: Self = Self { open: true, lock: None, silent: false };
}

/// The statement in flight in the control session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Request {
    pub(super) statement: Statement,
    /// The time since the request was sent, in units.
    pub(super) age: u8,
    /// The reply, once the store has executed the statement.
    pub(super) reply: Option<Reply>,
    /// Whether time may pass before the next step of the request.
    pub(super) slow: bool,
}

/// A lease that was granted to this process.
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Term {
    pub(super) token: Token,
    /// The time left in the trust window, in units.
    pub(super) left: u8,
    pub(super) fenced: bool,
    /// Whether the work has started, which requires a trusted lease and a raised fence.
    pub(super) begun: bool,
    /// Whether both sessions were lost and no renewal has succeeded since.
    pub(super) paused: bool,
    /// Whether a renewal is due.
    pub(super) renew: bool,
    /// Whether an attempt to raise the fence is due.
    pub(super) raise: bool,
}

/// The state of a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Phase {
    Acquiring,
    Enqueuing,
    /// Queued. The process retries after this many units.
    Waiting(u8),
    Holding(Term),
    Releasing(Token),
}

/// The state of a process.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Process {
    pub(super) run_state: RunState,
    /// How long the process has been partitioned, in units.
    pub(super) cut: Option<u8>,
    /// How long ago the process's sessions went silent, in units, while any of them remain.
    pub(super) silence: Option<u8>,
    /// Whether the process's lease opts out of the liveness proof.
    pub(super) survives: bool,
    /// The control session and the listener.
    pub(super) sessions: [Option<Session>; 2],
    pub(super) request: Option<Request>,
    /// The version of the last liveness report sent to the store.
    pub(super) version: u8,
    /// The lock that the store may have recorded as the liveness proof.
    pub(super) proof: Option<u8>,
    /// Whether the proof must be withdrawn because a session was lost or replaced.
    pub(super) must_withdraw: bool,
    /// The lock, if the server has closed one of the two sessions that hold it.
    pub(super) half_closed: Option<u8>,
    pub(super) phase: Phase,
    /// The highest token that the process has held.
    pub(super) latest: Token,
}

impl Process {
    pub(super) const fn new() -> Self {
        Self {
            run_state: RunState::Running,
            cut: None,
            silence: None,
            survives: false,
            sessions: [None; 2],
            request: None,
            version: 0,
            proof: None,
            must_withdraw: false,
            half_closed: None,
            phase: Phase::Acquiring,
            latest: 0,
        }
    }

    pub(super) fn runs(&self) -> bool {
        self.run_state == RunState::Running
    }

    /// Returns whether work is running under the lease.
    pub(super) fn acts(&self) -> bool {
        let Phase::Holding(term) = self.phase else {
            return false;
        };
        let works = matches!(self.run_state, RunState::Running | RunState::Exited);
        works && term.begun && term.left > 0 && !term.paused
    }

    pub(super) fn session(&self, which: Which) -> Option<Session> {
        self.sessions[which as usize]
    }

    pub(super) fn is_silent(&self, which: Which) -> bool {
        self.session(which).is_some_and(|session| session.silent)
    }

    pub(super) fn has_silent_session(&self) -> bool {
        self.is_silent(Which::Control) || self.is_silent(Which::Listener)
    }

    /// Returns whether the client can detect that the server has closed a session.
    pub(super) fn can_notice(&self, which: Which) -> bool {
        let ended = self.session(which).is_some_and(|session| !session.open);
        self.runs() && self.cut.is_none() && ended && !self.is_silent(which)
    }

    /// Releases the lock in every session.
    pub(super) fn unlock(&mut self) {
        for session in self.sessions.iter_mut().flatten() {
            session.lock = None;
        }
    }

    /// Closes both sessions on the server side.
    pub(super) fn end_sessions(&mut self) {
        for session in self.sessions.iter_mut().flatten() {
            session.open = false;
        }
    }

    pub(super) fn term(&mut self) -> Option<&mut Term> {
        match &mut self.phase {
            Phase::Holding(term) => Some(term),
            Phase::Acquiring | Phase::Enqueuing | Phase::Waiting(_) | Phase::Releasing(_) => None,
        }
    }

    /// Notifies a waiter, which retries after `units`. The notification may overtake the reply to
    /// the statement that enqueued the waiter.
    pub(super) fn retry_in(&mut self, units: u8) {
        self.phase = match self.phase {
            Phase::Waiting(left) => Phase::Waiting(units.min(left)),
            Phase::Enqueuing => Phase::Waiting(units),
            phase => phase,
        };
    }

    /// Sends the most urgent statement, if none is in flight.
    pub(super) fn send(&mut self, model: &Takeover) {
        if self.request.is_none() && self.session(Which::Control).is_some() {
            self.request = self.next_statement(model).map(|statement| Request {
                statement,
                age: 0,
                reply: None,
                slow: false,
            });
        }
    }

    fn next_statement(&mut self, model: &Takeover) -> Option<Statement> {
        let renewal = match self.phase {
            Phase::Holding(term) if term.renew => Some(Statement::Renew { token: term.token }),
            _ => None,
        };
        if self.must_withdraw && !(renewal.is_some() && model.has(Defect::RenewsBeforeReport)) {
            self.version += 1;
            let version = self.version;
            return Some(Statement::Withdraw { version });
        }
        if renewal.is_some() {
            return renewal;
        }
        let can_lock = self.session(Which::Listener).is_some() && !self.has_silent_session();
        if self.proof.is_none() && can_lock {
            return Some(self.prove(model));
        }
        match self.phase {
            Phase::Acquiring | Phase::Waiting(0) => {
                self.phase = Phase::Acquiring;
                let floor = self.latest;
                Some(Statement::Acquire { floor })
            }
            Phase::Enqueuing => Some(Statement::Enqueue),
            Phase::Holding(term) if term.raise => Some(Statement::Raise { token: term.token }),
            Phase::Releasing(token) => Some(Statement::Release { token }),
            Phase::Waiting(_) | Phase::Holding(_) => None,
        }
    }

    /// Takes a new lock in both sessions before reporting it to the store. The previous lock is
    /// never reused, because a watcher may be waiting on it.
    fn prove(&mut self, model: &Takeover) -> Statement {
        self.version += 1;
        let version = self.version;
        self.proof = Some(version);
        let proving = if model.has(Defect::ControlAloneProves) { 1 } else { 2 };
        for session in self.sessions.iter_mut().flatten().take(proving) {
            session.lock = Some(version);
            if !session.open {
                self.half_closed = Some(version);
            }
        }
        Statement::Prove { version }
    }

    pub(super) fn granted(&mut self, grant: Grant, trust: u8) {
        self.latest = grant.token;
        let left = if grant.again { 0 } else { trust };
        self.phase = Phase::Holding(Term {
            token: grant.token,
            left,
            fenced: grant.fenced,
            begun: false,
            paused: false,
            // If the trust window has already expired, the lease isn't trusted until it is renewed
            // (T3).
            renew: left == 0,
            raise: false,
        });
    }

    pub(super) fn renewed(&mut self, reply: Reply, trust: u8) {
        match self.term() {
            Some(term) if reply == Reply::Done => {
                term.left = term.left.max(trust);
                term.renew = false;
                term.paused = false;
            }
            _ => self.phase = Phase::Acquiring,
        }
    }

    /// Advances time by one unit.
    pub(super) fn pass(&mut self) {
        if let Some(request) = &mut self.request {
            request.age = (request.age + 1).min(TTL);
        }
        self.cut = self.cut.map(|units| (units + 1).min(TTL));
        self.silence = self.silence.map(|units| (units + 1).min(TTL));
        match &mut self.phase {
            Phase::Waiting(left) => *left = left.saturating_sub(1),
            Phase::Holding(term) => {
                term.left = term.left.saturating_sub(1);
                term.renew = true;
                term.raise = !term.fenced;
                if term.begun && term.left == 0 {
                    self.phase = Phase::Acquiring;
                }
            }
            Phase::Acquiring | Phase::Enqueuing | Phase::Releasing(_) => {}
        }
    }
}
