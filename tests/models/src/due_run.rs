//! One due time of a spread schedule, whose lease is acquired early (J6) while the store loses
//! data (J3).
//!
//! The lease is abstract: it has at most one holder, as the [`lease`](crate::lease) and
//! [`quarantine`](crate::quarantine) models show. Another process can acquire it as soon as a term
//! ends, which covers handoffs and short quarantines. Processes keep no copy of the record between
//! terms, as if each were new.

use crate::Model;
use crate::explore::digest_of;

/// The TTL, in time units. The lease survives a shorter outage.
const TTL: u8 = 2;
const DUE: u8 = 3;
/// The due time plus jitter. Older processes use no jitter.
const START: u8 = DUE + 2;
/// Late enough for a run that the longest outage has delayed.
const END: u8 = START + TTL + 1;
const MAX_TERMS: u8 = 3;

/// What can go wrong, and what is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// The store loses data this many times. Processes stall and lose their lease at any point. The
    /// run must not start twice.
    Any(u8),
    /// The store is down once, for up to this many time units, and may lose data. Processes are
    /// healthy and prompt. The run must start exactly once.
    Outage(u8),
}

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A process that held the lease early keeps its plan for its next term.
    KeepsPlanAcrossTerms,
    /// A process marks the record as intact after its term has ended.
    VouchesAfterTerm,
    /// A new leader ignores data loss if its predecessor released the lease.
    TrustsHandoff,
    /// A new leader ignores data loss that happened during the jitter.
    JitterNarrowsWindow,
    /// A new leader checks for data loss before it reads the record.
    ChecksBeforeLoading,
    /// The store keeps its identity when it loads a snapshot.
    RestoreKeepsIdentity,
    /// The run starts before the store has confirmed the record.
    StartsUnconfirmed,
    /// The lease is acquired when the run should start, as in version 0.1.2.
    AcquiresAtStart,
    /// The lease is acquired one TTL before the jittered start, instead of before the due time.
    LeadCountsFromStart,
    /// The lease is acquired less than a TTL before the due time.
    LeadIsShort,
    /// A holder gives up the run after data loss, although it kept the lease.
    HolderDistrustsItself,
}

/// The model's parameters.
#[derive(Debug, Clone)]
pub struct DueRun {
    /// Which processes run version 0.1.2, which only acquires the lease to change the record.
    pub older: [bool; 2],
    /// The faults and the property.
    pub faults: Faults,
    /// The planted bug, if any.
    pub defect: Option<Defect>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Run {
    #[default]
    Pending,
    Started,
    Unknown,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Record {
    run: Run,
    /// The store identity that the record accounts for.
    identity: u8,
}

/// What a failover can roll back.
#[derive(Debug, Clone, Copy, Default, Hash)]
struct Data {
    record: Record,
    fence: u8,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Identity {
    number: u8,
    since: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Phase {
    #[default]
    Standby,
    Acquired,
    /// The process has read one of the record and the identity.
    Loading,
    Leading,
    /// The store has confirmed that the run is starting.
    Starting,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Process {
    phase: Phase,
    token: u8,
    plan: Option<Record>,
    seen: Identity,
    /// A save that is in flight, and its token.
    save: Option<(Record, u8)>,
}

/// The store, its earlier copy and the processes.
#[derive(Debug, Clone, Default, Hash)]
pub struct State {
    data: Data,
    copy: Option<Data>,
    identity: Identity,
    down_since: Option<u8>,
    store_faults: u8,
    terms: u8,
    was_released: bool,
    processes: [Process; 2],
    starts: u8,
    now: u8,
}

/// One step. The number is the index of a process.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// One time unit passes.
    Tick,
    /// The process acquires the lease.
    Acquire(usize),
    /// The new leader reads the record.
    Load(usize),
    /// The new leader reads the store's identity, and applies J3.
    Recover(usize),
    /// The leader rereads the identity, decides whether to start the run, and sends the record.
    Save(usize),
    /// The process's save reaches the store.
    Deliver(usize),
    /// The leader starts the run.
    Start(usize),
    /// The leader releases the lease.
    Release(usize),
    /// The leader loses the lease.
    Lapse(usize),
    /// A replica or a backup captures the data.
    Copy,
    /// The store stops responding.
    Stop,
    /// The store continues with all of its data, under a new identity.
    Restart,
    /// The store continues with the copy.
    RollBack,
    /// The store continues with no data.
    Wipe,
}

impl DueRun {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    fn start_time(&self, at: usize) -> u8 {
        if self.older[at] { DUE } else { START }
    }

    fn acquire_time(&self, at: usize) -> u8 {
        match self.defect {
            _ if self.older[at] => DUE,
            Some(Defect::AcquiresAtStart) => START,
            Some(Defect::LeadCountsFromStart) => START - TTL,
            Some(Defect::LeadIsShort) => DUE - 1,
            _ => DUE - TTL,
        }
    }

    /// Returns the step that the protocol requires of a process now, if any.
    fn next_step(&self, state: &State, at: usize) -> Option<Action> {
        let (process, stored) = (&state.processes[at], state.data.record);
        if process.save.is_some() {
            return Some(Action::Deliver(at));
        }
        match process.phase {
            Phase::Standby => {
                // Processes of the same version are interchangeable, so the first one goes first.
                if state.terms == 0 && self.older[..at].contains(&self.older[at]) {
                    return None;
                }
                let is_free = state.processes.iter().all(|it| it.phase == Phase::Standby);
                let is_time = stored.run == Run::Pending && state.now >= self.acquire_time(at);
                // A slow process acts on what it read long ago, so it can acquire at any time.
                let has_work = is_time
                    || stored.identity != state.identity.number
                    || matches!(self.faults, Faults::Any(_));
                (is_free && has_work && state.terms < MAX_TERMS).then_some(Action::Acquire(at))
            }
            Phase::Acquired => Some(Action::Load(at)),
            Phase::Loading => Some(Action::Recover(at)),
            Phase::Leading => {
                let plan = self.advance(state, at)?;
                if plan != stored {
                    return Some(Action::Save(at));
                }
                let holds = plan.run == Run::Pending && state.now >= self.acquire_time(at);
                (!holds).then_some(Action::Release(at))
            }
            Phase::Starting => Some(Action::Start(at)),
        }
    }

    fn load(&self, state: &mut State, at: usize) {
        let process = &mut state.processes[at];
        process.phase = Phase::Loading;
        if self.has(Defect::ChecksBeforeLoading) {
            process.seen = state.identity;
        } else {
            state.data.fence = state.data.fence.max(process.token);
            process.plan = Some(state.data.record);
        }
    }

    /// Gives up the run if another process may have started it before the store lost data (J3).
    fn recover(&self, state: &mut State, at: usize) {
        let process = &mut state.processes[at];
        let seen = std::mem::take(&mut process.seen);
        let (mut plan, identity) = match process.plan {
            Some(plan) if !self.has(Defect::ChecksBeforeLoading) => (plan, state.identity),
            _ => (state.data.record, seen),
        };
        let earliest =
            if self.has(Defect::JitterNarrowsWindow) { self.start_time(at) } else { DUE };
        let is_excused = self.has(Defect::TrustsHandoff) && state.was_released;
        if plan.identity != identity.number && earliest <= identity.since && !is_excused {
            plan.give_up();
        }
        plan.identity = identity.number;
        (process.phase, process.plan) = (Phase::Leading, Some(plan));
    }

    /// Returns the record that a leader would save now. No other process can have started the run
    /// during its term, so the record accounts for any data loss since the term began.
    fn advance(&self, state: &State, at: usize) -> Option<Record> {
        let mut plan = state.processes[at].plan?;
        let is_in_doubt = plan.identity != state.identity.number && DUE <= state.identity.since;
        if is_in_doubt && self.has(Defect::HolderDistrustsItself) {
            plan.give_up();
        }
        plan.identity = state.identity.number;
        if plan.run == Run::Pending && state.now >= self.start_time(at) {
            plan.run = Run::Started;
        }
        Some(plan)
    }

    fn save(&self, state: &mut State, at: usize) {
        let record = self.advance(state, at);
        let process = &mut state.processes[at];
        state.data.fence = state.data.fence.max(process.token);
        process.save = record.map(|record| (record, process.token));
        if self.has(Defect::StartsUnconfirmed) {
            process.confirm();
        }
    }

    fn deliver(state: &mut State, at: usize) {
        let process = &mut state.processes[at];
        if let Some((record, token)) = process.save
            && token == state.data.fence
        {
            state.data.record = record;
            process.confirm();
        }
        process.save = None;
    }

    fn end_term(&self, state: &mut State, at: usize) {
        let process = &mut state.processes[at];
        let remembers =
            self.has(Defect::KeepsPlanAcrossTerms) || self.has(Defect::VouchesAfterTerm);
        let plan = process.plan.filter(|_| process.phase == Phase::Leading);
        process.plan = plan.filter(|_| remembers);
        process.phase = Phase::Standby;
        if !remembers {
            process.token = 0;
        }
        process.seen = Identity::default();
    }

    fn replace_data(&self, state: &mut State, data: Data) {
        (state.data, state.down_since) = (data, None);
        state.store_faults += 1;
        if !matches!(self.faults, Faults::Any(limit) if state.store_faults < limit) {
            state.copy = None;
        }
        if !self.has(Defect::RestoreKeepsIdentity) {
            state.identity = Identity { number: state.store_faults, since: state.now };
        }
    }

    fn tick(&self, state: &mut State) -> Result<(), String> {
        state.now = match self.faults {
            // Without a deadline for the lease, the times in between make no difference.
            Faults::Any(_) => [DUE, START].into_iter().find(|at| *at > state.now).unwrap_or(END),
            Faults::Outage(_) => state.now + 1,
        };
        if state.down_since.is_some_and(|at| state.now - at >= TTL) {
            (0..state.processes.len()).for_each(|at| self.end_term(state, at));
        }
        if state.now < END {
            return Ok(());
        }
        if matches!(self.faults, Faults::Outage(_)) && state.starts == 0 {
            return Err("DUE-RUN-KEPT: the run never started".into());
        }
        *state = State { now: END, ..State::default() };
        Ok(())
    }

    fn losses(state: &State) -> impl Iterator<Item = Action> {
        let roll_back = state.copy.map(|_| Action::RollBack);
        [Action::Restart, Action::Wipe].into_iter().chain(roll_back)
    }

    fn add_any_fault(&self, state: &State, limit: u8, actions: &mut Vec<Action>) {
        actions.push(Action::Tick);
        for (at, process) in state.processes.iter().enumerate() {
            if process.phase != Phase::Standby {
                actions.extend([Action::Release(at), Action::Lapse(at)]);
            } else if self.has(Defect::VouchesAfterTerm) && process.plan.is_some() {
                actions.push(Action::Save(at));
            }
        }
        if state.store_faults < limit {
            actions.extend(state.copy.is_none().then_some(Action::Copy));
            actions.extend(Self::losses(state));
        }
    }
}

impl Record {
    fn give_up(&mut self) {
        if self.run == Run::Pending {
            self.run = Run::Unknown;
        }
    }
}

impl Process {
    /// Handles the confirmation of a save, unless its term has ended.
    fn confirm(&mut self) {
        let (Some((record, token)), Some(plan)) = (self.save, self.plan) else {
            return;
        };
        if self.phase == Phase::Leading && token == self.token {
            self.plan = Some(record);
            if (plan.run, record.run) == (Run::Pending, Run::Started) {
                self.phase = Phase::Starting;
            }
        }
    }
}

impl Model for DueRun {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State::default()
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        if state.now == END {
            return vec![Action::Tick];
        }
        let steps = (0..state.processes.len()).filter_map(|at| self.next_step(state, at));
        let mut actions: Vec<_> = steps.filter(|_| state.down_since.is_none()).collect();
        match (self.faults, state.down_since) {
            (Faults::Any(limit), _) => {
                let starting = state.processes.iter().enumerate();
                let mut starting = starting.filter(|(_, it)| it.phase == Phase::Starting);
                let unconfirmed = starting.find(|(_, it)| it.save.is_some());
                actions.extend(unconfirmed.map(|(at, _)| Action::Start(at)));
                self.add_any_fault(state, limit, &mut actions);
            }
            (Faults::Outage(limit), Some(since)) => {
                actions.extend((state.now - since < limit).then_some(Action::Tick));
                actions.extend(Self::losses(state));
            }
            (Faults::Outage(_), None) => {
                actions.extend(actions.is_empty().then_some(Action::Tick));
                if state.store_faults == 0 && state.now <= START {
                    actions.push(Action::Stop);
                    actions.extend(state.copy.is_none().then_some(Action::Copy));
                }
            }
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Tick if state.now == END => {}
            Action::Tick => return self.tick(state),
            Action::Acquire(at) => {
                state.terms += 1;
                let process = &mut state.processes[at];
                let keeps_plan = self.has(Defect::KeepsPlanAcrossTerms) && process.plan.is_some();
                process.token = state.terms;
                process.phase = if keeps_plan { Phase::Leading } else { Phase::Acquired };
            }
            Action::Load(at) => self.load(state, at),
            Action::Recover(at) => self.recover(state, at),
            Action::Save(at) => self.save(state, at),
            Action::Deliver(at) => Self::deliver(state, at),
            Action::Start(at) => {
                state.processes[at].phase = Phase::Leading;
                state.starts += 1;
                if state.starts > 1 {
                    return Err(format!("STARTS-ONCE: process {at} repeated the run"));
                }
            }
            Action::Release(at) | Action::Lapse(at) => {
                state.was_released =
                    self.has(Defect::TrustsHandoff) && matches!(action, Action::Release(_));
                self.end_term(state, at);
            }
            Action::Copy => state.copy = Some(state.data),
            Action::Stop => state.down_since = Some(state.now),
            Action::Restart => self.replace_data(state, state.data),
            Action::RollBack => self.replace_data(state, state.copy.unwrap_or_default()),
            Action::Wipe => self.replace_data(state, Data::default()),
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        digest_of(state)
    }

    /// Progress is checked when the time runs out.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, action: &Self::Action) -> u16 {
        u16::from(matches!(action, Action::Tick))
    }
}
