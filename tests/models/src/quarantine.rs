//! The two ways to end a quarantine early: a handoff (I9) and the lossless promise (I10).
//!
//! Three processes compete for one lease, and each acquires it at most once. Meanwhile, the store
//! restarts, is wiped or falls back to an earlier copy, and requests are delayed. The first request
//! that reaches a changed store gives it a new identity, using the sender's version of the rules.
//!
//! The safety margin is covered by the [`lease`](crate::lease) model. Here, a trust window and its
//! lease end together.

mod store;

use self::store::{Position, Store};
use crate::Model;
use crate::explore::digest_of;

/// The TTL and `max_ttl`, in time units. A short quarantine lasts one unit.
const TTL: u8 = 2;

/// What the operator has promised, and whether it is true.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// Nothing. Any failover can lose writes.
    None,
    /// The promise is true from the moment it is made, and the operator reports every restore.
    Kept,
    /// The promise is false, but every holder reaches the store during the short quarantine.
    BrokenInSight,
    /// The promise is false, and holders can be cut off. Nothing protects against this.
    Broken,
}

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// Any release after a restoring renewal hands off, even if the holder never saw the response.
    HandsOffUnacknowledged,
    /// The holder accepts the identity from a response that arrives after its trust window.
    AcceptsLateIdentity,
    /// The store accepts any identity in a release.
    IgnoresReleaseIdentity,
    /// A key stays exempt from later quarantines.
    ExemptionOutlivesIdentity,
    /// A restart counts as lossless without the promise.
    AssumesLossless,
    /// A wiped store keeps the promise, as it would if the promise were a URL parameter.
    PromiseSurvivesWipe,
    /// The promise applies to a failover that happened before it was made.
    PromiseIsRetroactive,
    /// A restart shortens the quarantine that is already running.
    ShortensRunningQuarantine,
    /// Reporting a restore only starts a short quarantine.
    RestoreIsShort,
    /// Processes don't check for missing writes.
    NoVeto,
    /// Processes check the current write position, which later writes have advanced.
    VetoUsesCurrentPosition,
    /// Processes compare write positions across an identity that they didn't see.
    VetoIgnoresPredecessor,
}

/// The model's parameters.
#[derive(Debug, Clone)]
pub struct Quarantine {
    /// Which processes run version 0.1.2, which knows neither rule.
    pub older: [bool; 3],
    /// The operator's promise.
    pub promise: Promise,
    /// How often the store can restart or lose data.
    pub store_faults: u8,
    /// How many requests can be delayed.
    pub delays: u8,
    /// How many time units a run lasts.
    pub duration: u8,
    /// The planted bug, if any.
    pub defect: Option<Defect>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Request {
    Renew,
    /// Carries the identity that the holder renewed under.
    Release(Option<u8>),
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Process {
    /// The token that the process was granted, or zero.
    token: u8,
    /// The time left in its trust window.
    trust: u8,
    has_released: bool,
    renewed_under: Option<u8>,
    /// Where the store was when it last acknowledged one of this process's writes.
    seen: Option<Position>,
    delayed: [Option<Request>; 2],
}

/// The store, its earlier copy and the processes.
#[derive(Debug, Clone, Default, Hash)]
pub struct State {
    store: Store,
    copy: Option<Store>,
    processes: [Process; 3],
    /// The number of identities so far. Real identities are random, so they never repeat.
    identities: u8,
    /// The number of grants so far. Real tokens follow the clock, so they rise after data loss.
    grants: u8,
    store_faults: u8,
    delays: u8,
    now: u8,
}

/// One step. The first number is the index of a process.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// One time unit passes.
    Tick,
    /// The process tries to acquire the lease.
    Acquire(usize),
    /// The holder renews the lease.
    Renew(usize),
    /// The process stops its work and releases the lease, whether or not it still trusts it.
    Release(usize),
    /// Like `Renew`, but the request is delayed.
    DelayRenew(usize),
    /// Like `Release`, but the request is delayed.
    DelayRelease(usize),
    /// One of the process's delayed requests reaches the store.
    Deliver(usize, usize),
    /// The holder of another key restores its lease, which advances the write position.
    WriteOtherKey,
    /// A replica or a backup captures the data.
    Copy,
    /// The store restarts with all of its data.
    Restart,
    /// The store fails over to the copy.
    RollBack,
    /// The operator restores the copy and reports that.
    Restore,
    /// The store is emptied.
    Wipe,
    /// The operator promises that the store is lossless.
    MakePromise,
}

impl Quarantine {
    fn has(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }

    /// Runs the checks that precede every request.
    fn contact(&self, state: &mut State, at: usize) {
        let may_shorten = !self.older[at];
        (state.store).check_identity(self, &mut state.identities, may_shorten);
        if let Some(seen) = state.processes[at].seen.filter(|_| !self.older[at]) {
            state.store.check_position(self, seen);
        }
    }

    fn acquire(&self, state: &mut State, at: usize) -> Result<(), String> {
        self.contact(state, at);
        let token = state.grants + 1;
        if !state.store.acquire(self, token, self.older[at]) {
            return Ok(());
        }
        if state.processes.iter().any(|it| it.trust > 0) {
            return Err(format!("ONE-LEADER: process {at} acquired a lease that is in use"));
        }
        state.grants = token;
        let process = &mut state.processes[at];
        (process.token, process.trust) = (token, TTL);
        process.seen = Some(state.store.position());
        Ok(())
    }

    /// Applies a request and delivers its response. A delayed renewal doesn't extend the trust
    /// window, which is measured from when the request was sent.
    fn apply(&self, state: &mut State, at: usize, request: Request, is_prompt: bool) {
        self.contact(state, at);
        let (store, process) = (&mut state.store, &mut state.processes[at]);
        match request {
            Request::Release(under) => store.release(self, process.token, under),
            Request::Renew if store.renew(process.token) => {
                let is_trusted = process.trust > 0 || self.has(Defect::AcceptsLateIdentity);
                if is_trusted && !self.older[at] {
                    process.renewed_under = Some(store.position().identity);
                }
                if is_prompt {
                    (process.trust, process.seen) = (TTL, Some(store.position()));
                }
            }
            Request::Renew => process.trust = 0,
        }
    }

    fn stop(process: &mut Process) -> Request {
        (process.trust, process.has_released) = (0, true);
        Request::Release(process.renewed_under)
    }

    fn delay(state: &mut State, at: usize, request: Request) {
        state.delays += 1;
        let slot = usize::from(request != Request::Renew);
        state.processes[at].delayed[slot] = Some(request);
    }

    fn tick(&self, state: &mut State) {
        if self.promise == Promise::BrokenInSight {
            for at in 0..state.processes.len() {
                if state.processes[at].trust > 0 {
                    self.contact(state, at);
                }
            }
        }
        state.now += 1;
        state.store.tick();
        state.copy.iter_mut().for_each(Store::tick);
        for process in &mut state.processes {
            process.trust = process.trust.saturating_sub(1);
        }
    }

    fn replace_store(state: &mut State, store: Option<Store>) {
        state.store_faults += 1;
        state.store = store.unwrap_or(state.store).on_another_server();
    }

    fn store_actions(&self, state: &State) -> Vec<Action> {
        let is_promised = state.store.is_lossless();
        let mut actions = Vec::new();
        actions
            .extend((self.promise != Promise::None && !is_promised).then_some(Action::MakePromise));
        let is_checked = self.promise == Promise::BrokenInSight && state.store.has_changed();
        actions.extend(is_checked.then_some(Action::WriteOtherKey));
        if state.store_faults == self.store_faults {
            return actions;
        }
        actions.extend([Action::Restart, Action::Wipe]);
        match state.copy {
            None => actions.push(Action::Copy),
            Some(copy) => {
                actions.push(Action::Restore);
                let breaks_promise = is_promised || copy.is_lossless();
                if self.promise != Promise::Kept || !breaks_promise {
                    actions.push(Action::RollBack);
                }
            }
        }
        actions
    }
}

impl Model for Quarantine {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        State::default()
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = vec![Action::Tick];
        if state.now == self.duration {
            return actions;
        }
        let may_delay = state.delays < self.delays;
        for (at, process) in state.processes.iter().enumerate() {
            // Processes of the same version are interchangeable, so they acquire in order.
            let is_next = |earlier: usize| {
                state.processes[earlier].token > 0 || self.older[earlier] != self.older[at]
            };
            if process.token == 0 && (0..at).all(is_next) {
                actions.push(Action::Acquire(at));
            }
            if process.trust > 0 {
                // Renewing a full window changes nothing unless the store has changed.
                let is_useful = process.trust < TTL || process.seen != Some(state.store.position());
                actions
                    .extend((is_useful || state.store.has_changed()).then_some(Action::Renew(at)));
                let is_free = process.delayed[0].is_none();
                actions.extend((may_delay && is_free).then_some(Action::DelayRenew(at)));
            }
            if process.token > 0 && !process.has_released {
                actions.push(Action::Release(at));
                actions.extend(may_delay.then_some(Action::DelayRelease(at)));
            }
            let delayed = (0..2).filter(|slot| process.delayed[*slot].is_some());
            actions.extend(delayed.map(|slot| Action::Deliver(at, slot)));
        }
        actions.extend(self.store_actions(state));
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        match *action {
            Action::Tick if state.now == self.duration => {}
            Action::Tick => self.tick(state),
            Action::Acquire(at) => return self.acquire(state, at),
            Action::Renew(at) => self.apply(state, at, Request::Renew, true),
            Action::Release(at) => {
                let request = Self::stop(&mut state.processes[at]);
                self.apply(state, at, request, true);
            }
            Action::DelayRenew(at) => Self::delay(state, at, Request::Renew),
            Action::DelayRelease(at) => {
                let request = Self::stop(&mut state.processes[at]);
                Self::delay(state, at, request);
            }
            Action::Deliver(at, slot) => {
                if let Some(request) = state.processes[at].delayed[slot].take() {
                    self.apply(state, at, request, false);
                }
            }
            Action::WriteOtherKey => {
                state.store.check_identity(self, &mut state.identities, true);
                state.store.write();
            }
            Action::Copy => state.copy = Some(state.store),
            Action::Restart => Self::replace_store(state, None),
            Action::RollBack => Self::replace_store(state, state.copy),
            Action::Restore => {
                Self::replace_store(state, state.copy);
                let may_shorten = self.has(Defect::RestoreIsShort);
                (state.store).check_identity(self, &mut state.identities, may_shorten);
            }
            Action::Wipe => Self::replace_store(state, Some(state.store.wiped(self))),
            Action::MakePromise => state.store.promise(self, &mut state.identities),
        }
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

    /// This model only checks safety. Both rules can only make a grant happen earlier.
    fn is_good(&self, _: &State) -> bool {
        true
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(matches!(action, Action::Tick))
    }
}
