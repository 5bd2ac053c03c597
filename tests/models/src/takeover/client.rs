//! How a process reacts to a lost session, a reply, or a deadline.

use super::actions::Which;
use super::process::{Phase, Request, Session};
use super::scope::{Defect, Takeover};
use super::store::{Reply, Statement};
use super::{State, TTL};

impl State {
    /// Reconnects, starts the term's work if possible, and sends the next statement.
    pub(super) fn settle(&mut self, model: &Takeover, process: usize) -> Result<(), String> {
        let it = &mut self.processes[process];
        if !it.runs() {
            return Ok(());
        }
        if it.cut.is_none() {
            self.connect(model, process);
        }
        self.begin(model, process)?;
        self.processes[process].send(model);
        Ok(())
    }

    fn connect(&mut self, model: &Takeover, process: usize) {
        let it = &mut self.processes[process];
        if self.down {
            if let Some(term) = it.term().filter(|_| model.has(Defect::ResumesOnAnyFailedConnect)) {
                term.paused = false;
            }
            return;
        }
        if it.session(Which::Control).is_none() {
            it.sessions[Which::Control as usize] = Some(Session::NEW);
            it.must_withdraw = true;
            if let Some(term) = it.term() {
                term.renew = true;
                term.paused &= !model.has(Defect::ActsBeforeRenewal);
            }
        }
        if it.session(Which::Listener).is_none() {
            it.sessions[Which::Listener as usize] = Some(Session::NEW);
            // A notification may have been lost when the previous listener disconnected.
            it.retry_in(0);
        }
    }

    /// Starts the term's work once the lease is trusted and the fence is raised.
    fn begin(&mut self, model: &Takeover, process: usize) -> Result<(), String> {
        let Some(term) = self.processes[process].term() else {
            return Ok(());
        };
        let fenced = term.fenced || model.has(Defect::ActsUnfenced);
        if term.begun || !fenced || term.left == 0 || term.paused {
            return Ok(());
        }
        if term.token <= self.elected {
            return Err("TOKENS-RISE: the new term's token did not increase".to_owned());
        }
        term.begun = true;
        self.elected = term.token;
        Ok(())
    }

    /// Handles a reply.
    pub(super) fn handle_reply(
        &mut self,
        model: &Takeover,
        process: usize,
        request: Request,
        reply: Reply,
    ) {
        let from_reply = model.has(Defect::TrustFromReply);
        let age = if from_reply { 0 } else { request.age };
        let trust = TTL.saturating_sub(age);
        let it = &mut self.processes[process];
        match (request.statement, it.phase) {
            (Statement::Withdraw { .. }, _) => self.withdrawn(process),
            (Statement::Acquire { .. }, Phase::Acquiring) => match reply {
                Reply::Granted(grant) => it.granted(grant, trust),
                _ => it.phase = Phase::Enqueuing,
            },
            (Statement::Enqueue, Phase::Enqueuing) => {
                it.phase = match reply {
                    // Measure from when the request was sent, because the reply may have been
                    // delayed.
                    Reply::Held(left) => Phase::Waiting(left.saturating_sub(request.age)),
                    _ => Phase::Acquiring,
                }
            }
            (Statement::Release { .. }, Phase::Releasing(_)) => it.phase = Phase::Acquiring,
            (Statement::Renew { token }, Phase::Holding(term)) if token == term.token => {
                it.renewed(reply, trust);
            }
            (Statement::Raise { token }, Phase::Holding(mut term)) if token == term.token => {
                term.fenced = reply == Reply::Done;
                term.raise = false;
                it.phase = Phase::Holding(term);
            }
            // A stale reply from an earlier phase.
            _ => {}
        }
    }

    /// Handles confirmation that the liveness proof was withdrawn. Only now is it safe to release
    /// the old lock and close abandoned sessions.
    fn withdrawn(&mut self, process: usize) {
        let it = &mut self.processes[process];
        it.must_withdraw = false;
        it.proof = None;
        it.half_closed = None;
        it.unlock();
        self.close_abandoned(process);
    }

    /// Handles a session that the server has closed.
    pub(super) fn notice(&mut self, model: &Takeover, process: usize, which: Which) {
        let it = &mut self.processes[process];
        it.sessions[which as usize] = None;
        if which == Which::Control {
            it.request = None;
        }
        it.must_withdraw = true;
        if model.has(Defect::UnlocksEarly) {
            it.unlock();
        }
        if !self.proves(process)
            && !self.processes[process].survives
            && let Some(term) = self.processes[process].term()
        {
            term.paused |= !model.has(Defect::NeverPauses);
        }
    }

    /// Returns whether the client can assume that no watcher has marked it as dead.
    fn proves(&self, process: usize) -> bool {
        let it = &self.processes[process];
        let mut sessions = it.sessions.iter().flatten();
        let mut abandoned = self.abandoned.iter().filter(|it| it.process == process);
        it.proof.is_none()
            || sessions.any(|session| session.lock == it.proof)
            || abandoned.any(|session| session.lock == it.proof)
            // The backend pauses here as well (P17). The model does not, in order to show why I1 is
            // needed.
            || self.down
    }
}
