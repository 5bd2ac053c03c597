//! The steps of a request, as in the kit's compare-and-swap loop.

use super::config::{Clockless, Defect};
use super::identity;
use super::rules::Decision;
use super::state::{Phase, Record, Request, Seen, State, TTL, Task, revision};

impl Task {
    pub(super) fn new(process: u8, request: Request) -> Self {
        let opens_window = request.belongs_to_term();
        Self {
            process,
            request,
            phase: Phase::Begin,
            claim: None,
            window: if opens_window { TTL } else { 0 },
            view: None,
            identity: 0,
            write: None,
            is_shortcut: false,
            has_raced: false,
        }
    }
}

impl Clockless {
    /// Runs a request until it ends, or stalls it when it reaches `stall`.
    pub(super) fn run(
        &self,
        state: &mut State,
        mut task: Task,
        stall: Option<Phase>,
    ) -> Result<(), String> {
        while task.phase != Phase::Return {
            let Some(next) = self.step(state, &mut task) else {
                return Ok(());
            };
            task.phase = next;
            if stall == Some(next) {
                state.stalls += 1;
                state.stalled.push(task);
                return Ok(());
            }
        }
        self.on_success(state, &task)
    }

    /// Takes one step and returns the next, or `None` if the request ends with nothing to report.
    pub(super) fn step(&self, state: &mut State, task: &mut Task) -> Option<Phase> {
        let (at, key) = (task.process, task.request.key());
        match task.phase {
            Phase::Begin => self.begin(state, task),
            Phase::Load
                if self.reads_identity_first
                    && !matches!(
                        task.request,
                        Request::Release(_) | Request::LoadAssignment(_)
                    ) =>
            {
                let process = state.process(at);
                (task.identity, task.view) = (process.identity.id, process.mirror[key]);
                (task.is_shortcut, task.write) = (false, None);
                self.read_identity(state, at);
                Some(Phase::LateLoad)
            }
            Phase::LateLoad => {
                let cached = std::mem::replace(&mut task.view, self.load(state, at, key));
                let is_new = revision(cached) != revision(task.view);
                let is_doubtful = task.view.is_some_and(|it| {
                    it.record.identity != task.identity || (is_new && Seen::new(it.record).left > 0)
                });
                if state.process(at).identity.id != task.identity {
                    Some(Phase::Load)
                } else if is_doubtful || state.process(at).is_suspect() {
                    Some(Phase::ReadIdentity)
                } else {
                    self.prepare(state, task)
                }
            }
            Phase::Load => {
                task.is_shortcut = false;
                task.identity = state.process(at).identity.id;
                (task.view, task.write) = (self.load(state, at, key), None);
                if matches!(task.request, Request::Release(_)) && !state.process(at).is_suspect() {
                    return self.prepare(state, task);
                }
                Some(Phase::ReadIdentity)
            }
            Phase::ReadIdentity => {
                if self.read_identity(state, at).id != task.identity {
                    return Some(Phase::Load);
                }
                self.prepare(state, task)
            }
            Phase::Swap if self.swap(state, task) => task.write.map(|_| Phase::Response),
            // Any other retry is equivalent to a new request.
            Phase::Swap => task.is_shortcut.then_some(Phase::Load),
            Phase::Response => {
                let is_mirrored = self.on_swapped(state, task);
                task.has_raced = false;
                if task.request == Request::Assign && self.has(Defect::BackdatesOwnSwap) {
                    state.process(at).seen_at_read = revision(task.write);
                }
                if matches!(task.request, Request::Release(_) | Request::MarkFree) {
                    return None;
                }
                if task.is_shortcut || self.has(Defect::SkipsConfirmation) {
                    return Some(Phase::Return);
                }
                if !is_mirrored && !self.has(Defect::SkipsReload) {
                    self.load(state, at, key);
                }
                Some(Phase::Confirm)
            }
            // Y2.
            Phase::Confirm => {
                let identity = self.read_identity(state, at);
                let is_overtaken = task.request == Request::Acquire
                    && task.view.is_none()
                    && task.write?.record.token <= identity.high_water;
                let is_blocked = task.request == Request::Acquire && state.process(at).lost_for > 0;
                (identity.id == task.identity && !is_overtaken && !is_blocked)
                    .then_some(Phase::Return)
            }
            Phase::Event => {
                self.on_event(state, task);
                None
            }
            Phase::Return | Phase::Abandoned => None,
        }
    }

    /// Applies a write to the store. Returns `false` on a conflict.
    pub(super) fn swap(&self, state: &mut State, task: &Task) -> bool {
        let stored = &mut state.records[task.request.key()];
        let matches = stored.map(|it| it.revision) == revision(task.view)
            || (stored.is_none() && self.has(Defect::StaleSwapCreates));
        if matches {
            *stored = task.write.map(|it| it.record);
        }
        matches
    }

    fn begin(&self, state: &mut State, task: &mut Task) -> Option<Phase> {
        let at = task.process;
        task.view = state.process(at).mirror[task.request.key()];
        match task.request {
            Request::Watch(key) => {
                task.view = state.records[key].map(|record| Seen { record, left: 0 });
                Some(Phase::Event)
            }
            Request::MarkFree => self.prepare(state, task),
            Request::Remove => {
                let (found, token) = (self.read_identity(state, at), task.view?.record.token);
                if found.quarantine > 0 {
                    return None;
                }
                if found.high_water < token && !self.has(Defect::NoHighWater) {
                    identity::update(state, at, token);
                }
                Some(Phase::Swap)
            }
            Request::Renew(_) => Some(self.try_shortcut(state, task)),
            Request::Release(_) => {
                task.claim = state.process(at).term.claim;
                self.end_term(state, at);
                Some(self.try_shortcut(state, task))
            }
            Request::Heartbeat => {
                if !state.process(at).is_identity_recent && !self.has(Defect::StaleIdentity) {
                    self.read_identity(state, at);
                }
                Some(self.try_shortcut(state, task))
            }
            Request::EndMember if self.has(Defect::SkipsTombstone) => {
                state.process(at).knows_ended |= task.view?.left == 0;
                None
            }
            Request::Acquire
            | Request::RenewUntrusted(_)
            | Request::Join
            | Request::EndMember
            | Request::Assign
            | Request::LoadAssignment(_) => Some(Phase::Load),
        }
    }

    /// Bases the swap on the mirror if possible.
    fn try_shortcut(&self, state: &mut State, task: &mut Task) -> Phase {
        let process = state.process(task.process);
        task.identity = process.identity.id;
        task.is_shortcut = !process.is_suspect()
            && task.view.is_some_and(|it| it.record.identity == task.identity)
            && self.prepare(state, task).is_some();
        if task.is_shortcut { Phase::Swap } else { Phase::Load }
    }

    /// Applies the request's rule, and builds the header of the resulting write.
    fn prepare(&self, state: &mut State, task: &mut Task) -> Option<Phase> {
        let body = match self.decide(state, task) {
            Decision::Accept => return Some(Phase::Return),
            Decision::Write(body) if state.writes < self.writes => body,
            Decision::Write(_) | Decision::Reject => return None,
        };
        state.writes += 1;
        state.clock += u8::from(task.request == Request::Acquire);
        state.highest_written = state.highest_written.max(body.token);
        let (revision, process) = (state.writes, state.process(task.process));
        if matches!(task.request, Request::Acquire | Request::Join) && process.term.claim.is_none()
        {
            process.term.claim = body.holder;
            if task.request == Request::Acquire {
                process.term.first_window = task.window;
            }
        }
        let is_intervention = matches!(task.request, Request::EndMember | Request::MarkFree);
        task.has_raced = false;
        task.write = Some(Seen::new(Record {
            revision,
            value: revision,
            lineage: task.view.map_or(revision, |it| it.record.lineage),
            sequence: body.sequence + 1,
            identity: if is_intervention { body.identity } else { task.identity },
            lead: process.lead,
            foreign_ttl: None,
            ..body
        }));
        Some(Phase::Swap)
    }
}
