//! Hand-off of shards: three members, each with its shard runner and its planner, and the store between
//! them.
//!
//! Only the first member runs at the start, so it gets all shards. The others start at any time.
//! The fault budget covers these: a member crashes, sleeps through its deadlines, or is cut off
//! from the store for any time; the reply to a planner's request or to a heartbeat is lost; a swap
//! arrives long after its planner timed out; a second planner leads without the first one knowing;
//! the store loses its data. Draining work takes any time up to its deadline.
//!
//! Within a unit the order is fixed: shard runners read, cancelled work ends, planners are
//! answered. Only faults, which may come at any point, change that order.
//!
//! Always: no shard has two owners that trust (ONE-OWNER); each swap that is stored is legal (S2);
//! a shard runner runs nothing without trust, and acks nothing that runs (S3). Eventually: all shards are
//! owned and run (ALL-OWNED).
//!
//! Not modelled: the membership machine (here a member sends a heartbeat every unit, and trusts as
//! T1 says); the dense layout; grace for static names; fail-overs that lose only the last writes
//! (S12); work that ignores cancellation.

mod digest;
mod node;
mod requests;
mod store;

use std::collections::BTreeSet;

use coordinator_core::machine::planner::{PlannerAction, PlannerEvent};
use coordinator_core::{FencingToken, Keyspace, Slot};

use super::clock::moment;
use super::explore::Model;
use super::outline::Outlined;
use node::{Node, Process, RELATIVE, Run, StoreRequest};
use store::Store;

const MEMBERS: usize = 3;
const SHARDS: u16 = 2;
/// In units.
const TTL: u32 = 4;
/// How long a member trusts its membership after a heartbeat, in units (T1).
const WINDOW: u32 = TTL - 1;
/// The heartbeat interval, in units. About a third of the TTL.
const BEAT: u32 = 1;
/// The drain timeout, in units.
const DRAIN: u32 = 2;
/// The longest time a late request stays in the network, in units.
const LINGER: u32 = TTL;
/// The longest time for which no member can reach the store, in units.
const MAX_OUTAGE: u8 = 3;

fn keyspace() -> Keyspace {
    Keyspace::from("orders")
}

/// The fault budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// Processes that crash.
    pub crashes: u8,
    /// Processes that sleep.
    pub sleeps: u8,
    /// Members that are cut off from the store.
    pub cuts: u8,
    /// Lost replies to planners, heartbeats and shard runners.
    pub losses: u8,
    /// Swaps that arrive long after they timed out.
    pub delays: u8,
    /// Planners that are replaced without knowing it.
    pub replacements: u8,
    /// Data losses in the store.
    pub forgets: u8,
}

impl Faults {
    /// No faults.
    pub const NONE: Self = Self {
        crashes: 0,
        sleeps: 0,
        cuts: 0,
        losses: 0,
        delays: 0,
        replacements: 0,
        forgets: 0,
    };

    /// Sets the budget for this fault.
    pub const fn crashes(mut self, crashes: u8) -> Self {
        self.crashes = crashes;
        self
    }

    /// Sets the budget for this fault.
    pub const fn sleeps(mut self, sleeps: u8) -> Self {
        self.sleeps = sleeps;
        self
    }

    /// Sets the budget for this fault.
    pub const fn cuts(mut self, cuts: u8) -> Self {
        self.cuts = cuts;
        self
    }

    /// Sets the budget for this fault.
    pub const fn losses(mut self, losses: u8) -> Self {
        self.losses = losses;
        self
    }

    /// Sets the budget for this fault.
    pub const fn delays(mut self, delays: u8) -> Self {
        self.delays = delays;
        self
    }

    /// Sets the budget for this fault.
    pub const fn replacements(mut self, replacements: u8) -> Self {
        self.replacements = replacements;
        self
    }

    /// Sets the budget for this fault.
    pub const fn forgets(mut self, forgets: u8) -> Self {
        self.forgets = forgets;
        self
    }
}

/// A bug injected into the store, which the model must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A swap is stored whatever document it was based on (S2).
    UncheckedSwap,
    /// An ack applies to everything that was revoked by then (S3).
    UntiedAck,
    /// A member expires before its own trust ends (T1).
    ShortTtl,
    /// Members never expire.
    NeverDue,
}

/// Three members that share a keyspace.
#[derive(Debug, Clone, Copy)]
pub struct Handoff {
    /// The fault budget.
    pub faults: Faults,
    /// The injected defect, if any.
    pub defect: Option<Defect>,
}

/// A swap whose planner has stopped waiting.
#[derive(Debug, Clone)]
struct Late {
    ask: StoreRequest,
    since: u32,
}

/// The complete state at one instant.
#[derive(Debug, Clone)]
pub struct State {
    now: u32,
    store: Outlined<Store>,
    nodes: Vec<Node>,
    late: Vec<Late>,
    faults: Faults,
    /// The holder of the planner lease. `token` is that lease's newest token.
    leader: Option<usize>,
    token: u64,
    /// For how many units no member could reach the store.
    outage: u8,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names of the fields explain them")]
pub enum Action {
    /// A unit of time passes.
    Time,
    /// A planner's request is handled, and answered.
    Serve { node: usize, ask: usize },
    /// A planner's request is handled, and the reply is lost.
    LoseAnswer { node: usize, ask: usize },
    /// A swap times out while it is still in flight.
    Delay { node: usize, ask: usize },
    /// A late swap arrives.
    Arrive { late: usize },
    /// A shard runner reads the document.
    Read { node: usize },
    /// A shard runner fails to read the document, and retries in a unit.
    Misread { node: usize },
    /// A shard's work ends.
    End { node: usize, run: usize },
    /// A member gets the planners' lease.
    Elect { node: usize },
    /// A planner learns that it has lost the lease.
    NotifyLoss { node: usize },
    /// The planner lease becomes free without its holder knowing.
    Replace,
    /// The answer to the next heartbeat gets lost.
    LoseHeartbeatAnswer { node: usize },
    /// A process crashes.
    Crash { node: usize },
    /// A process starts.
    Start { node: usize },
    /// A process is paused.
    Sleep { node: usize },
    /// A paused process resumes.
    Wake { node: usize },
    /// A member cannot reach the store.
    Cut { node: usize },
    /// A member can reach the store again.
    Heal { node: usize },
    /// The store loses its data.
    Forget,
}

impl Model for Handoff {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut nodes: Vec<Node> = (0..MEMBERS).map(Node::new).collect();
        nodes[0].start(0);
        let mut state = State {
            now: 0,
            store: Outlined::new(Store::new(self.defect), RELATIVE),
            nodes,
            late: Vec::new(),
            faults: self.faults,
            leader: None,
            token: 0,
            outage: 0,
        };
        let settled = state.settle();
        debug_assert_eq!(settled, Ok(()), "a member can join");
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = state.prompt();
        let quiet = actions.is_empty();
        if quiet {
            let must_return = state.outage >= MAX_OUTAGE && state.is_outage();
            if !must_return {
                actions.push(Action::Time);
            }
            state.idle(&mut actions);
        }
        for node in &state.nodes {
            state.process_actions(node, &mut actions);
        }
        if state.faults.replacements > 0 && state.leader.is_some() {
            actions.push(Action::Replace);
        }
        if state.faults.forgets > 0 {
            actions.push(Action::Forget);
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        state.happen(*action)?;
        state.settle()?;
        state.check()
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest()
    }

    fn is_good(&self, state: &State) -> bool {
        let Some(document) = &state.store.machine().document else {
            return false;
        };
        document.numbered().all(|(shard, slot)| {
            let runs = |node: &Node| {
                let runs = |process: &Process| match slot {
                    Slot::Owned { token, .. } | Slot::Revoking { token, .. } => {
                        let run = process.runs.get(&(shard, *token));
                        process.is_trusted(state.now)
                            && matches!(run, Some(Run::Running | Run::Draining))
                    }
                    Slot::Free { .. } => false,
                };
                node.awake().is_some_and(runs)
            };
            state.nodes.iter().any(runs)
        })
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(*action == Action::Time)
    }
}

impl Node {
    fn may_lead(&self) -> bool {
        let fit =
            |process: &Process| process.life.is_some() && !process.planner.machine().is_leading();
        self.is_connected() && self.awake().is_some_and(fit)
    }
}

impl State {
    /// The actions that must happen before time advances. Shard runners read first, in a fixed
    /// order because their reads are independent. Then cancelled work ends, and then the planners
    /// are answered.
    fn prompt(&self) -> Vec<Action> {
        let store = self.store.machine();
        if let Some(it) = self.nodes.iter().find(|node| node.has_news(store)) {
            let node = it.at;
            let mut actions = vec![Action::Read { node }];
            if self.faults.losses > 0 {
                actions.push(Action::Misread { node });
            }
            return actions;
        }
        if let Some(end) = self.ends(Run::Cancelled).next() {
            return vec![end];
        }
        let mut actions = Vec::new();
        for it in &self.nodes {
            self.answers(it, &mut actions);
        }
        if actions.is_empty() && self.leader.is_none() {
            let fit = self.nodes.iter().filter(|node| node.may_lead());
            actions.extend(fit.map(|node| Action::Elect { node: node.at }));
        }
        actions
    }

    fn ends(&self, how: Run) -> impl Iterator<Item = Action> {
        self.nodes.iter().flat_map(move |it| {
            let runs = it
                .awake()
                .into_iter()
                .flat_map(|process| process.runs.values());
            let ends = runs.enumerate().filter(move |(_, run)| **run == how);
            ends.map(|(run, _)| Action::End { node: it.at, run })
        })
    }

    /// How a planner's first request can be answered.
    fn answers(&self, it: &Node, actions: &mut Vec<Action>) {
        let (node, ask) = (it.at, 0);
        let Some(asked) = it.awake().and_then(|process| process.asks.first()) else {
            return;
        };
        actions.push(Action::Serve { node, ask });
        if self.faults.losses > 0 && !it.cut {
            actions.push(Action::LoseAnswer { node, ask });
        }
        if self.faults.delays > 0 && matches!(*asked.action, PlannerAction::Swap(_)) {
            actions.push(Action::Delay { node, ask });
        }
    }

    /// Adds the actions that are possible when none is due.
    fn idle(&self, actions: &mut Vec<Action>) {
        actions.extend(self.ends(Run::Draining));
        actions.extend((0..self.late.len()).map(|late| Action::Arrive { late }));
        for it in &self.nodes {
            let node = it.at;
            let Some(process) = &it.process else {
                actions.push(Action::Start { node });
                continue;
            };
            let leads = process.planner.machine().is_leading();
            if leads && !process.asleep && self.leader != Some(node) {
                actions.push(Action::NotifyLoss { node });
            }
            if self.faults.losses > 0 && !it.loses_answer && !it.cut && !process.asleep {
                actions.push(Action::LoseHeartbeatAnswer { node });
            }
        }
    }

    /// Adds the actions that can happen to a member at any time.
    fn process_actions(&self, it: &Node, actions: &mut Vec<Action>) {
        let (node, faults) = (it.at, &self.faults);
        let Some(process) = &it.process else { return };
        if faults.crashes > 0 {
            actions.push(Action::Crash { node });
        }
        if process.asleep {
            return actions.push(Action::Wake { node });
        }
        if faults.sleeps > 0 {
            actions.push(Action::Sleep { node });
        }
        if it.cut {
            actions.push(Action::Heal { node });
        } else if faults.cuts > 0 {
            actions.push(Action::Cut { node });
        }
    }

    fn happen(&mut self, action: Action) -> Result<(), String> {
        let now = self.now;
        match action {
            Action::Time => self.pass(),
            Action::Serve { node, ask } => return self.serve(node, ask, true),
            Action::LoseAnswer { node, ask } => {
                self.faults.losses -= 1;
                return self.serve(node, ask, false);
            }
            Action::Delay { node, ask } => {
                self.faults.delays -= 1;
                self.delay(node, ask);
            }
            Action::Arrive { late } => {
                let ask = self.late.remove(late).ask;
                if let PlannerAction::Swap(swap) = &*ask.action {
                    // The planner no longer waits for the reply.
                    return self.swap(swap, &ask.snapshot).map(drop);
                }
            }
            Action::Read { node } => return self.nodes[node].read(now, self.store.machine()),
            Action::Misread { node } => {
                self.faults.losses -= 1;
                self.nodes[node].blind = true;
            }
            Action::End { node, run } => return self.nodes[node].end(now, run),
            Action::Elect { node } => {
                self.token += 1;
                self.leader = Some(node);
                let token = FencingToken::new(self.token);
                self.plan(node, PlannerEvent::Leading { token });
            }
            Action::NotifyLoss { node } => self.plan(node, PlannerEvent::Lost),
            Action::Replace => {
                self.faults.replacements -= 1;
                self.leader = None;
            }
            Action::LoseHeartbeatAnswer { node } => {
                self.faults.losses -= 1;
                self.nodes[node].loses_answer = true;
            }
            Action::Crash { node } => {
                self.faults.crashes -= 1;
                self.nodes[node].process = None;
                self.leader = self.leader.filter(|leader| *leader != node);
            }
            Action::Start { node } => self.nodes[node].start(now),
            Action::Sleep { node } => {
                self.faults.sleeps -= 1;
                self.set_asleep(node, true);
            }
            Action::Wake { node } => {
                self.set_asleep(node, false);
                if self.leader != Some(node) {
                    self.plan(node, PlannerEvent::Lost);
                }
            }
            Action::Cut { node } => {
                self.faults.cuts -= 1;
                self.nodes[node].cut = true;
            }
            Action::Heal { node } => self.nodes[node].cut = false,
            Action::Forget => {
                self.faults.forgets -= 1;
                self.store.change(|store| store.forget(moment(now)));
            }
        }
        Ok(())
    }

    fn pass(&mut self) {
        self.outage = if self.is_outage() {
            MAX_OUTAGE.min(self.outage + 1)
        } else {
            0
        };
        self.now += 1;
        let now = self.now;
        self.late.retain(|late| now < late.since + LINGER);
        if self.store.machine().is_untidy(moment(now)) {
            self.store.change(|store| store.tidy(moment(now)));
        }
        for node in &mut self.nodes {
            node.blind = false;
            node.away = if node.is_connected() {
                0
            } else {
                (node.away + 1).min(TTL)
            };
        }
        // A leader that is silent for a TTL loses the lease, and learns of it as soon as it runs.
        if let Some(leader) = self.leader
            && self.nodes[leader].away >= TTL
        {
            self.leader = None;
            if self.nodes[leader].awake().is_some() {
                self.plan(leader, PlannerEvent::Lost);
            }
        }
    }

    fn is_outage(&self) -> bool {
        !self.nodes.iter().any(Node::is_connected)
    }

    fn set_asleep(&mut self, node: usize, asleep: bool) {
        if let Some(process) = &mut self.nodes[node].process {
            process.asleep = asleep;
        }
    }

    fn settle(&mut self) -> Result<(), String> {
        for node in 0..MEMBERS {
            if self.nodes[node].settle(self.now, &mut self.store)? {
                self.leader = self.leader.filter(|leader| *leader != node);
            }
        }
        Ok(())
    }

    fn plan(&mut self, node: usize, event: PlannerEvent) {
        let now = self.now;
        let process = self.nodes[node].process.as_mut();
        if process.is_some_and(|process| process.plan(now, event)) {
            self.leader = self.leader.filter(|leader| *leader != node);
        }
    }

    /// ONE-OWNER, checked among all running processes that are trusted.
    fn check(&self) -> Result<(), String> {
        let mut owned = BTreeSet::new();
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            if !process.is_trusted(self.now) {
                continue;
            }
            let active = process
                .runs
                .iter()
                .filter(|(_, run)| **run != Run::Cancelled);
            for ((shard, _), _) in active {
                if !owned.insert(*shard) {
                    return Err(format!("ONE-OWNER: shard {shard} has two owners"));
                }
            }
        }
        Ok(())
    }
}
