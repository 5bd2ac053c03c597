//! A supervisor X that is eventually killed, its releaser, and a standby Y with the same member
//! name (W9, W10).
//!
//! The model assumes T1 and I2: neither an expiry nor the end of a quarantine happens while the
//! holder's program can run. Each takes one time unit, and every other action is instantaneous.

use xxhash_rust::xxh3::xxh3_128;

use crate::explore::Model;

/// A bug to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The releaser sends SIGKILL, but doesn't wait for the group to exit.
    NoWait,
    /// The supervisor launches the program before it records the group.
    LateRecord,
    /// The supervisor removes the group from the ledger as soon as it has sent SIGKILL.
    EarlyRemoval,
    /// The releaser treats a suspended supervisor as dead.
    ActsOnSuspend,
    /// The releaser identifies the holder by member name instead of by instance.
    MatchesName,
}

/// How often each fault may occur.
#[derive(Debug, Clone, Copy, Default)]
pub struct Faults {
    /// The supervisor is suspended.
    pub suspends: u8,
    /// The releaser is killed or gives up.
    pub failures: u8,
    /// A TTL passes while other actions are pending.
    pub stalls: u8,
    /// The store loses its data.
    pub data_losses: u8,
}

/// The model's parameters.
#[derive(Debug, Clone, Copy)]
pub struct Release {
    /// The fault budget.
    pub faults: Faults,
    /// The injected bug, if any.
    pub defect: Option<Defect>,
}

/// A holder. Y's token is higher than X's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    X,
    Y,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Record {
    Held(Holder),
    Free,
    /// The record was lost, so a renewal can restore it (I6).
    Missing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Supervisor {
    Running,
    Suspended,
    Dead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Group {
    /// No process exists, or only zombies.
    Gone,
    /// The launcher is waiting for SIGCONT.
    Parked,
    Running,
    /// SIGKILL has been sent, but a process may still be running.
    Dying,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Releaser {
    Asleep,
    Waiting,
    LookingUp,
    Releasing(Holder),
    Done,
}

/// The complete state.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct State {
    faults: Faults,
    supervisor: Supervisor,
    trusts_lease: bool,
    runs_left: u8,
    renewal_in_flight: bool,
    group: Group,
    is_recorded: bool,
    releaser: Releaser,
    record: Record,
    is_quarantined: bool,
    standby_runs: bool,
}

/// One step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names describe the steps")]
pub enum Action {
    SpawnLauncher,
    RecordGroup,
    Launch,
    KillGroup,
    GroupExits,
    RemoveGroup,
    Suspend,
    Resume,
    KillSupervisor,
    RenewalArrives,
    ReleaserSteps,
    ReleaserFails,
    StandbyAcquires,
    StandbyRenews,
    LoseData,
    Stall,
    TtlPasses,
}

impl State {
    fn program_may_run(&self) -> bool {
        matches!(self.group, Group::Running | Group::Dying)
    }

    fn kill_group(&mut self) {
        self.group = match self.group {
            Group::Running | Group::Dying => Group::Dying,
            Group::Parked | Group::Gone => Group::Gone,
        };
    }

    fn pass_ttl(&mut self) {
        self.trusts_lease = false;
        self.is_quarantined = false;
        if self.record != Record::Held(Holder::Y) {
            self.record = Record::Free;
        }
    }
}

impl Release {
    fn has(self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    fn releaser_can_step(self, state: &State) -> bool {
        match state.releaser {
            Releaser::Asleep => match state.supervisor {
                Supervisor::Running => false,
                Supervisor::Suspended => self.has(Defect::ActsOnSuspend),
                Supervisor::Dead => true,
            },
            Releaser::Waiting => state.group == Group::Gone || self.has(Defect::NoWait),
            Releaser::LookingUp | Releaser::Releasing(_) => true,
            Releaser::Done => false,
        }
    }

    fn step_releaser(self, state: &mut State) -> Result<(), String> {
        state.releaser = match (state.releaser, state.record) {
            (Releaser::Asleep, _) if state.is_recorded => {
                state.kill_group();
                Releaser::Waiting
            }
            (Releaser::Asleep | Releaser::Waiting, _) => Releaser::LookingUp,
            (Releaser::LookingUp, Record::Held(holder))
                if holder == Holder::X || self.has(Defect::MatchesName) =>
            {
                Releaser::Releasing(holder)
            }
            (Releaser::Releasing(holder), Record::Held(current)) if holder == current => {
                if holder == Holder::Y {
                    return Err("W10: the successor's lease was released".into());
                }
                state.record = Record::Free;
                Releaser::Done
            }
            (Releaser::LookingUp | Releaser::Releasing(_) | Releaser::Done, _) => Releaser::Done,
        };
        Ok(())
    }
}

impl Model for Release {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State {
            faults: self.faults,
            supervisor: Supervisor::Running,
            trusts_lease: true,
            runs_left: 2,
            renewal_in_flight: true,
            group: Group::Gone,
            is_recorded: false,
            releaser: Releaser::Asleep,
            record: Record::Held(Holder::X),
            is_quarantined: false,
            standby_runs: false,
        }
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let State { faults, group, record, is_recorded, .. } = *state;
        let runs = state.supervisor == Supervisor::Running;
        let may_start = runs && state.trusts_lease;
        let may_spawn = may_start && state.runs_left > 0 && group == Group::Gone && !is_recorded;
        let may_launch = may_start && (is_recorded || self.has(Defect::LateRecord));
        let is_over =
            group == Group::Gone || group == Group::Dying && self.has(Defect::EarlyRemoval);
        let must_restore = state.standby_runs && record != Record::Held(Holder::Y);
        let may_acquire = record == Record::Free && !state.is_quarantined;
        let may_stall = !state.program_may_run() && !must_restore;
        let enabled = [
            (Action::SpawnLauncher, may_spawn),
            (Action::RecordGroup, runs && group != Group::Gone && !is_recorded && !is_over),
            (Action::Launch, may_launch && group == Group::Parked),
            (Action::KillGroup, group == Group::Running),
            (Action::GroupExits, group == Group::Dying),
            (Action::RemoveGroup, runs && is_recorded && is_over),
            (Action::Suspend, runs && faults.suspends > 0),
            (Action::Resume, state.supervisor == Supervisor::Suspended),
            (Action::KillSupervisor, state.supervisor != Supervisor::Dead),
            (Action::RenewalArrives, state.renewal_in_flight),
            (Action::ReleaserSteps, self.releaser_can_step(state)),
            (Action::ReleaserFails, faults.failures > 0),
            (Action::StandbyAcquires, may_acquire && !state.standby_runs),
            (Action::StandbyRenews, must_restore),
            (Action::LoseData, faults.data_losses > 0),
            (Action::Stall, faults.stalls > 0 && may_stall),
        ];
        let enabled = enabled.into_iter().filter(|(_, is_enabled)| *is_enabled);
        let actions: Vec<_> = enabled.map(|(action, _)| action).collect();
        if actions.is_empty() {
            return vec![Action::TtlPasses];
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match action {
            Action::SpawnLauncher => {
                state.runs_left -= 1;
                state.group = Group::Parked;
            }
            Action::RecordGroup => state.is_recorded = true,
            Action::Launch => state.group = Group::Running,
            Action::KillGroup => state.kill_group(),
            Action::GroupExits => state.group = Group::Gone,
            Action::RemoveGroup => state.is_recorded = false,
            Action::Suspend => {
                state.faults.suspends -= 1;
                state.supervisor = Supervisor::Suspended;
            }
            Action::Resume => state.supervisor = Supervisor::Running,
            Action::KillSupervisor => state.supervisor = Supervisor::Dead,
            Action::RenewalArrives => {
                state.renewal_in_flight = false;
                if state.record == Record::Missing {
                    state.record = Record::Held(Holder::X);
                }
            }
            Action::ReleaserSteps => self.step_releaser(state)?,
            Action::ReleaserFails => {
                state.faults.failures -= 1;
                state.releaser = Releaser::Done;
            }
            Action::StandbyAcquires | Action::StandbyRenews => {
                state.record = Record::Held(Holder::Y);
                state.standby_runs = true;
            }
            Action::LoseData => {
                state.faults.data_losses -= 1;
                state.record = Record::Missing;
                state.is_quarantined = true;
            }
            Action::Stall => {
                state.faults.stalls -= 1;
                state.pass_ttl();
            }
            Action::TtlPasses => state.pass_ttl(),
        }
        if state.standby_runs && state.program_may_run() {
            return Err("ONE-LEADER: both programs are running".into());
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        xxh3_128(format!("{state:?}").as_bytes())
    }

    fn is_good(&self, state: &State) -> bool {
        state.standby_runs
    }

    fn passes(&self, action: &Action) -> u16 {
        matches!(action, Action::Stall | Action::TtlPasses).into()
    }
}
