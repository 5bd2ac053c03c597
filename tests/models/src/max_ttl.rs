//! Raising `max_ttl` on a live store, which may lose the raise along with a long lease (I4).
//!
//! Two processes are configured with the higher value. A third still has the lower one, and stands
//! for version 0.1.2 too, because it never extends a quarantine. Each acquires the lease at most
//! once. A holder that doesn't renew is one that has been cut off.
//!
//! Delayed requests and broken lossless promises are covered by the
//! [`quarantine`](crate::quarantine) model.

use crate::Model;
use crate::explore::digest_of;

/// The length of a lossless store's quarantine, in time units.
const SHORT: u8 = 1;
const LOW: u8 = 2;
const HIGH: u8 = 4;
/// The value in an inspecting command's URL.
const MISTYPED: u8 = 9;
/// Each process's configured `max_ttl`.
const CONFIGURED: [u8; 3] = [HIGH, HIGH, LOW];

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A process uses its configured value before the store's has been raised.
    IgnoresStoredValue,
    /// A process with a higher value doesn't extend the quarantine.
    NoExtension,
    /// A quarantine that has ended isn't extended.
    ExtendsOnlyWhileRunning,
    /// An extended quarantine still ends early on a lossless store.
    ExtensionStaysShort,
    /// The process extends only its own wait, and records nothing in the store.
    ExtensionIsLocal,
    /// A raise doesn't extend the quarantine.
    RaiseDoesNotExtend,
    /// A new quarantine replaces a longer one that is still running.
    RestartDropsExtension,
    /// Inspecting the store extends the quarantine.
    InspectorExtends,
}

/// The model's parameters.
#[derive(Debug, Clone)]
pub struct MaxTtl {
    /// Whether the process with the lower value may acquire the lease after a raise, even if no
    /// process with the higher value has reached the store since it lost data. The manual forbids
    /// such a fleet.
    pub is_misconfigured: bool,
    /// How often the store can restart or lose data.
    pub store_faults: u8,
    /// How many time units a run lasts.
    pub duration: u8,
    /// The planted bug, if any.
    pub defect: Option<Defect>,
}

/// The store's latest quarantine, which may have ended.
#[derive(Debug, Clone, Copy, Hash)]
struct Quarantine {
    age: u8,
    full_length: u8,
    is_short: bool,
}

impl Quarantine {
    fn left(self) -> u8 {
        let length = if self.is_short { SHORT } else { self.full_length };
        length.saturating_sub(self.age)
    }
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Store {
    /// `None` if the store is empty.
    max_ttl: Option<u8>,
    /// Whether the next request starts a quarantine.
    has_changed: bool,
    is_lossless: bool,
    /// `None` if the store is known to be new (I5).
    quarantine: Option<Quarantine>,
    /// The holder, and the time left on its lease.
    lease: Option<(usize, u8)>,
}

impl Store {
    fn quarantine_left(&self) -> u8 {
        self.quarantine.map_or(0, Quarantine::left)
    }

    /// Starts a quarantine if the store has changed (I2, I10), and returns its `max_ttl`. An empty
    /// store adopts the caller's value.
    fn open(&mut self, model: &MaxTtl, configured: u8) -> u8 {
        let max_ttl = *self.max_ttl.get_or_insert(configured);
        if std::mem::take(&mut self.has_changed) {
            let is_kept = |it: &Quarantine| {
                !it.is_short && it.left() > 0 && !model.has(Defect::RestartDropsExtension)
            };
            let running = self.quarantine.filter(is_kept);
            self.quarantine = Some(Quarantine {
                age: 0,
                full_length: running.map_or(max_ttl, |it| it.full_length.max(max_ttl)),
                is_short: self.is_lossless && running.is_none(),
            });
        }
        max_ttl
    }

    fn extend(&mut self, model: &MaxTtl, length: u8) {
        if let Some(quarantine) = &mut self.quarantine
            && (quarantine.left() > 0 || !model.has(Defect::ExtendsOnlyWhileRunning))
        {
            quarantine.full_length = quarantine.full_length.max(length);
            quarantine.is_short &= model.has(Defect::ExtensionStaysShort);
        }
    }

    fn tick(&mut self) {
        if let Some(quarantine) = &mut self.quarantine {
            quarantine.age = HIGH.min(quarantine.age + 1);
        }
        self.lease = self.lease.filter(|it| it.1 > 1).map(|it| (it.0, it.1 - 1));
    }
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Process {
    /// The TTL of the lease that the process was granted, or zero.
    ttl: u8,
    /// The time left in its trust window.
    trust: u8,
}

/// The store, its earlier copy and the processes.
#[derive(Debug, Clone, Default, Hash)]
pub struct State {
    store: Store,
    copy: Option<Store>,
    processes: [Process; 3],
    was_raised: bool,
    /// Whether the store has lost data, and no process with the higher value has reached it since.
    is_loss_unseen: bool,
    store_faults: u8,
    now: u8,
}

/// One step. The number is the index of a process.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// One time unit passes.
    Tick,
    /// The process sends a request that has nothing to do with the lease.
    Connect(usize),
    /// The process tries to acquire the lease, with the longest TTL that it may use.
    Acquire(usize),
    /// The holder renews the lease.
    Renew(usize),
    /// A command with a mistyped value inspects the store.
    Inspect,
    /// The operator raises `max_ttl`.
    Raise,
    /// The operator promises that the store is lossless.
    MakePromise,
    /// A replica captures the data.
    Copy,
    /// The store restarts with all of its data.
    Restart,
    /// The store fails over to the copy.
    RollBack,
    /// The store is emptied.
    Wipe,
}

impl MaxTtl {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// Runs the checks that precede every request. Returns the longest TTL that the process may
    /// use, or `None` if it is rejected.
    fn contact(&self, state: &mut State, at: usize) -> Option<u8> {
        let configured = CONFIGURED[at];
        let stored = state.store.open(self, configured);
        let extends = !self.has(Defect::NoExtension) && !self.has(Defect::ExtensionIsLocal);
        if configured > stored && extends {
            state.store.extend(self, configured);
        }
        state.is_loss_unseen &= configured != HIGH;
        let limit = if self.has(Defect::IgnoresStoredValue) { configured } else { stored };
        (configured >= stored).then_some(limit)
    }

    fn acquire(&self, state: &mut State, at: usize) -> Result<(), String> {
        let Some(ttl) = self.contact(state, at) else {
            return Ok(());
        };
        let mut seen = state.store;
        if self.has(Defect::ExtensionIsLocal) && CONFIGURED[at] > ttl {
            seen.extend(self, CONFIGURED[at]);
        }
        if seen.quarantine_left() > 0 || seen.lease.is_some() {
            return Ok(());
        }
        if state.processes.iter().any(|it| it.trust > 0) {
            return Err(format!("ONE-LEADER: process {at} acquired a lease that is in use"));
        }
        state.store.lease = Some((at, ttl));
        state.processes[at] = Process { ttl, trust: ttl };
        Ok(())
    }

    /// Renews the lease, or restores it during a quarantine (I6) along with the store's value.
    fn renew(&self, state: &mut State, at: usize) {
        let is_accepted = self.contact(state, at).is_some();
        let (store, process) = (&mut state.store, &mut state.processes[at]);
        let is_held = store.lease.is_some_and(|(holder, _)| holder == at);
        if is_accepted && (is_held || store.quarantine_left() > 0) {
            store.max_ttl = store.max_ttl.max(Some(process.ttl));
            store.lease = Some((at, process.ttl));
            process.trust = process.ttl;
        } else {
            process.trust = 0;
        }
    }

    fn raise(&self, state: &mut State) {
        let stored = state.store.open(self, HIGH);
        if stored < HIGH && !self.has(Defect::RaiseDoesNotExtend) {
            state.store.extend(self, HIGH);
        }
        (state.store.max_ttl, state.was_raised) = (Some(HIGH), true);
    }

    fn inspect(&self, state: &mut State) -> Result<(), String> {
        state.store.open(self, MISTYPED);
        if self.has(Defect::InspectorExtends) {
            state.store.extend(self, MISTYPED);
        }
        if state.store.quarantine_left() > HIGH {
            return Err("PROGRESS: inspecting the store extended its quarantine".to_owned());
        }
        Ok(())
    }

    fn replace_store(state: &mut State, store: Option<Store>) {
        state.store_faults += 1;
        state.is_loss_unseen |= store.is_some();
        state.store = store.unwrap_or(state.store);
        state.store.has_changed = true;
    }
}

impl Model for MaxTtl {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut state = State::default();
        state.store.max_ttl = Some(LOW);
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = vec![Action::Tick];
        if state.now == self.duration {
            return actions;
        }
        let is_stray = state.was_raised && state.is_loss_unseen && !self.is_misconfigured;
        for (at, process) in state.processes.iter().enumerate() {
            actions.push(Action::Connect(at));
            if process.ttl == 0 && !(CONFIGURED[at] == LOW && is_stray) {
                actions.push(Action::Acquire(at));
            }
            actions.extend((process.trust > 0).then_some(Action::Renew(at)));
        }
        if state.store.max_ttl.is_some() {
            actions.extend([Action::Inspect, Action::Raise, Action::MakePromise]);
        }
        if state.store_faults < self.store_faults {
            actions.extend([Action::Restart, Action::Wipe]);
            match state.copy {
                None => actions.push(Action::Copy),
                Some(copy) if copy.is_lossless || state.store.is_lossless => {}
                Some(_) => actions.push(Action::RollBack),
            }
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Tick if state.now == self.duration => {}
            Action::Tick => {
                state.now += 1;
                state.store.tick();
                state.copy.iter_mut().for_each(Store::tick);
                for process in &mut state.processes {
                    process.trust = process.trust.saturating_sub(1);
                }
            }
            Action::Connect(at) => _ = self.contact(state, at),
            Action::Acquire(at) => return self.acquire(state, at),
            Action::Renew(at) => self.renew(state, at),
            Action::Inspect => return self.inspect(state),
            Action::Raise => self.raise(state),
            Action::MakePromise => {
                state.store.open(self, LOW);
                state.store.is_lossless = true;
            }
            Action::Copy => state.copy = Some(state.store),
            Action::Restart => Self::replace_store(state, None),
            Action::RollBack => Self::replace_store(state, state.copy),
            Action::Wipe => Self::replace_store(state, Some(Store::default())),
        }
        // An empty store that adopts the higher value has been raised too.
        state.was_raised |= state.store.max_ttl == Some(HIGH);
        if state.store_faults == self.store_faults {
            state.copy = None;
        }
        if state.now == self.duration {
            *state = State { now: state.now, ..State::default() };
        }
        Ok(())
    }

    fn digest(&self, state: &State) -> u128 {
        digest_of(state)
    }

    /// Every quarantine has a fixed length, so there is no liveness property to check.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(matches!(action, Action::Tick))
    }
}
