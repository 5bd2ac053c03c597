//! A model of vote-based election with three voters.
//!
//! Messages are delivered in rounds, within the time unit in which they were sent. All messages in
//! a round arrive before any responses to them, and each member may receive its messages in any
//! order. The fault budget covers lost, duplicated and delayed messages, link failures, crashes,
//! pauses that overrun deadlines, forward clock jumps, and resignations. Each member gets different
//! random values.
//!
//! Safety: trust windows never overlap (ONE-LEADER), and leaders' terms strictly increase
//! (TOKENS-RISE). Liveness: a leader is eventually elected.
//!
//! Not modeled: clock drift (tested in core's `trust` module), wall-clock skew, and races between a
//! message and a simultaneous deadline. Deadlines always fire first.

mod digest;
mod node;

use coordinator_core::machine::vote::{Event, Message};

use super::explore::Model;
pub(crate) use node::RELATIVE;
use node::{InFlight, Node, Sent, name};

const MEMBERS: usize = 3;
/// The voting window, in units.
const WINDOW: u32 = 4;
/// The time between the end of the trust window and the expiry of the promises, in units.
const MARGIN: u32 = 1;
/// How long a leader waits after a confirmation before requesting the next one, in units.
const RENEW: u32 = 2;
/// A paused voter's queue holds the messages of this many units, and drops older ones. A delayed
/// message isn't in the queue, and can arrive at any time.
const BACKLOG: u32 = WINDOW + 2;
/// The size of a clock jump, in units.
const JUMP: u32 = WINDOW;

/// The fault budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Faults {
    /// The number of process crashes.
    pub crashes: u8,
    /// The number of process pauses.
    pub sleeps: u8,
    /// The number of lost messages.
    pub losses: u8,
    /// The number of messages that are delayed arbitrarily.
    pub delays: u8,
    /// The number of duplicated messages. A duplicate may be delayed arbitrarily.
    pub copies: u8,
    /// The number of forward clock jumps.
    pub jumps: u8,
    /// The number of leader resignations.
    pub resigns: u8,
    /// The number of link failures between two members. A failure may last arbitrarily long.
    pub cuts: u8,
}

impl Faults {
    /// No faults.
    pub const NONE: Self = Self {
        crashes: 0,
        sleeps: 0,
        losses: 0,
        delays: 0,
        copies: 0,
        jumps: 0,
        resigns: 0,
        cuts: 0,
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

    /// Sets the maximum number of duplicated messages.
    pub const fn copies(mut self, copies: u8) -> Self {
        self.copies = copies;
        self
    }

    /// Sets the maximum number of clock jumps.
    pub const fn jumps(mut self, jumps: u8) -> Self {
        self.jumps = jumps;
        self
    }

    /// Sets the maximum number of resignations.
    pub const fn resigns(mut self, resigns: u8) -> Self {
        self.resigns = resigns;
        self
    }

    /// Sets the maximum number of link failures.
    pub const fn cuts(mut self, cuts: u8) -> Self {
        self.cuts = cuts;
        self
    }
}

/// A bug injected into the machines' environment, which the model must find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Defect {
    /// A restarted voter votes immediately (V4).
    NoAbstention,
    /// One voter's promises last half as long as the leader assumes (V9).
    ShortPromise,
    /// Promises are timed with a clock that may jump ahead (V1).
    PromiseByJumpyClock,
    /// Terms start at 1 instead of the wall-clock time (V5).
    TermsFromOne,
    /// Crashed voters never restart, so quorum is permanently lost after two crashes.
    NoReturn,
}

/// An election among three voters.
#[derive(Debug, Clone, Copy)]
pub struct Election {
    /// The fault budget.
    pub faults: Faults,
    /// The injected defect, if any.
    pub defect: Option<Defect>,
}

/// The complete state at one instant.
#[derive(Debug, Clone)]
pub struct State {
    now: u32,
    nodes: Vec<Node>,
    packets: Vec<InFlight>,
    faults: Faults,
    /// The highest term trusted so far, with its member and that member's start count.
    led: (u64, usize, u32),
    /// The failed link, identified by the one member it doesn't connect.
    cut: Option<usize>,
}

/// A step of the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the field names are self-explanatory")]
pub enum Action {
    /// A unit of time passes.
    Time,
    /// A message arrives.
    Deliver { packet: usize },
    /// A message is lost.
    Lose { packet: usize },
    /// A message is delayed.
    Delay { packet: usize },
    /// A message arrives, and a duplicate stays in flight.
    Copy { packet: usize },
    /// A process crashes.
    Crash { node: usize },
    /// A process restarts.
    Start { node: usize },
    /// A process is paused.
    Sleep { node: usize },
    /// A paused process resumes.
    Wake { node: usize },
    /// A clock jumps ahead.
    Jump { node: usize },
    /// A leader resigns after its work has stopped.
    Resign { node: usize, next: Option<usize> },
    /// The link between the two members other than `all_but` fails.
    Cut { all_but: usize },
    /// The failed link is restored.
    Heal,
}

impl Model for Election {
    type State = State;
    type Action = Action;

    fn start(&self) -> State {
        let mut nodes: Vec<Node> = (0..MEMBERS).map(Node::new).collect();
        for node in &mut nodes {
            // On its first start a voter has made no promises yet, so this defect doesn't apply.
            let defect = self.defect.filter(|it| *it != Defect::NoAbstention);
            node.start(0, defect);
        }
        State { now: 0, nodes, packets: Vec::new(), faults: self.faults, led: (0, 0, 0), cut: None }
    }

    fn actions(&self, state: &State) -> Vec<Action> {
        let mut actions = Vec::new();
        if state.turn().is_none() {
            actions.push(Action::Time);
        }
        state.deliveries(&mut actions);
        for node in &state.nodes {
            self.process_actions(state, node, &mut actions);
        }
        match state.cut {
            Some(_) => actions.push(Action::Heal),
            None if state.faults.cuts > 0 => {
                actions.extend((0..MEMBERS).map(|all_but| Action::Cut { all_but }));
            }
            None => {}
        }
        actions
    }

    fn act(&self, state: &mut State, action: &Action) -> Result<(), String> {
        let mut sent = Sent::new();
        // A message sent in one round arrives in the next.
        let round = state.turn().map_or(0, |(round, _)| round + 1);
        self.apply(state, action, &mut sent)?;
        if *action == Action::Time {
            state.packets.retain(|it| it.slow || state.now < it.since + BACKLOG);
            for node in &mut state.nodes {
                node.settle(state.now, self.defect, &mut sent)?;
            }
        } else {
            for node in &mut state.nodes {
                node.confirm(state.now, self.defect, &mut sent)?;
            }
        }
        state.post(sent, round);
        state.check()
    }

    fn digest(&self, state: &State) -> u128 {
        state.digest(self.defect)
    }

    fn is_good(&self, state: &State) -> bool {
        let mut awake = state.nodes.iter().filter_map(Node::awake);
        let is_excused = state.is_outage() && self.defect != Some(Defect::NoReturn);
        is_excused || awake.any(|process| process.trusts(state.now).is_some())
    }

    fn passes(&self, action: &Action) -> u16 {
        u16::from(*action == Action::Time)
    }

    fn describe(&self, state: &State, action: &Action) -> String {
        let packet = |it: usize| state.packets[it].to_string();
        match *action {
            Action::Deliver { packet: it } => packet(it),
            Action::Lose { packet: it } => format!("lost: {}", packet(it)),
            Action::Delay { packet: it } => format!("late: {}", packet(it)),
            Action::Copy { packet: it } => format!("duplicated: {}", packet(it)),
            Action::Time
            | Action::Crash { .. }
            | Action::Start { .. }
            | Action::Sleep { .. }
            | Action::Wake { .. }
            | Action::Jump { .. }
            | Action::Resign { .. }
            | Action::Cut { .. }
            | Action::Heal => format!("{action:?}"),
        }
    }
}

impl Election {
    fn process_actions(&self, state: &State, it: &Node, actions: &mut Vec<Action>) {
        let (node, faults) = (it.at, &state.faults);
        let Some(process) = &it.process else {
            if self.defect != Some(Defect::NoReturn) {
                actions.push(Action::Start { node });
            }
            return;
        };
        if faults.crashes > 0 {
            actions.push(Action::Crash { node });
        }
        if process.asleep {
            return actions.push(Action::Wake { node });
        }
        if faults.sleeps > 0 {
            actions.push(Action::Sleep { node });
        }
        if faults.jumps > 0 {
            actions.push(Action::Jump { node });
        }
        if faults.resigns > 0 && process.trusts(state.now).is_some() {
            let successors = (0..MEMBERS).filter(|successor| *successor != node).map(Some);
            let resign = |next| Action::Resign { node, next };
            actions.extend(successors.chain([None]).map(resign));
        }
    }

    fn apply(&self, state: &mut State, action: &Action, sent: &mut Sent) -> Result<(), String> {
        let (now, defect) = (state.now, self.defect);
        match *action {
            Action::Time => state.now += 1,
            Action::Deliver { packet } => {
                let packet = state.packets.remove(packet);
                return state.deliver(&packet, defect, sent);
            }
            Action::Copy { packet } => {
                state.faults.copies -= 1;
                let packet = &mut state.packets[packet];
                let first = packet.clone();
                packet.slow = true;
                return state.deliver(&first, defect, sent);
            }
            Action::Lose { packet } => {
                state.faults.losses -= 1;
                state.packets.remove(packet);
            }
            Action::Delay { packet } => {
                state.faults.delays -= 1;
                state.packets[packet].slow = true;
            }
            Action::Crash { node } => {
                state.faults.crashes -= 1;
                state.nodes[node].process = None;
                let lost = |it: &InFlight| it.to == node && (!it.slow || it.addressee.is_some());
                state.packets.retain(|it| !lost(it));
            }
            Action::Start { node } => state.nodes[node].start(now, defect),
            Action::Sleep { node } => {
                state.faults.sleeps -= 1;
                state.set_asleep(node, true);
            }
            Action::Wake { node } => {
                state.set_asleep(node, false);
                state.deliver_backlog(node);
                return state.nodes[node].settle(now, defect, sent);
            }
            Action::Jump { node } => {
                state.faults.jumps -= 1;
                if let Some(process) = &mut state.nodes[node].process {
                    process.ahead += JUMP;
                }
                return state.nodes[node].settle(now, defect, sent);
            }
            Action::Resign { node, next } => {
                state.faults.resigns -= 1;
                return state.resign(node, next, defect, sent);
            }
            Action::Cut { all_but } => {
                state.faults.cuts -= 1;
                state.cut = Some(all_but);
            }
            Action::Heal => state.cut = None,
        }
        Ok(())
    }
}

impl State {
    /// Returns `true` if no two members can communicate, so there is no quorum.
    fn is_outage(&self) -> bool {
        let awake: Vec<usize> =
            (self.nodes.iter()).filter(|node| node.awake().is_some()).map(|node| node.at).collect();
        match (&awake[..], self.cut) {
            ([one, other], Some(all_but)) => ![*one, *other].contains(&all_but),
            (awake, _) => awake.len() <= MEMBERS / 2,
        }
    }

    /// Returns whether a message must be delivered before time can advance.
    fn is_urgent(&self, packet: &InFlight) -> bool {
        !packet.slow && self.nodes[packet.to].awake().is_some()
    }

    /// Returns the current round and the next member to receive a message. Deliveries to different
    /// members within a round are independent, so they happen in a fixed order.
    fn turn(&self) -> Option<(u32, usize)> {
        let urgent = self.packets.iter().filter(|packet| self.is_urgent(packet));
        urgent.map(|packet| (packet.round, packet.to)).min()
    }

    /// Adds the actions for messages in flight.
    fn deliveries(&self, actions: &mut Vec<Action>) {
        let turn = self.turn();
        for (packet, it) in self.packets.iter().enumerate() {
            if it.slow && self.nodes[it.to].awake().is_some() {
                actions.push(Action::Deliver { packet });
            }
            if !self.is_urgent(it) || turn != Some((it.round, it.to)) {
                continue;
            }
            let link = |it: &InFlight| (it.from, it.to, it.slow, it.round);
            if self.packets[..packet].iter().any(|other| link(other) == link(it)) {
                continue;
            }
            actions.push(Action::Deliver { packet });
            if self.faults.losses > 0 {
                actions.push(Action::Lose { packet });
            }
            if self.faults.delays > 0 {
                actions.push(Action::Delay { packet });
            }
            if self.faults.copies > 0 {
                actions.push(Action::Copy { packet });
            }
        }
    }

    fn deliver(
        &mut self,
        packet: &InFlight,
        defect: Option<Defect>,
        sent: &mut Sent,
    ) -> Result<(), String> {
        let node = &mut self.nodes[packet.to];
        if packet.addressee.is_some_and(|it| it != node.instance()) {
            return Ok(());
        }
        let event = Event::Received(Message::clone(&packet.message));
        node.feed(self.now, event, defect, sent)
    }

    /// Sends messages, dropping any that are addressed to a crashed member or would cross a failed
    /// link.
    fn post(&mut self, sent: Sent, round: u32) {
        for packet in sent {
            let is_cut = self.cut.is_some_and(|it| it != packet.from && it != packet.to);
            if self.nodes[packet.to].process.is_some() && !is_cut {
                self.packets.push(InFlight { round, ..packet });
            }
        }
        // Rounds are numbered relative to the current one.
        let first = self.turn().map_or(0, |(round, _)| round);
        for packet in &mut self.packets {
            packet.round = packet.round.saturating_sub(first);
        }
    }

    /// Prioritizes the messages that arrived while the member was asleep.
    fn deliver_backlog(&mut self, node: usize) {
        for packet in self.packets.iter_mut().filter(|packet| packet.to == node) {
            packet.round = 0;
        }
    }

    fn set_asleep(&mut self, node: usize, asleep: bool) {
        if let Some(process) = &mut self.nodes[node].process {
            process.asleep = asleep;
        }
    }

    fn resign(
        &mut self,
        node: usize,
        next: Option<usize>,
        defect: Option<Defect>,
        sent: &mut Sent,
    ) -> Result<(), String> {
        let process = self.nodes[node].process.as_ref();
        let Some(term) = process.and_then(|process| process.trusts(self.now)) else {
            return Ok(());
        };
        let next = next.map(name);
        self.nodes[node].feed(self.now, Event::Resign { term, next }, defect, sent)
    }

    fn check(&mut self) -> Result<(), String> {
        let mut leaders = 0;
        for node in &self.nodes {
            let term = node.process.as_ref().and_then(|it| it.trusts(self.now));
            let Some(term) = term else { continue };
            leaders += 1;
            let leader_id = (term, node.at, node.starts);
            if leader_id != self.led && term <= self.led.0 {
                return Err("TOKENS-RISE: the new leader's term did not increase".to_owned());
            }
            self.led = leader_id;
        }
        if leaders > 1 {
            return Err("ONE-LEADER: two trust windows overlap".to_owned());
        }
        Ok(())
    }
}
