//! A model of lease-based election, in which members campaign for one lease and the store may lose
//! its data.
//!
//! The fault budget covers crashes and restarts, sleeping through deadlines, requests and replies
//! that are lost or delayed for any time, data loss in the store, and resignations.
//!
//! Safety: trust windows never overlap (ONE-LEADER), the store rejects all other members during a
//! trust window (T1), tokens strictly increase (TOKENS-RISE), and a lease is never released while
//! its work may be running (W1). Liveness: a leader is eventually elected.
//!
//! Not modeled: clock drift (tested in core's `trust` module), hints (the machine must work without
//! them), transfers to a named successor, and work that ignores cancellation.

mod node;
mod store;

use std::fmt::Debug;

use coordinator_core::machine::lease::Event;
use coordinator_core::{FencingToken, Moment};
use xxhash_rust::xxh3::xxh3_128;

use super::clock::{UNIT, duration, moment};
use super::explore::Model;
use super::outline::{Outline, Scale, Viewpoint};
pub(crate) use node::RELATIVE;
use node::{Call, Elected, Node, Process, Stage};
use store::{NEVER, Store};

/// The TTL, in units.
const TTL: u32 = 6;
/// The time between the end of the trust window and the lease's expiry, in units.
const MARGIN: u32 = 1;
/// The drain timeout of a leader that resigns, in units.
const DRAIN: u32 = 2;

/// The fault budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// The number of process crashes.
    pub crashes: u8,
    /// The number of process pauses.
    pub sleeps: u8,
    /// The number of lost requests or replies.
    pub losses: u8,
    /// The number of requests or replies that are delayed arbitrarily.
    pub delays: u8,
    /// The number of times the store loses its data.
    pub data_losses: u8,
    /// The number of leader resignations.
    pub resigns: u8,
}

impl Faults {
    /// No faults.
    pub const NONE: Self =
        Self { crashes: 0, sleeps: 0, losses: 0, delays: 0, data_losses: 0, resigns: 0 };

    /// Sets the maximum number of process crashes.
    pub const fn crashes(mut self, crashes: u8) -> Self {
        self.crashes = crashes;
        self
    }

    /// Sets the maximum number of process pauses.
    pub const fn sleeps(mut self, sleeps: u8) -> Self {
        self.sleeps = sleeps;
        self
    }

    /// Sets the maximum number of lost messages.
    pub const fn losses(mut self, losses: u8) -> Self {
        self.losses = losses;
        self
    }

    /// Sets the maximum number of delayed messages.
    pub const fn delays(mut self, delays: u8) -> Self {
        self.delays = delays;
        self
    }

    /// Sets how many times the store may lose its data.
    pub const fn data_losses(mut self, data_losses: u8) -> Self {
        self.data_losses = data_losses;
        self
    }

    /// Sets the maximum number of resignations.
    pub const fn resigns(mut self, resigns: u8) -> Self {
        self.resigns = resigns;
        self
    }
}

/// A bug injected into the machines' environment, which the model must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// The store expires a lease earlier than its holder expects.
    ShortLease,
    /// The holder starts its trust window when the reply arrives, instead of when the request was
    /// sent (T1).
    TrustFromReply,
    /// The reply to a renewal is credited to the request that repeated it (T7).
    TrustFromRepeat,
    /// When an unconfirmed grant expires, the campaign starts over with the same claim, and forgets
    /// that an earlier acquire can still arrive (T1).
    ForgetsLateAcquire,
    /// The store grants leases immediately after losing its data (I2).
    NoQuarantine,
    /// The token counter resets when the store loses its data (K1).
    TokensReset,
    /// A lease ends only when it is released.
    NeverExpires,
}

/// Members that campaign for one lease.
#[derive(Debug, Clone, Copy)]
pub struct Election {
    /// The number of members.
    pub members: usize,
    /// The fault budget.
    pub faults: Faults,
    /// The injected defect, if any.
    pub defect: Option<Defect>,
    /// Whether to also check trust windows against the store's view of the lease (T1).
    pub backed: bool,
}

/// The complete state at one instant.
#[derive(Debug, Clone)]
pub struct State {
    now: u32,
    store: Store,
    nodes: Vec<Node>,
    faults: Faults,
    /// The highest token of any term so far.
    elected: FencingToken,
}

/// A step of the model. `node` is the member, and `call` the index of its request.
#[allow(missing_docs, reason = "the fields are documented on the enum")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// A unit of time passes.
    Time,
    /// A request is handled, and the reply arrives immediately.
    Serve { node: usize, call: usize },
    /// A request is handled, but the reply is lost.
    LoseReply { node: usize, call: usize },
    /// A request is handled, but the reply is delayed.
    DelayReply { node: usize, call: usize },
    /// A request is lost.
    Lose { node: usize, call: usize },
    /// A request is delayed.
    Delay { node: usize, call: usize },
    /// A delayed reply arrives.
    Reply { node: usize, call: usize },
    /// A process crashes.
    Crash { node: usize },
    /// A process restarts.
    Start { node: usize },
    /// A process is paused.
    Sleep { node: usize },
    /// A paused process resumes.
    Wake { node: usize },
    /// The store loses its data.
    LoseData,
    /// A leader is asked to drain.
    Resign { node: usize },
    /// A leader's work stops.
    StopWork { node: usize },
}

impl Model for Election {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut nodes = vec![Node::new(); self.members];
        for node in &mut nodes {
            node.start(0);
            // A new campaign only sends a request at its first tick, which cannot violate a
            // property.
            let settled = node.settle(0, self.defect, &mut Elected::new());
            debug_assert_eq!(settled, Ok(()), "a campaign should be able to start");
        }
        State {
            now: 0,
            store: Store::default(),
            nodes,
            faults: self.faults,
            elected: FencingToken::default(),
        }
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = Vec::new();
        if !state.nodes.iter().any(Node::is_busy) {
            actions.push(Action::Time);
        }
        for (node, it) in state.nodes.iter().enumerate() {
            state.calls(node, it, &mut actions);
            state.process_actions(node, it, &mut actions);
        }
        if state.faults.data_losses > 0 {
            actions.push(Action::LoseData);
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        let mut elected = Elected::new();
        self.apply(state, *action, &mut elected)?;
        for node in &mut state.nodes {
            node.settle(state.now, self.defect, &mut elected)?;
        }
        state.check(&elected, self.backed)
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest()
    }

    fn is_good(&self, state: &State) -> bool {
        let mut awake = state.nodes.iter().filter_map(Node::awake).peekable();
        awake.peek().is_none() || awake.any(|process| process.is_trusted(moment(state.now)))
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(*action == Action::Time)
    }
}

impl Election {
    /// Enables checking trust windows against the store's view of the lease.
    pub const fn backed(mut self) -> Self {
        self.backed = true;
        self
    }

    fn apply(
        &self,
        state: &mut State,
        action: Action,
        elected: &mut Elected,
    ) -> Result<(), String> {
        let (now, defect) = (state.now, self.defect);
        match action {
            Action::Time => state.now += 1,
            Action::Serve { node, call } => {
                let event = self.serve(state, node, call);
                return state.nodes[node].deliver_reply(now, call, event, defect, elected);
            }
            Action::LoseReply { node, call } => {
                let _ = self.serve(state, node, call);
                state.faults.losses -= 1;
                state.nodes[node].calls[call].stage = Stage::Lost;
            }
            Action::DelayReply { node, call } => {
                let event = self.serve(state, node, call);
                state.faults.delays -= 1;
                state.nodes[node].calls[call].stage = Stage::Back(event);
            }
            Action::Lose { node, call } => {
                state.faults.losses -= 1;
                state.nodes[node].calls[call].stage = Stage::Lost;
            }
            Action::Delay { node, call } => {
                state.faults.delays -= 1;
                state.nodes[node].calls[call].stage = Stage::Slow;
            }
            Action::Reply { node, call } => {
                if let Stage::Back(event) = state.nodes[node].calls[call].stage.clone() {
                    return state.nodes[node].deliver_reply(now, call, event, defect, elected);
                }
            }
            Action::Crash { node } => {
                state.faults.crashes -= 1;
                state.nodes[node].crash();
            }
            Action::Start { node } => state.nodes[node].start(now),
            Action::Sleep { node } => {
                state.faults.sleeps -= 1;
                state.set_asleep(node, true);
            }
            Action::Wake { node } => state.set_asleep(node, false),
            Action::LoseData => {
                state.faults.data_losses -= 1;
                state.store.lose_data(now, defect);
            }
            Action::Resign { node } => {
                state.faults.resigns -= 1;
                if let Some(process) = &mut state.nodes[node].process {
                    process.drains = true;
                }
                let (within, next) = (duration(DRAIN), None);
                let event = Event::Drain { within, next };
                return state.nodes[node].feed(now, event, defect, elected);
            }
            Action::StopWork { node } => return state.stop_work(node, defect, elected),
        }
        Ok(())
    }

    fn serve(&self, state: &mut State, node: usize, call: usize) -> Event {
        let Call { attempt, request, operation, .. } = state.nodes[node].calls[call];
        state.store.serve(state.now, (node, attempt), operation, request, self.defect)
    }
}

impl State {
    /// Adds the actions for requests in flight.
    fn calls(&self, node: usize, it: &Node, actions: &mut Vec<Action>) {
        for (call, sent) in it.calls.iter().enumerate() {
            match sent.stage {
                Stage::Prompt => {
                    actions.push(Action::Serve { node, call });
                    if self.faults.losses > 0 {
                        actions.push(Action::Lose { node, call });
                        actions.push(Action::LoseReply { node, call });
                    }
                    if self.faults.delays > 0 {
                        actions.push(Action::Delay { node, call });
                        actions.push(Action::DelayReply { node, call });
                    }
                }
                Stage::Slow => actions.push(Action::Serve { node, call }),
                Stage::Back(_) if it.awake().is_some() => {
                    actions.push(Action::Reply { node, call });
                }
                Stage::Back(_) | Stage::Lost => {}
            }
        }
    }

    /// Adds the actions for a process.
    fn process_actions(&self, node: usize, it: &Node, actions: &mut Vec<Action>) {
        let Some(process) = &it.process else {
            return actions.push(Action::Start { node });
        };
        if self.faults.crashes > 0 {
            actions.push(Action::Crash { node });
        }
        if process.asleep {
            return actions.push(Action::Wake { node });
        }
        if self.faults.sleeps > 0 {
            actions.push(Action::Sleep { node });
        }
        if process.term.is_some() && !process.drains && self.faults.resigns > 0 {
            actions.push(Action::Resign { node });
        }
        if process.works && (process.drains || process.term.is_none()) {
            actions.push(Action::StopWork { node });
        }
    }

    fn set_asleep(&mut self, node: usize, asleep: bool) {
        if let Some(process) = &mut self.nodes[node].process {
            process.asleep = asleep;
        }
    }

    fn stop_work(
        &mut self,
        node: usize,
        defect: Option<Defect>,
        elected: &mut Elected,
    ) -> Result<(), String> {
        if let Some(process) = &mut self.nodes[node].process {
            process.works = false;
        }
        self.nodes[node].feed(self.now, Event::WorkStopped, defect, elected)
    }

    fn check(&mut self, elected: &[FencingToken], backed: bool) -> Result<(), String> {
        for token in elected {
            if *token <= self.elected {
                return Err("TOKENS-RISE: the new term's token did not increase".to_owned());
            }
            self.elected = *token;
        }
        let now = moment(self.now);
        let mut leaders = Vec::new();
        for (at, node) in self.nodes.iter().enumerate() {
            let trusts = |process: &&Process| process.is_trusted(now);
            leaders.extend(node.process.as_ref().filter(trusts).map(|it| (at, it)));
        }
        if leaders.len() > 1 {
            return Err("ONE-LEADER: two trust windows overlap".to_owned());
        }
        match leaders.first() {
            Some((at, process)) if backed => self.backs(*at, process.term),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that the store rejects all other members throughout the trust window (T1).
    fn backs(&self, at: usize, term: Option<(FencingToken, Moment)>) -> Result<(), String> {
        let Some((token, until)) = term else {
            return Ok(());
        };
        let held = self.store.held(self.now);
        let rejects_until = match held {
            Some(held) if (held.attempt.0, held.token) == (at, token) => {
                held.ends.max(self.store.quarantined_until)
            }
            Some(_) => 0,
            None => self.store.quarantined_until,
        };
        if self.store.quarantined_until <= self.now && until > moment(rejects_until) {
            return Err("T1: the trust window outlasts the lease".to_owned());
        }
        Ok(())
    }

    /// Computes the digest, ignoring member order because members are interchangeable.
    fn digest(&self) -> u128 {
        let mut out = Vec::with_capacity(1024);
        let mut nodes: Vec<u128> = Vec::with_capacity(self.nodes.len());
        for (at, node) in self.nodes.iter().enumerate() {
            out.clear();
            self.outline(at, node, &mut out);
            nodes.push(xxh3_128(&out));
        }
        nodes.sort_unstable();
        out.clear();
        out.extend(nodes.iter().flat_map(|digest| digest.to_le_bytes()));
        let Faults { crashes, sleeps, losses, delays, data_losses, resigns } = self.faults;
        out.extend([crashes, sleeps, losses, delays, data_losses, resigns]);
        let quarantine = self.store.quarantined_until.saturating_sub(self.now);
        out.extend(quarantine.to_le_bytes());
        let last = self.store.last.get().wrapping_sub(self.elected.get());
        out.extend(last.to_le_bytes());
        xxh3_128(&out)
    }

    fn outline(&self, at: usize, node: &Node, out: &mut Vec<u8>) {
        let mine = |(node, attempt): (usize, u32)| (node == at).then_some(attempt);
        let back = |attempt: u32| node.attempt - attempt;
        let held = self.store.held(self.now);
        let held = held.and_then(|held| {
            let attempt = back(mine(held.attempt)?);
            let ends = Some(held.ends).filter(|ends| *ends != NEVER);
            Some((attempt, held.token, ends.map(|ends| ends - self.now)))
        });
        let released = self.store.released.and_then(mine).map(back);
        let newest = node.process.as_ref().map_or(0, |process| process.last_request);
        let last_request = Scale::Behind(newest);
        let last = self.store.last.get();
        let viewpoint = Viewpoint {
            now: moment(self.now),
            grain: UNIT,
            past: u128::from(2 * TTL),
            scales: &[Scale::Behind(last), last_request, last_request, last_request],
        };
        let mut write = |value: &dyn Debug| Outline::of(&value, RELATIVE).write(viewpoint, out);
        write(&(held, released));
        for call in &node.calls {
            // Once nobody waits for its reply, a request's number and age no longer matter. This
            // keeps the state space finite, however late the request arrives.
            let is_awaited = call.attempt == node.attempt && call.deadline.is_some();
            let request = is_awaited.then(|| newest - call.request);
            let reported = (back(call.attempt), request, call.deadline);
            write(&(reported, call.operation, &call.stage));
        }
        if let Some(process) = &node.process {
            let Process { campaign, last_request: _, term, works, drains, asleep } = process;
            write(&(term, works, drains, asleep));
            campaign.outline().write(viewpoint, out);
        }
    }
}
