//! Applies actions to the model's state.

use super::actions::{Action, Event, Which};
use super::process::{Phase, Process, RunState};
use super::scope::{Closes, Defect, Takeover};
use super::store::{Reply, Statement, Transaction};
use super::{Abandoned, State, TURN};

impl State {
    pub(super) fn apply(&mut self, model: &Takeover, action: Action) -> Result<(), String> {
        match action {
            Action::Time => {
                self.check_before_time(model)?;
                self.store.pass(model);
                self.processes.iter_mut().for_each(Process::pass);
            }
            Action::Of(process, event) => self.apply_to(model, process, event),
            Action::ServeAbandoned(at) => {
                let process = self.abandoned[at].process;
                if let Some(statement) = self.abandoned[at].statement.take() {
                    self.serve(model, process, statement);
                }
                self.abandoned.retain(Abandoned::matters);
            }
            Action::Stop { crash } => {
                let faults = &mut self.faults;
                let left = if crash { &mut faults.crashes } else { &mut faults.restarts };
                *left -= 1;
                self.down = true;
                self.store.restart(model, crash);
                for process in 0..self.processes.len() {
                    self.end_sessions(model, process, true);
                }
            }
            Action::Start => self.down = false,
            Action::Begin { transaction, process } => {
                let token = self.processes[process].latest;
                self.store.transactions[transaction] = Transaction { token, age: 0 };
            }
            Action::Commit { transaction } => {
                let ended = std::mem::take(&mut self.store.transactions[transaction]);
                if ended.token < self.committed {
                    let broken = "FENCED: a transaction committed after one with a higher token";
                    return Err(broken.to_owned());
                }
                self.committed = ended.token;
            }
        }
        for (number, it) in self.processes.iter_mut().enumerate() {
            let mut abandoned = self.abandoned.iter().filter(|it| it.process == number);
            if !it.has_silent_session() && !abandoned.any(|it| it.silent) {
                it.silence = None;
            }
        }
        Ok(())
    }

    fn apply_to(&mut self, model: &Takeover, process: usize, event: Event) {
        self.faults.charge(event);
        let it = &mut self.processes[process];
        match event {
            Event::Serve | Event::DelayReply | Event::Delay | Event::Reply => {
                self.proceed(model, process, event);
            }
            Event::Abandon => self.replace(model, process, Which::Control),
            Event::AbandonListener => self.replace(model, process, Which::Listener),
            Event::Silence => {
                it.silence = Some(0);
                for session in it.sessions.iter_mut().flatten() {
                    // A close that is already on its way still arrives.
                    session.silent = session.open;
                }
            }
            Event::CloseSilent => {
                for session in it.sessions.iter_mut().flatten() {
                    session.open &= !session.silent;
                }
                (self.abandoned).retain(|it| it.process != process || !it.silent);
            }
            Event::Notice(which) => self.notice(model, process, which),
            Event::Close(which) => {
                if let Some(session) = &mut it.sessions[which as usize] {
                    session.open = false;
                    it.half_closed = session.lock.or(it.half_closed);
                }
            }
            Event::CloseBoth => {
                self.end_sessions(model, process, model.closes == Closes::Assumed);
            }
            Event::TimeOut => self.end_sessions(model, process, false),
            Event::Cut => it.cut = Some(0),
            Event::Heal => {
                it.cut = None;
                // Notifications sent during the partition arrive now.
                it.retry_in(0);
            }
            Event::Kill | Event::Finish => {
                self.abandon(process, Which::Control, false);
                self.close_abandoned(process);
                self.processes[process] = Process { run_state: RunState::Dead, ..Process::new() };
            }
            Event::Freeze => it.run_state = RunState::Frozen,
            Event::Thaw => it.run_state = RunState::Running,
            Event::Exit => {
                it.run_state = RunState::Exited;
                it.request = None;
                if model.has(Defect::ClosesWithRuntime) {
                    it.end_sessions();
                }
            }
            Event::Resign => {
                if let Phase::Holding(term) = it.phase {
                    it.phase = Phase::Releasing(term.token);
                    self.store.release_saw_no_waiters = self.store.queue.is_empty()
                        && model.has(Defect::SingleReleaseReadsQueueFirst);
                }
            }
            Event::MarkDead => self.mark_dead(model, process),
        }
    }

    /// Advances a process's request by executing its statement or delivering its reply.
    fn proceed(&mut self, model: &Takeover, process: usize, event: Event) {
        let Some(mut request) = self.processes[process].request else {
            return;
        };
        if event != Event::Delay && request.reply.is_none() {
            request.reply = Some(self.serve(model, process, request.statement));
        }
        let is_prompt = matches!(event, Event::Serve | Event::Reply);
        request.slow = !is_prompt;
        let reply = request.reply.filter(|_| is_prompt && self.processes[process].runs());
        self.processes[process].request = reply.is_none().then_some(request);
        if let Some(reply) = reply {
            self.handle_reply(model, process, request, reply);
        }
    }

    /// Executes a statement in the store.
    fn serve(&mut self, model: &Takeover, process: usize, statement: Statement) -> Reply {
        let store = &mut self.store;
        match statement {
            Statement::Withdraw { version } => store.report(model, process, version, None),
            Statement::Prove { version } => store.report(model, process, version, Some(version)),
            Statement::Acquire { floor } => {
                let reply = store.acquire(model, process, floor);
                if let (Reply::Granted(_), Some(lease)) = (reply, &mut store.lease) {
                    lease.unproven =
                        self.processes[process].survives && !model.has(Defect::SurvivorKeepsProof);
                }
                reply
            }
            Statement::Enqueue => store.enqueue(model, process),
            Statement::Renew { token } => store.renew(process, token),
            Statement::Raise { token } => store.raise(model, token),
            Statement::Release { token } => {
                let Some(waiters) = store.release(process, token) else {
                    return Reply::Rejected;
                };
                self.notify(&waiters);
                Reply::Done
            }
        }
    }

    /// Tells the first waiter to retry immediately, and the second to retry when the first one's
    /// reservation expires.
    fn notify(&mut self, waiters: &[usize]) {
        for (waiter, after) in waiters.iter().zip([0, TURN]) {
            let it = &mut self.processes[*waiter];
            let listener = it.session(Which::Listener);
            if it.cut.is_none() && listener.is_some_and(|it| it.open && !it.silent) {
                it.retry_in(after);
            }
        }
    }

    /// Marks a process as dead, and notifies the waiters for its lease. The lease itself remains in
    /// place until it is granted to another process.
    fn mark_dead(&mut self, model: &Takeover, process: usize) {
        if let Some(row) = &mut self.store.processes[process] {
            row.dead = true;
        }
        // Remove the process from the queue so that it doesn't delay other waiters.
        self.store.queue.retain(|waiter| *waiter != process);
        let lease = self.store.lease.as_mut();
        if let Some(lease) = lease.filter(|it| it.owner == process && !it.released) {
            if model.has(Defect::MarkingDeadEndsLeases) {
                lease.left = 0;
            }
            self.notify(&self.store.queue.clone());
        }
    }

    /// Closes both sessions on the server side. If `noticed` is set, a running client detects this
    /// immediately.
    fn end_sessions(&mut self, model: &Takeover, process: usize, noticed: bool) {
        self.abandoned.retain(|session| session.process != process);
        let it = &mut self.processes[process];
        it.end_sessions();
        if noticed && it.runs() && it.cut.is_none() {
            self.notice(model, process, Which::Control);
            self.notice(model, process, Which::Listener);
        }
    }

    /// Gives up on an unresponsive session, which stays open until the proof has been withdrawn.
    fn replace(&mut self, model: &Takeover, process: usize, which: Which) {
        self.abandon(process, which, !model.has(Defect::ClosesSilentSession));
        let it = &mut self.processes[process];
        it.must_withdraw = true;
        if let Some(term) = it.term() {
            term.paused |= model.has(Defect::PausesOnReplacement);
        }
    }

    /// Abandons a session. Its statement may still arrive. If `keep_open` is set, the client leaves
    /// the session open until its liveness proof has been withdrawn.
    fn abandon(&mut self, process: usize, which: Which, keep_open: bool) {
        let it = &mut self.processes[process];
        let request = it.request.take_if(|_| which == Which::Control);
        if let Some(session) = it.sessions[which as usize].take().filter(|it| it.open) {
            let pending = request.filter(|it| (it.slow || session.silent) && it.reply.is_none());
            self.abandoned.push(Abandoned {
                process,
                statement: pending.map(|request| request.statement),
                lock: session.lock.filter(|_| keep_open),
                silent: session.silent,
            });
            self.abandoned.retain(Abandoned::matters);
        }
    }

    /// Closes the client's abandoned sessions.
    pub(super) fn close_abandoned(&mut self, process: usize) {
        for session in &mut self.abandoned {
            if session.process == process {
                session.lock = None;
            }
        }
        self.abandoned.retain(Abandoned::matters);
    }
}
