//! One due time that passes before the store gets a new identity, and the outage reports that decide
//! whether its run may still start (J11).
//!
//! A term is one step, because [`due_run`](crate::due_run) covers its details. A process that is
//! dead, frozen or partitioned simply takes no steps, and its membership can expire at any time.
//! Processes keep no copy of the record, and may start the run even without a membership.
//!
//! The store can lose the run together with every trace of a *stranger*, a process that none of the
//! remaining members has seen. No rule can detect that, so it only counts as a violation with
//! [`Faults::Strangers`]. J11's time limits make it less likely, and aren't modeled.

use crate::Model;
use crate::explore::digest_of;

/// A set of processes, with one bit for each.
type Set = u8;

/// The first two processes start as members. A third can join at any time.
const FOUNDERS: Set = 0b11;

/// What can go wrong, and what is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// The store loses data this many times. The run must not start twice, unless a stranger
    /// started it first.
    Any(u8),
    /// The store loses data once. The run must not start twice, whoever started it first.
    Strangers,
    /// The store is down at the due time, and may lose data. The run must start exactly once.
    Restart,
}

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Only the new leader's last contact and member list count. Other members just report their
    /// latest start.
    OnlyLeaderWitnesses,
    /// A report omits the member's latest start.
    OmitsStart,
    /// A report omits the member's last contact.
    OmitsContact,
    /// The group may differ from the one that the members last saw.
    IgnoresGroup,
    /// A report on an earlier outage is accepted.
    AcceptsOldReport,
    /// A member without a report is assumed to have started nothing.
    SkipsSilentMember,
    /// The leader gives up before the other members have reconnected.
    DoesNotWait,
}

/// The model's parameters.
#[derive(Debug, Clone)]
pub struct Restart {
    /// The number of processes, 2 or 3.
    pub processes: usize,
    /// Whether the second process runs version 0.1.7, which neither writes nor reads reports.
    pub has_older: bool,
    /// The faults and the property.
    pub faults: Faults,
    /// The planted bug, if any.
    pub defect: Option<Defect>,
}

/// A process's latest successful heartbeat.
#[derive(Debug, Clone, Copy, Hash)]
struct Contact {
    identity: u8,
    is_after_due: bool,
    group: Set,
}

#[derive(Debug, Clone, Copy, Hash)]
struct Report {
    identity: u8,
    last: Contact,
    has_started: bool,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Process {
    contact: Option<Contact>,
    /// The store has this for as long as the process is a live member.
    report: Option<Report>,
    has_started: bool,
}

/// The store and the processes.
#[derive(Debug, Clone, Default, Hash)]
pub struct State {
    identity: u8,
    live: Set,
    is_due: bool,
    /// Whether the store's identity is newer than the due time.
    is_in_doubt: bool,
    /// Whether the store has a record of the run.
    is_recorded: bool,
    /// The process that started the run, and those that saw it or reached the store afterward. This
    /// is empty until the run starts.
    witnesses: Set,
    processes: [Process; 3],
}

/// One step. The number is the index of a process.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// Nothing happens.
    Idle,
    /// The due time passes.
    Due,
    /// The process joins, or sends a heartbeat.
    Beat(usize),
    /// The process leaves, or its membership expires.
    Expire(usize),
    /// The process acquires the lease, and starts the run.
    Start(usize),
    /// A leader records the run as unknown.
    GiveUp,
    /// The store continues with all of its data, under a new identity.
    Restart,
    /// The store continues with its members, but without the record of the run.
    RollBack,
    /// The store continues with no data.
    Wipe,
}

fn bit(at: usize) -> Set {
    1 << at
}

impl Restart {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// Returns whether the store can't lose data again.
    fn is_stable(&self, state: &State) -> bool {
        state.identity == if let Faults::Any(losses) = self.faults { losses } else { 1 }
    }

    fn is_older(&self, at: usize) -> bool {
        self.has_older && at == 1
    }

    fn beat(&self, state: &mut State, at: usize) {
        state.live |= bit(at);
        if state.is_recorded {
            state.witnesses |= bit(at);
        }
        let identity = state.identity;
        // No report will describe this contact, so forgetting its details saves states.
        let contact = if self.is_stable(state) {
            Contact { identity, is_after_due: true, group: 0 }
        } else {
            Contact { identity, is_after_due: state.is_due, group: state.live }
        };
        let process = &mut state.processes[at];
        if let Some(last) = process.contact.replace(contact)
            && last.identity != identity
            && !self.is_older(at)
            && !(self.has(Defect::AcceptsOldReport) && process.report.is_some())
        {
            process.report = Some(Report { identity, last, has_started: process.has_started });
        }
    }

    /// Returns whether a member's report lets `leader` start the run.
    fn clears(&self, state: &State, at: usize, leader: usize) -> bool {
        let is_current = |report: &Report| {
            report.identity == state.identity || self.has(Defect::AcceptsOldReport)
        };
        let Some(report) = state.processes[at].report.filter(is_current) else {
            return self.has(Defect::SkipsSilentMember) && at != leader;
        };
        let is_early = !report.last.is_after_due || self.has(Defect::OmitsContact);
        let is_same_group = report.last.group == state.live || self.has(Defect::IgnoresGroup);
        let is_excused = self.has(Defect::OnlyLeaderWitnesses) && at != leader;
        let is_idle = !report.has_started || self.has(Defect::OmitsStart);
        is_idle && (is_excused || (is_early && is_same_group))
    }

    fn may_start(&self, state: &State, leader: usize) -> bool {
        let mut members = (0..self.processes).filter(|at| state.live & bit(*at) != 0);
        !state.is_in_doubt
            || (state.live & bit(leader) != 0 && members.all(|at| self.clears(state, at, leader)))
    }

    fn start_run(&self, state: &mut State, at: usize) -> Result<(), String> {
        if state.witnesses != 0 {
            let known = state.processes[at].report.map_or(Set::MAX, |report| report.last.group);
            if state.witnesses & known != 0 || self.faults == Faults::Strangers {
                return Err(format!("STARTS-ONCE: process {at} repeated the run"));
            }
        }
        let has_seen = |other: &usize| {
            state.processes[*other].contact.is_some_and(|contact| contact.group & bit(at) != 0)
        };
        state.witnesses =
            (0..self.processes).filter(has_seen).fold(bit(at), |set, it| set | bit(it));
        state.processes[at].has_started = true;
        state.is_recorded = true;
        Ok(())
    }

    /// Returns the steps of healthy processes around one restart.
    fn restart_actions(&self, state: &State) -> Vec<Action> {
        if state.identity == 0 {
            let ends = [Action::Restart, Action::Wipe];
            return if state.is_due { ends.into() } else { vec![Action::Due] };
        }
        let has_reported = |at: usize| state.processes[at].report.is_some();
        let is_late = self.has(Defect::DoesNotWait) || (0..2).all(has_reported);
        let gives_up = is_late && !state.is_recorded && !self.may_start(state, 0);
        (0..2).map(Action::Beat).chain(gives_up.then_some(Action::GiveUp)).collect()
    }
}

impl Model for Restart {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State { live: FOUNDERS, ..State::default() };
        (0..2).for_each(|at| self.beat(&mut state, at));
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let processes = 0..self.processes;
        let mut actions = vec![Action::Idle];
        if state.is_recorded && self.is_stable(state) {
            return actions;
        }
        if state.is_due
            && !state.is_recorded
            && (self.faults != Faults::Restart || state.identity > 0)
        {
            let leaders = processes.clone().filter(|at| self.may_start(state, *at));
            actions.extend(leaders.map(Action::Start));
        }
        if self.faults == Faults::Restart {
            return [actions, self.restart_actions(state)].concat();
        }
        actions.push(Action::Due);
        actions.extend(processes.flat_map(|at| [Action::Beat(at), Action::Expire(at)]));
        if !self.is_stable(state) {
            actions.extend([Action::Restart, Action::RollBack, Action::Wipe]);
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Idle => {}
            Action::Due => state.is_due = true,
            Action::Beat(at) => self.beat(state, at),
            Action::Expire(at) => state.live &= !bit(at),
            Action::Start(at) => return self.start_run(state, at),
            Action::GiveUp => return Err("RESTART-SURVIVED: the run was given up".into()),
            Action::Restart | Action::RollBack | Action::Wipe => {
                state.identity += 1;
                state.is_in_doubt = state.is_due;
                state.is_recorded &= matches!(action, Action::Restart);
                if matches!(action, Action::Wipe) {
                    state.live = 0;
                }
            }
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        digest_of(state)
    }

    /// Progress is checked when a leader gives up.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, _: &Action) -> u16 {
        0
    }
}
