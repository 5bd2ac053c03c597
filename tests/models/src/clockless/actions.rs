//! The actions that are enabled in each state, including faults.

use super::config::{Assumption, Clockless, Fault, Opening, Workload};
use super::state::{ASSIGNMENT, HELD, Identity, Phase, Request, Seen, State, TTL, Task, revision};
use super::{identity, reduce};
use crate::Model;

/// One step of a run. A phase is the step before which the request stalls.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    Tick,
    Send(u8, Request, Option<Phase>),
    /// The stalled request with this index continues.
    Resume(usize, Option<Phase>),
    /// The store receives a stalled write, but the response is lost.
    LoseResponse(usize),
    /// The process reads the identity for its watch or for another record.
    ReadIdentity(u8),
    EndQuarantine(u8),
    ForeignAcquire,
    ForeignRelease,
    Backup,
    /// The number is the process to restart or the key to delete.
    Inject(Fault, u8),
}

impl Model for Clockless {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let identity = Identity { id: 1, ..Identity::default() };
        let mut state = State { identity: Some(identity), identities: 1, ..State::default() };
        for at in 0..self.processes {
            self.connect(&mut state, at);
        }
        let opening: &[Action] = match self.opening {
            Opening::Any => &[],
            Opening::LostJoin => &[
                Action::Send(0, Request::Join, Some(Phase::Swap)),
                Action::LoseResponse(0),
                Action::Send(0, Request::Assign, None),
            ],
            Opening::DelayedAssignment => &[
                Action::Send(1, Request::Assign, Some(Phase::Swap)),
                Action::Send(0, Request::Join, None),
                Action::Send(0, Request::Assign, None),
                Action::Send(0, Request::LoadAssignment(None), None),
            ],
        };
        for action in opening {
            assert_eq!(self.act(&mut state, action), Ok(()));
        }
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = Vec::with_capacity(32);
        actions.push(Action::Tick);
        if self.is_final(state) {
            return actions;
        }
        for (at, process) in (0..self.processes).zip(&state.processes) {
            for request in self.requests(state, at) {
                let stalls = self.stall_points(state, Task::new(at, request));
                actions.extend(stalls.map(|stall| Action::Send(at, request, stall)));
            }
            actions.push(Action::ReadIdentity(at));
            let known = process.identity;
            let is_over =
                |it: Identity| it.id == known.id && it.quarantine > 0 && known.quarantine == 0;
            actions
                .extend(state.identity.is_some_and(is_over).then_some(Action::EndQuarantine(at)));
        }
        for (index, task) in state.stalled.iter().enumerate() {
            if task.phase != Phase::Abandoned {
                actions.extend(
                    self.stall_points(state, *task).map(|stall| Action::Resume(index, stall)),
                );
            }
            if matches!(task.phase, Phase::Swap | Phase::Abandoned) {
                actions.push(Action::LoseResponse(index));
            }
        }
        if self.workload == Workload::SharedLease && state.writes < self.writes {
            actions.push(Action::ForeignAcquire);
            actions.extend((state.foreign_trust > 0).then_some(Action::ForeignRelease));
        }
        self.add_faults(state, &mut actions);
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Tick => {
                for at in 0..self.processes {
                    if state.process(at).term.trust == 1 {
                        self.end_term(state, at);
                    }
                }
                state.tick();
            }
            Action::Send(at, request, stall) => self.run(state, Task::new(at, request), stall)?,
            Action::Resume(index, stall) => {
                let task = state.stalled.remove(index);
                self.run(state, task, stall)?;
            }
            Action::LoseResponse(index) => {
                let task = state.stalled.remove(index);
                self.swap(state, &task);
            }
            Action::ReadIdentity(at) => {
                self.read_identity(state, at);
            }
            Action::EndQuarantine(at) => identity::update(state, at, 0),
            Action::ForeignAcquire => self.run_foreign(state, TTL)?,
            Action::ForeignRelease => self.run_foreign(state, 0)?,
            Action::Backup => state.backup = Some(state.records),
            Action::Inject(fault, target) => self.inject(state, fault, target),
        }
        reduce::clear_unused(state);
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        if self.is_final(state) { 0 } else { state.digest() }
    }

    /// This model only checks safety, because a run stops writing when its budget is spent.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(matches!(action, Action::Tick))
    }
}

impl Clockless {
    /// Returns the requests that a process can start.
    fn requests(&self, state: &State, at: u8) -> Vec<Request> {
        let process = &state.processes[usize::from(at)];
        let (term, mut requests) = (process.term, Vec::with_capacity(8));
        let mut allow = |request, condition: bool| requests.extend(condition.then_some(request));
        for key in [HELD, ASSIGNMENT] {
            // A record's events arrive in order.
            let is_blocked = state
                .stalled
                .iter()
                .any(|it| (it.process, it.request) == (at, Request::Watch(key)));
            let is_used = key == HELD || self.workload == Workload::Shard;
            allow(Request::Watch(key), is_used && !is_blocked);
        }
        let is_trusted = term.trust > 0;
        if self.workload == Workload::Shard {
            let is_member = at == 0;
            let under = term.unverified.map(|it| it.0);
            allow(Request::Join, is_member && !is_trusted && !state.has_membership_ended);
            allow(Request::Heartbeat, is_member && is_trusted);
            allow(Request::LoadAssignment(under), !is_member || is_trusted);
            allow(Request::Assign, !is_member || term.claim.is_some());
            let is_member_owner =
                process.mirror[ASSIGNMENT].is_some_and(|it| it.record.holder == Some(0));
            allow(Request::EndMember, !is_member && is_member_owner && !process.knows_ended);
            return requests;
        }
        allow(Request::Acquire, !is_trusted && !self.is_symmetric(state, at));
        if let Some(token) = term.token {
            allow(Request::Renew(token), is_trusted);
            allow(Request::RenewUntrusted(token), !is_trusted);
            allow(Request::Release(token), true);
        }
        if self.workload == Workload::LeaseWithCleanup
            && process.identity.quarantine == 0
            && let Some(Seen { record, left: 0 }) = process.mirror[HELD]
        {
            allow(Request::MarkFree, record.held_for > 0);
            allow(Request::Remove, record.held_for == 0);
        }
        requests
    }

    /// Returns `None`, and each step before which a request can stall if it runs now.
    fn stall_points(&self, state: &State, mut task: Task) -> impl Iterator<Item = Option<Phase>> {
        let mut phases = Vec::new();
        if state.stalls < self.stalls {
            let mut state = state.clone();
            while let Some(next) = self.step(&mut state, &mut task) {
                task.phase = next;
                // Stalling before a load is like starting later, with a shorter trust window.
                let may_stall =
                    next == Phase::Swap || (next != Phase::Load && !self.only_swaps_stall);
                phases.extend(may_stall.then_some(next));
            }
        }
        std::iter::once(None).chain(phases.into_iter().map(Some))
    }

    fn add_faults(&self, state: &State, actions: &mut Vec<Action>) {
        let Some(&fault) = self.faults.get(usize::from(state.faults)) else {
            return;
        };
        let is_shared = self.workload == Workload::SharedLease;
        if fault != Fault::Restart && is_shared && self.assumes(Assumption::NoForeignElector) {
            return;
        }
        let is_witnessed = |key: usize| {
            let newest = state.records[key].map(|it| it.revision);
            let mut processes = state.processes.iter().take(self.processes.into());
            let needs_current =
                key == ASSIGNMENT && newest.is_some() && self.assumes(Assumption::WitnessIsCurrent);
            processes.all(|it| {
                let is_current = !it.predates_identity[key]
                    && state.identity.is_some_and(|stored| stored.id == it.identity.id);
                revision(it.mirror[key]) == newest && (is_current || !needs_current)
            }) || !self.assumes(Assumption::LossIsWitnessed)
        };
        let inject = |target| Action::Inject(fault, target);
        match fault {
            Fault::Restore | Fault::Rollback if state.backup.is_none() => {
                actions.push(Action::Backup);
            }
            Fault::Restart => {
                let is_unnoticed =
                    state.identity.is_some_and(|it| Some(it.id) == state.kept_identity);
                if !is_unnoticed || !self.assumes(Assumption::NoNewProcess) {
                    actions.extend((0..self.processes).map(inject));
                }
            }
            Fault::Rollback => {
                actions.extend((is_witnessed(HELD) && is_witnessed(ASSIGNMENT)).then(|| inject(0)));
            }
            Fault::DeleteRecord => {
                let may_delete = |key: usize| state.records[key].is_some() && is_witnessed(key);
                actions.extend((0..2_u8).filter(|key| may_delete((*key).into())).map(inject));
            }
            Fault::Wipe | Fault::Restore | Fault::DeleteIdentity => actions.push(inject(0)),
        }
    }

    fn inject(&self, state: &mut State, fault: Fault, target: u8) {
        state.faults += 1;
        let backup = state.backup.take().unwrap_or_default();
        match fault {
            Fault::Restart => {
                self.end_term(state, target);
                state.cancel(target, |_| true);
                self.connect(state, target);
            }
            Fault::Wipe => (state.records, state.identity) = ([None; 2], None),
            Fault::Restore => (state.records, state.identity) = (backup, None),
            Fault::Rollback => state.records = backup,
            Fault::DeleteRecord => state.records[usize::from(target)] = None,
            Fault::DeleteIdentity => state.identity = None,
        }
        if matches!(fault, Fault::Rollback | Fault::DeleteRecord) {
            state.kept_identity = state.identity.map(|it| it.id);
        }
    }
}
