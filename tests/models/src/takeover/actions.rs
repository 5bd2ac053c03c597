//! The actions of the model, and when each is enabled.

use super::process::{Request, RunState, Session};
use super::scope::{Closes, Defect, Takeover};
use super::store::{Statement, Transaction};
use super::{State, TTL};

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A unit of time passes.
    Time,
    /// An event that affects the given process.
    Of(usize, Event),
    /// A statement arrives over a session that its client has abandoned.
    ServeAbandoned(usize),
    /// The server stops and closes all sessions.
    Stop {
        /// Whether the server crashes, which empties unlogged tables.
        crash: bool,
    },
    /// The server starts.
    Start,
    /// The application begins a transaction and checks a process's token against the fence.
    Begin {
        /// The index of the transaction.
        transaction: usize,
        /// The process whose token is used.
        process: usize,
    },
    /// A transaction commits.
    Commit {
        /// The index of the transaction.
        transaction: usize,
    },
}

/// One of the two sessions of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Which {
    /// The session that runs statements.
    Control = 0,
    /// The session that receives notifications.
    Listener = 1,
}

/// An event that affects a single process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// The store executes the statement, and the reply arrives immediately.
    Serve,
    /// The store executes the statement, but the reply is delayed.
    DelayReply,
    /// The statement is delayed.
    Delay,
    /// The reply arrives.
    Reply,
    /// The client abandons an unresponsive control session and opens a new one.
    Abandon,
    /// The client abandons a silent listener and opens a new one.
    AbandonListener,
    /// The process's open sessions go silent, but new ones work.
    Silence,
    /// One end closes the silent sessions after its timeout. The client may not notice.
    CloseSilent,
    /// The client detects that the server has closed a session.
    Notice(Which),
    /// The server closes a session, which the client detects later.
    Close(Which),
    /// The server closes both sessions.
    CloseBoth,
    /// The process is partitioned from the server.
    Cut,
    /// The server closes both sessions because they timed out.
    TimeOut,
    /// The partition heals.
    Heal,
    /// The process is killed.
    Kill,
    /// A process is paused.
    Freeze,
    /// A paused process resumes.
    Thaw,
    /// The runtime shuts down while blocking work still holds the guard.
    Exit,
    /// The blocking work finishes, and the process exits.
    Finish,
    /// The holder stops its work, and releases the lease.
    Resign,
    /// A watcher has acquired the lock recorded in the store as the liveness proof.
    MarkDead,
}

impl State {
    pub(super) fn actions(&self, model: &Takeover) -> Vec<Action> {
        let mut actions = Vec::new();
        if !self.is_busy(model) {
            actions.push(Action::Time);
        }
        for process in 0..self.processes.len() {
            let mut events = Vec::new();
            if self.processes[process].run_state != RunState::Dead {
                self.of_request(model, process, &mut events);
                self.of_sessions(model, process, &mut events);
                self.of_silence(model, process, &mut events);
                self.of_process(process, &mut events);
            }
            if self.can_mark_dead(model, process) {
                events.push(Event::MarkDead);
            }
            actions.extend(events.into_iter().map(|event| Action::Of(process, event)));
        }
        if self.down {
            actions.push(Action::Start);
            return actions;
        }
        let arrives = |at: &usize| self.abandoned[*at].statement.is_some();
        let abandoned = (0..self.abandoned.len()).filter(arrives);
        actions.extend(abandoned.map(Action::ServeAbandoned));
        if self.faults.restarts > 0 {
            actions.push(Action::Stop { crash: false });
        }
        if self.faults.crashes > 0 {
            actions.push(Action::Stop { crash: true });
        }
        if model.writes.is_some() {
            self.of_transactions(&mut actions);
        }
        actions
    }

    /// Returns whether any event must be processed before time can advance.
    fn is_busy(&self, model: &Takeover) -> bool {
        let is_due = |process: usize| {
            let it = &self.processes[process];
            let mut events = Vec::new();
            self.of_request(model, process, &mut events);
            let may_wait = |request: Request| {
                if it.is_silent(Which::Control) {
                    it.silence == Some(0)
                } else {
                    request.slow && request.age < TTL
                }
            };
            (!events.is_empty() && !it.request.is_some_and(may_wait))
                || (self.can_replace(process, Which::Listener) && it.silence > Some(0))
                || it.can_notice(Which::Control)
                || it.can_notice(Which::Listener)
                || (it.run_state == RunState::Exited && !it.acts())
        };
        let is_overdue = |it: &Transaction| it.token != 0 && Some(it.age) >= model.writes;
        (0..self.processes.len()).any(is_due) || self.store.transactions.iter().any(is_overdue)
    }

    fn of_request(&self, model: &Takeover, process: usize, events: &mut Vec<Event>) {
        let it = &self.processes[process];
        let (Some(request), Some(control), None) = (it.request, it.session(Which::Control), it.cut)
        else {
            return;
        };
        if control.silent {
            events.extend(self.can_replace(process, Which::Control).then_some(Event::Abandon));
            return;
        }
        let waits = model.has(Defect::WaitsForFence)
            && matches!(request.statement, Statement::Raise { .. })
            && self.store.is_fence_held(model);
        let arrives = request.reply.is_none() && control.open && !waits;
        if arrives {
            events.push(Event::Serve);
        }
        if !it.runs() {
            return;
        }
        if request.reply.is_some() {
            events.push(Event::Reply);
        }
        if request.slow && !self.down {
            events.push(Event::Abandon);
        }
        if arrives && !request.slow && self.faults.delays > 0 {
            events.extend([Event::Delay, Event::DelayReply]);
        }
    }

    fn of_sessions(&self, model: &Takeover, process: usize, events: &mut Vec<Event>) {
        let it = &self.processes[process];
        for which in [Which::Control, Which::Listener] {
            if it.can_notice(which) {
                events.push(Event::Notice(which));
            }
            let open = it.session(which).filter(|session| session.open);
            let may_close = |session: Session| self.may_close(model, process, session);
            if self.faults.closes > 0 && open.is_some_and(may_close) {
                events.push(Event::Close(which));
            }
        }
        let notices = it.runs() && it.cut.is_none();
        if self.faults.double_closes > 0 && (notices || model.closes == Closes::Any) {
            events.push(Event::CloseBoth);
        }
        // The server's timeout is at least the longest TTL of any lease with a liveness proof.
        let silence = if model.has(Defect::ShortServerTimeout) { 1 } else { TTL };
        let is_open = it.sessions.iter().flatten().any(|session| session.open);
        if is_open && it.cut.is_some_and(|units| units >= silence) {
            events.push(Event::TimeOut);
        }
    }

    /// Returns whether a new connection can show the client that this session is silent (T8).
    fn can_replace(&self, process: usize, which: Which) -> bool {
        let it = &self.processes[process];
        it.is_silent(which) && it.runs() && it.cut.is_none() && !self.down
    }

    fn of_silence(&self, model: &Takeover, process: usize, events: &mut Vec<Event>) {
        let it = &self.processes[process];
        if self.faults.silences > 0 && it.silence.is_none() && !self.down {
            events.push(Event::Silence);
        }
        if self.can_replace(process, Which::Listener) {
            events.push(Event::AbandonListener);
        }
        // Both ends keep a silent connection open for at least the TTL (P18).
        let timeout = if model.has(Defect::ShortClientTimeout) { 1 } else { TTL };
        let mut sessions = it.sessions.iter().flatten();
        let mut abandoned = self.abandoned.iter().filter(|it| it.process == process);
        let is_open = sessions.any(|it| it.silent && it.open) || abandoned.any(|it| it.silent);
        if is_open && it.silence >= Some(timeout) {
            events.push(Event::CloseSilent);
        }
    }

    fn of_process(&self, process: usize, events: &mut Vec<Event>) {
        let it = &self.processes[process];
        let faults = &self.faults;
        // No renewal is in flight when a release is sent (W6).
        let may_resign = it.acts() && it.request.is_none();
        let possible = [
            (faults.kills > 0, Event::Kill),
            (faults.cuts > 0 && it.cut.is_none(), Event::Cut),
            (it.cut.is_some(), Event::Heal),
            (faults.freezes > 0 && it.runs(), Event::Freeze),
            (it.run_state == RunState::Frozen, Event::Thaw),
            (faults.exits > 0 && it.runs() && it.acts(), Event::Exit),
            (it.run_state == RunState::Exited, Event::Finish),
            (faults.resigns > 0 && it.runs() && may_resign, Event::Resign),
        ];
        let possible = possible.into_iter().filter(|(is_possible, _)| *is_possible);
        events.extend(possible.map(|(_, event)| event));
    }

    fn of_transactions(&self, actions: &mut Vec<Action>) {
        for (transaction, it) in self.store.transactions.iter().enumerate() {
            if it.token != 0 {
                actions.push(Action::Commit { transaction });
                continue;
            }
            for (process, holder) in self.processes.iter().enumerate() {
                // The application only has tokens from terms that have started.
                let token = holder.latest;
                let is_known =
                    token != 0 && token <= self.elected && holder.run_state != RunState::Dead;
                let passes = self.store.fence.max(self.store.announced) <= token;
                // Each transaction begins at most once per unit, so that it cannot loop without
                // time passing.
                if is_known && passes && it.age > 0 {
                    actions.push(Action::Begin { transaction, process });
                }
            }
        }
    }

    /// Returns whether A-CLOSE lets the server close this session of a live process. The server
    /// must not close the second of the two sessions that hold the recorded liveness lock.
    fn may_close(&self, model: &Takeover, process: usize, session: Session) -> bool {
        let row = self.store.processes[process].filter(|row| !row.void);
        let proof = row.and_then(|row| row.lock);
        let is_proof = proof.is_some() && session.lock == proof;
        let is_second = self.processes[process].half_closed == proof;
        model.closes == Closes::Any || !(is_proof && is_second)
    }

    /// Returns whether a watcher can acquire the recorded liveness lock.
    fn can_mark_dead(&self, model: &Takeover, process: usize) -> bool {
        let row = self.store.processes[process].filter(|row| !row.dead && !row.void);
        let Some(row) = row.filter(|_| !self.down) else {
            return false;
        };
        if row.lock.is_none() {
            // The watcher started waiting while the row still listed a lock.
            return model.has(Defect::MarksDeadFromStaleRow);
        }
        let sessions = self.processes[process].sessions.iter().flatten();
        let mut open = sessions.filter(|session| session.open);
        let mut abandoned = self.abandoned.iter().filter(|it| it.process == process);
        !open.any(|session| session.lock == row.lock)
            && !abandoned.any(|session| session.lock == row.lock)
    }
}
