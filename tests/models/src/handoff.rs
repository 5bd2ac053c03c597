//! Shard handoff between three members that share a store. Each member has a shard runner and a
//! planner.
//!
//! Initially only the first member is running, so it gets all shards. The others may start at any
//! time, and draining may take any time up to its deadline. The fault budget covers crashes,
//! sleeping through deadlines, partitions from the store, lost replies, unnoticed planner
//! replacement, and data loss in the store. It also covers writes that arrive at any time after they
//! timed out: joins, heartbeats, and the planner's fences, swaps and evictions.
//!
//! Within a time unit, events happen in a fixed order: shard runners read the document, canceled
//! work stops, and planners receive their replies. Only faults, which can occur at any point,
//! change that order.
//!
//! Safety: no shard has two trusted owners (ONE-OWNER), every stored swap is legal (S2), and a
//! shard runner never runs work outside its trust window or acks a running shard (S3). Liveness:
//! all shards are eventually owned and running (ALL-OWNED).
//!
//! Not modeled: the membership machine (members simply send a heartbeat every unit and follow T1),
//! the dense layout, grace periods, failovers that lose only the latest writes (S12), and work that
//! ignores cancellation.

mod digest;
mod late;
mod node;
mod requests;
mod store;

use std::collections::BTreeSet;

use coordinator_core::machine::planner::PlannerEvent;
use coordinator_core::{FencingToken, Keyspace, Slot};

use super::clock::moment;
use super::explore::Model;
use super::outline::Outlined;
use late::Late;
pub(crate) use node::RELATIVE;
use node::{Node, Process, Run};
use store::Store;

const MEMBERS: usize = 3;
const SHARDS: u16 = 2;
/// The TTL, in units.
const TTL: u32 = 4;
/// How long a member trusts its membership after a heartbeat, in units (T1).
const WINDOW: u32 = TTL - 1;
/// The heartbeat interval, in units. About a third of the TTL.
const BEAT: u32 = 1;
/// The drain timeout, in units.
const DRAIN: u32 = 2;

fn keyspace() -> Keyspace {
    Keyspace::from("orders")
}

/// The fault budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// The number of process crashes.
    pub crashes: u8,
    /// The number of process pauses.
    pub sleeps: u8,
    /// The number of partitions between a member and the store.
    pub cuts: u8,
    /// The number of lost replies to planner requests, heartbeats and shard runner reads.
    pub losses: u8,
    /// The number of planner writes that can reach the store at any time after timing out.
    pub delays: u8,
    /// The number of joins and heartbeats that can do the same.
    pub member_delays: u8,
    /// The number of times a planner is replaced without being notified.
    pub replacements: u8,
    /// The number of times the store loses its data.
    pub data_losses: u8,
}

impl Faults {
    /// No faults.
    pub const NONE: Self = Self {
        crashes: 0,
        sleeps: 0,
        cuts: 0,
        losses: 0,
        delays: 0,
        member_delays: 0,
        replacements: 0,
        data_losses: 0,
    };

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

    /// Sets the maximum number of partitions.
    pub const fn cuts(mut self, cuts: u8) -> Self {
        self.cuts = cuts;
        self
    }

    /// Sets the maximum number of lost replies.
    pub const fn losses(mut self, losses: u8) -> Self {
        self.losses = losses;
        self
    }

    /// Sets the maximum number of delayed planner writes.
    pub const fn delays(mut self, delays: u8) -> Self {
        self.delays = delays;
        self
    }

    /// Sets the maximum number of delayed joins and heartbeats.
    pub const fn member_delays(mut self, member_delays: u8) -> Self {
        self.member_delays = member_delays;
        self
    }

    /// Sets the maximum number of planner replacements.
    pub const fn replacements(mut self, replacements: u8) -> Self {
        self.replacements = replacements;
        self
    }

    /// Sets how many times the store may lose its data.
    pub const fn data_losses(mut self, data_losses: u8) -> Self {
        self.data_losses = data_losses;
        self
    }
}

/// A bug injected into the store, which the model must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A swap is stored regardless of which document it was based on (S2).
    UncheckedSwap,
    /// An ack isn't tied to an epoch, so it covers every revocation so far (S3).
    UntiedAck,
    /// A membership expires before its trust window ends (T1).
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
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the field names are self-explanatory")]
pub enum Action {
    /// A unit of time passes.
    Time,
    /// A planner's request is handled, and the reply is delivered.
    Serve { node: usize, pending: usize },
    /// A planner's request is handled, and the reply is lost.
    LoseReply { node: usize, pending: usize },
    /// A planner's write times out while it is still in flight.
    Delay { node: usize, pending: usize },
    /// A member sends an extra heartbeat, which times out while it is still in flight.
    DelayHeartbeat { node: usize },
    /// One of a member's earlier joins turns out to be still in flight.
    DelayJoin { node: usize },
    /// A delayed request reaches the store.
    Arrive { late: usize },
    /// A shard runner reads the document.
    Read { node: usize },
    /// A shard runner fails to read the document, and retries one time unit later.
    Misread { node: usize },
    /// A shard's work ends.
    End { node: usize, run: usize },
    /// A member acquires the planner lease.
    Elect { node: usize },
    /// A planner learns that it has lost the lease.
    NotifyLoss { node: usize },
    /// The planner loses its lease without being notified.
    Replace,
    /// The reply to the next heartbeat is lost.
    LoseHeartbeatReply { node: usize },
    /// A process crashes.
    Crash { node: usize },
    /// A process starts.
    Start { node: usize },
    /// A process is paused.
    Sleep { node: usize },
    /// A paused process resumes.
    Wake { node: usize },
    /// A member is partitioned from the store.
    Cut { node: usize },
    /// A member can reach the store again.
    Heal { node: usize },
    /// The store loses its data.
    LoseData,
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
        };
        let settled = state.settle();
        debug_assert_eq!(settled, Ok(()), "the first member should be able to join");
        state
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = state.prompt();
        let quiet = actions.is_empty();
        if quiet {
            actions.push(Action::Time);
            state.idle(&mut actions);
        }
        for node in &state.nodes {
            state.process_actions(node, &mut actions);
        }
        if state.faults.replacements > 0 && state.leader.is_some() {
            actions.push(Action::Replace);
        }
        if state.faults.data_losses > 0 {
            actions.push(Action::LoseData);
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        state.apply(*action)?;
        state.settle()?;
        state.check()
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest()
    }

    fn is_good(&self, state: &State) -> bool {
        if state.is_outage() {
            return true;
        }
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
        let fit = |process: &Process| {
            process.membership.is_some() && !process.planner.machine().is_leading()
        };
        self.is_connected() && self.awake().is_some_and(fit)
    }
}

impl State {
    /// Returns the actions that must happen before time advances. Shard runners read first, in a
    /// fixed order because their reads are independent. Then canceled work stops, and finally the
    /// planners receive their replies.
    fn prompt(&self) -> Vec<Action> {
        let store = self.store.machine();
        if let Some(it) = self.nodes.iter().find(|node| node.has_unread_document(store)) {
            let node = it.at;
            let mut actions = vec![Action::Read { node }];
            if self.faults.losses > 0 {
                actions.push(Action::Misread { node });
            }
            return actions;
        }
        if let Some(end) = self.ends(Run::Canceled).next() {
            return vec![end];
        }
        let mut actions = Vec::new();
        for it in &self.nodes {
            self.reply_actions(it, &mut actions);
        }
        if actions.is_empty() && self.leader.is_none() {
            let fit = self.nodes.iter().filter(|node| node.may_lead());
            actions.extend(fit.map(|node| Action::Elect { node: node.at }));
        }
        actions
    }

    fn ends(&self, how: Run) -> impl Iterator<Item = Action> {
        self.nodes.iter().flat_map(move |it| {
            let runs = it.awake().into_iter().flat_map(|process| process.runs.values());
            let ends = runs.enumerate().filter(move |(_, run)| **run == how);
            ends.map(|(run, _)| Action::End { node: it.at, run })
        })
    }

    /// Adds the possible outcomes of a planner's oldest request.
    fn reply_actions(&self, it: &Node, actions: &mut Vec<Action>) {
        let (node, pending) = (it.at, 0);
        let Some(oldest) = it.awake().and_then(|process| process.in_flight.first()) else {
            return;
        };
        actions.push(Action::Serve { node, pending });
        if self.faults.losses > 0 && !it.cut {
            actions.push(Action::LoseReply { node, pending });
        }
        if self.faults.delays > 0 && Late::of(oldest).is_some() {
            actions.push(Action::Delay { node, pending });
        }
    }

    /// Adds the optional actions, which are only enabled when no other action is due.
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
            if self.faults.losses > 0 && !it.loses_reply && !it.cut && !process.asleep {
                actions.push(Action::LoseHeartbeatReply { node });
            }
            if self.faults.member_delays > 0 && it.is_connected() {
                actions.push(Action::DelayHeartbeat { node });
                actions.push(Action::DelayJoin { node });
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

    fn apply(&mut self, action: Action) -> Result<(), String> {
        let now = self.now;
        match action {
            Action::Time => self.pass(),
            Action::Serve { node, pending } => return self.serve(node, pending, true),
            Action::LoseReply { node, pending } => {
                self.faults.losses -= 1;
                return self.serve(node, pending, false);
            }
            Action::Delay { node, pending } => {
                self.faults.delays -= 1;
                self.delay(node, pending);
            }
            Action::DelayHeartbeat { node } => {
                self.faults.member_delays -= 1;
                self.delay_heartbeat(node);
            }
            Action::DelayJoin { node } => {
                self.faults.member_delays -= 1;
                self.late.push(Late::Join(node));
            }
            Action::Arrive { late } => return self.arrive(late),
            Action::Read { node } => return self.nodes[node].read(now, self.store.machine()),
            Action::Misread { node } => {
                self.faults.losses -= 1;
                self.nodes[node].read_fails = true;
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
            Action::LoseHeartbeatReply { node } => {
                self.faults.losses -= 1;
                self.nodes[node].loses_reply = true;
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
            Action::LoseData => {
                self.faults.data_losses -= 1;
                self.store.change(|store| store.lose_data(moment(now)));
            }
        }
        Ok(())
    }

    fn pass(&mut self) {
        self.now += 1;
        let now = self.now;
        if self.store.machine().has_obsolete_records(moment(now)) {
            self.store.change(|store| store.remove_obsolete_records(moment(now)));
        }
        for node in &mut self.nodes {
            node.read_fails = false;
            node.away = if node.is_connected() { 0 } else { (node.away + 1).min(TTL) };
        }
        // A leader that doesn't contact the store for one TTL loses the lease. It detects the loss
        // as soon as it resumes.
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
        self.drop_superseded_heartbeats();
        Ok(())
    }

    fn plan(&mut self, node: usize, event: PlannerEvent) {
        let now = self.now;
        let process = self.nodes[node].process.as_mut();
        if process.is_some_and(|process| process.plan(now, event)) {
            self.leader = self.leader.filter(|leader| *leader != node);
        }
    }

    /// Checks ONE-OWNER across all processes that are within their trust window.
    fn check(&self) -> Result<(), String> {
        let mut owned = BTreeSet::new();
        for process in self.nodes.iter().filter_map(|node| node.process.as_ref()) {
            if !process.is_trusted(self.now) {
                continue;
            }
            let active = process.runs.iter().filter(|(_, run)| **run != Run::Canceled);
            for ((shard, _), _) in active {
                if !owned.insert(*shard) {
                    return Err(format!("ONE-OWNER: shard {shard} has two owners"));
                }
            }
        }
        Ok(())
    }
}
