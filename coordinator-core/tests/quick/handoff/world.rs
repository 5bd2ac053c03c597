//! Simulated nodes, each with a shard runner and a planner, on a network that delays and drops
//! messages.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::__private::Evidence;
use coordinator_core::machine::planner::{Planner, PlannerAction, PlannerConfig, PlannerEvent};
use coordinator_core::machine::shard_runner::{
    ShardRunner, ShardRunnerAction, ShardRunnerConfig, ShardRunnerEvent,
};
use coordinator_core::{
    Document, Epoch, ErrorKind, FencingToken, Incarnation, Keyspace, Layout, LostCause, MemberId,
    MemberLife, MemoryId, Moment, ShardId, Slot, Snapshot, Sticky,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::handoff::store::Store;

pub(crate) const TTL: Duration = Duration::from_secs(1);
const WINDOW: Duration = Duration::from_millis(900);
const BEAT: Duration = Duration::from_millis(300);
const NODES: usize = 4;

pub(crate) fn keyspace() -> Keyspace {
    Keyspace::from("orders")
}

/// The work on one shard.
struct Run {
    /// When the work will stop, if a stop was requested.
    stops_at: Option<Moment>,
    canceled: bool,
}

struct Node {
    id: MemberId,
    fixed: bool,
    runner: ShardRunner,
    planner: Planner,
    incarnation: Option<Incarnation>,
    trusted_until: Moment,
    runs: BTreeMap<(ShardId, Epoch), Run>,
    serving: bool,
    beat_at: Moment,
    /// The last snapshot that the planner has received.
    snapshot: Arc<Snapshot>,
    /// The id of the in-flight snapshot request.
    reading: u64,
    /// When the current partition, pause or crash ends.
    partitioned_until: Moment,
    paused_until: Moment,
    crashed_until: Moment,
    /// Whether the node's work ignores drain requests.
    ignores_drain: bool,
}

/// A response in flight to a planner.
struct InFlight {
    at: Moment,
    to: usize,
    /// The recipient's crash count. Responses to a crashed process are dropped.
    generation: u64,
    event: PlannerEvent,
}

pub(crate) struct World {
    seed: u64,
    random: StdRng,
    millis: u64,
    config: PlannerConfig,
    store: Store,
    nodes: Vec<Node>,
    generations: Vec<u64>,
    packets: Vec<InFlight>,
    leader: Option<usize>,
    tokens: u64,
    faults: bool,
    /// The index of the member that was permanently killed, if any.
    lost: Option<usize>,
}

impl World {
    pub(crate) fn new(seed: u64, config: PlannerConfig, fixed: bool) -> Self {
        let nodes = (0..NODES).map(|at| Node::new(at, &config, fixed)).collect();
        Self {
            seed,
            random: StdRng::seed_from_u64(seed),
            millis: 10_000,
            config,
            store: Store::default(),
            nodes,
            generations: vec![0; NODES],
            packets: Vec::new(),
            leader: None,
            tokens: 0,
            faults: true,
            lost: None,
        }
    }

    pub(crate) fn now(&self) -> Moment {
        Moment::since_origin(Duration::from_millis(self.millis))
    }

    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.store.document.as_ref().map(|(epoch, _)| *epoch)
    }

    /// Clears all faults.
    pub(crate) fn heal(&mut self) {
        let now = self.now();
        for node in &mut self.nodes {
            (node.partitioned_until, node.paused_until) = (now, now);
            node.crashed_until = node.crashed_until.min(now);
            node.ignores_drain = false;
        }
        for at in 0..NODES {
            self.set_serving(at, true);
        }
    }

    /// Kills a process permanently.
    pub(crate) fn lose(&mut self, at: usize) {
        self.crash(at, Duration::from_hours(1_000));
        self.lost = Some(at);
    }

    fn crash(&mut self, at: usize, away: Duration) {
        self.generations[at] += 1;
        let fixed = self.nodes[at].fixed;
        self.nodes[at] = Node::new(at, &self.config, fixed);
        self.nodes[at].crashed_until = self.now() + away;
    }

    pub(crate) fn step(&mut self, faults: bool) {
        self.faults = faults;
        self.millis += self.random.random_range(1..40);
        if faults {
            self.inject_fault();
        }
        self.elect();
        for at in 0..NODES {
            self.live(at);
        }
        self.deliver();
        for at in 0..NODES {
            if self.is_awake(at)
                && self.nodes[at].planner.deadline().is_some_and(|due| self.now() >= due)
            {
                self.plan(at, PlannerEvent::Tick);
            }
        }
        self.check();
    }

    /// Occasionally injects a random fault.
    fn inject_fault(&mut self) {
        let now = self.now();
        let at = self.random.random_range(0..NODES);
        let long = Duration::from_millis(self.random.random_range(100..4_000));
        match self.random.random_range(0..240) {
            0 => self.nodes[at].partitioned_until = now + long,
            1 => self.nodes[at].paused_until = now + long,
            2 => self.crash(at, long),
            3 => self.nodes[at].ignores_drain ^= true,
            4 => {
                let serving = self.random.random();
                self.set_serving(at, serving);
            }
            5 => {
                if let Some(life) = self.nodes[at].member_key() {
                    self.store.erase(&life);
                }
            }
            6 => self.restart_cleanly(at),
            // Elect a new planner, possibly without the old one noticing.
            7 | 8 => self.leader = None,
            _ => {}
        }
    }

    /// Stops the work, leaves the group, and restarts shortly afterward.
    fn restart_cleanly(&mut self, at: usize) {
        let now = self.now();
        if let Some(life) = self.nodes[at].member_key().filter(|_| self.is_connected(at)) {
            self.store.leave(now, &life);
            self.crash(at, Duration::from_millis(500));
        }
    }

    fn set_serving(&mut self, at: usize, serving: bool) {
        if self.nodes[at].serving != serving && self.is_awake(at) {
            let within = self.config.drain_timeout;
            self.nodes[at].serving = serving;
            self.step_runner(
                at,
                if serving {
                    ShardRunnerEvent::Serve(ShardRunnerConfig::new(within))
                } else {
                    ShardRunnerEvent::Drain { within }
                },
            );
        }
    }

    fn is_awake(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        self.now() >= node.paused_until && self.now() >= node.crashed_until
    }

    fn is_connected(&self, at: usize) -> bool {
        self.is_awake(at) && self.now() >= self.nodes[at].partitioned_until
    }

    /// Gives the planner lease to a member that serves the keyspace. The previous planner isn't
    /// always notified.
    fn elect(&mut self) {
        let fit = |world: &Self, at: usize| {
            world.is_connected(at)
                && world.nodes[at].serving
                && world.nodes[at].incarnation.is_some()
        };
        if self.leader.is_some_and(|at| fit(self, at) && self.nodes[at].planner.is_leading()) {
            return;
        }
        let candidates: Vec<usize> = (0..NODES).filter(|at| fit(self, *at)).collect();
        if candidates.is_empty() {
            return;
        }
        let at = candidates[self.random.random_range(0..candidates.len())];
        for other in 0..NODES {
            let reported = !self.faults || self.random.random_bool(0.5);
            if other != at && self.is_awake(other) && reported {
                self.plan(other, PlannerEvent::Lost);
            }
        }
        self.tokens += 1;
        self.leader = Some(at);
        let token = FencingToken::new(self.tokens);
        self.plan(at, PlannerEvent::Leading { token });
    }

    /// Advances one node's work, heartbeats and document reads.
    fn live(&mut self, at: usize) {
        if !self.is_awake(at) {
            return;
        }
        let now = self.now();
        self.step_runner(at, ShardRunnerEvent::Tick);
        let gone: Vec<_> = self.nodes[at].gone(now);
        for (shard, token) in gone {
            self.nodes[at].runs.remove(&(shard, token));
            self.step_runner(at, ShardRunnerEvent::Ended { shard, token });
        }
        if self.nodes[at].incarnation.is_some() && now >= self.nodes[at].trusted_until {
            self.nodes[at].incarnation = None;
            self.step_runner(at, ShardRunnerEvent::MembershipLost(LostCause::Expired));
        }
        if self.is_connected(at) && now >= self.nodes[at].beat_at {
            self.beat(at);
        }
        if self.is_connected(at) && self.random.random_bool(0.3) {
            self.read(at);
        }
    }

    fn beat(&mut self, at: usize) {
        let now = self.now();
        let lost = self.faults && self.random.random_bool(0.1);
        let node = &mut self.nodes[at];
        node.beat_at = now + BEAT;
        let Some(life) = node.member_key() else {
            let joined = self.store.join(now, &node.id, node.fixed, node.serving);
            if let Some(incarnation) = joined.filter(|_| !lost) {
                node.incarnation = Some(incarnation);
                node.trusted_until = now + WINDOW;
                let until = node.trusted_until;
                self.step_runner(at, ShardRunnerEvent::Joined { incarnation, until });
                self.plan(at, PlannerEvent::Beat { memory: MemoryId::from("memory") });
            }
            return;
        };
        let report = node.runner.current_report().clone();
        let alive = self.store.heartbeat(now, &life, node.serving, &report);
        if lost {
            return;
        }
        if alive {
            node.trusted_until = now + WINDOW;
            let until = node.trusted_until;
            self.step_runner(at, ShardRunnerEvent::Trusted(until));
            self.plan(at, PlannerEvent::Beat { memory: MemoryId::from("memory") });
        } else {
            node.incarnation = None;
            self.step_runner(at, ShardRunnerEvent::MembershipLost(LostCause::Expired));
        }
    }

    fn read(&mut self, at: usize) {
        let document = self.stored().map(Box::new);
        let under = MemoryId::from("memory");
        self.step_runner(at, ShardRunnerEvent::Read { document, under });
    }

    fn stored(&self) -> Option<Document> {
        let (epoch, bytes) = self.store.document.as_ref()?;
        Some(Document::decode(*epoch, bytes).expect("only legal documents are stored"))
    }

    fn step_runner(&mut self, at: usize, event: ShardRunnerEvent) {
        let now = self.now();
        for action in self.nodes[at].runner.step(now, event) {
            match action {
                ShardRunnerAction::Start { shard, token, .. } => {
                    let run = Run { stops_at: None, canceled: false };
                    self.nodes[at].runs.insert((shard, token), run);
                }
                ShardRunnerAction::Drain { shard, token, .. } => {
                    let takes = Duration::from_millis(self.random.random_range(0..600));
                    self.nodes[at].stop(shard, token, now + takes, false);
                }
                ShardRunnerAction::Cancel { shard, token, .. } => {
                    // Blocking code also takes a while to respond to cancellation.
                    let reaction_time = if self.nodes[at].ignores_drain { 3_000 } else { 50 };
                    let takes = Duration::from_millis(self.random.random_range(0..reaction_time));
                    self.nodes[at].stop(shard, token, now + takes, true);
                }
                ShardRunnerAction::Report(_) => self.nodes[at].beat_at = now,
                ShardRunnerAction::Read
                | ShardRunnerAction::Verified(_)
                | ShardRunnerAction::LeaveAndRejoin => {}
            }
        }
        self.nodes[at].runner.check(now).expect("the shard runner's invariants should hold");
    }

    fn plan(&mut self, at: usize, event: PlannerEvent) {
        // The planner ignores responses to abandoned requests.
        if let PlannerEvent::SnapshotAnswered { request, answer: Ok(snapshot) } = &event
            && *request == self.nodes[at].reading
        {
            self.nodes[at].snapshot = snapshot.clone();
        }
        let now = self.now();
        let actions = self.nodes[at].planner.step(now, event);
        for action in actions {
            self.perform(at, action);
        }
    }

    /// Performs a request. The network may drop either the request or its response.
    fn perform(&mut self, at: usize, action: PlannerAction) {
        let now = self.now();
        let lossy = self.faults || !self.is_connected(at);
        let request_lost = !self.is_connected(at) || (lossy && self.random.random_bool(0.05));
        let response_lost = request_lost || (lossy && self.random.random_bool(0.05));
        let event = match action {
            PlannerAction::Lead { request, token } => {
                let answer = if request_lost {
                    Err(ErrorKind::Unavailable)
                } else {
                    Ok(self.store.lead(token))
                };
                let answer = or_unknown(answer, response_lost);
                PlannerEvent::LeadAnswered { request, answer }
            }
            PlannerAction::Load { request } => {
                let answer = or_unknown(Ok(self.store.load()), response_lost);
                PlannerEvent::LoadAnswered { request, answer }
            }
            PlannerAction::ReadSnapshot { request } => {
                self.nodes[at].reading = request;
                let answer = or_unknown(Ok(Arc::new(self.store.snapshot(now))), response_lost);
                PlannerEvent::SnapshotAnswered { request, answer }
            }
            PlannerAction::Swap(swap) => {
                let request = swap.request;
                let answer = if request_lost {
                    Err(ErrorKind::Unavailable)
                } else {
                    let before = self.stored();
                    let answer = self.store.swap(now, &swap);
                    if let Some(before) = before.filter(|before| self.epoch() != Some(before.epoch))
                    {
                        self.check_step(at, &before, &swap.ended);
                    }
                    Ok(answer)
                };
                let answer = or_unknown(answer, response_lost);
                PlannerEvent::SwapAnswered { request, answer }
            }
            PlannerAction::Evict { life, .. } => {
                let answer = or_unknown(Ok(self.store.evict(now, &life)), response_lost);
                PlannerEvent::EvictAnswered { life, answer }
            }
            PlannerAction::Resign { .. } => {
                self.leader = self.leader.filter(|leader| *leader != at);
                return;
            }
        };
        let takes = Duration::from_millis(self.random.random_range(0..60));
        self.packets.push(InFlight {
            at: now + takes,
            to: at,
            generation: self.generations[at],
            event,
        });
    }

    fn deliver(&mut self) {
        let now = self.now();
        let due = self.packets.extract_if(.., |packet| packet.at <= now);
        let due: Vec<InFlight> = due.collect();
        for packet in due {
            if packet.generation != self.generations[packet.to] {
                continue;
            }
            if self.is_awake(packet.to) {
                self.plan(packet.to, packet.event);
            } else {
                self.packets.push(packet);
            }
        }
    }

    /// S2: the stored document is a legal successor of the previous one, given what the planner
    /// knew.
    fn check_step(&self, at: usize, before: &Document, ended: &[MemberLife]) {
        let after = self.stored().expect("it was just stored");
        let keyspace = keyspace();
        let evidence = Evidence { keyspace: &keyspace, snapshot: &self.nodes[at].snapshot, ended };
        if let Err(illegal) = after.follows(before, &evidence) {
            panic!("seed {}: {illegal}", self.seed);
        }
    }

    /// Checks ONE-OWNER for all work that is running within its trust window. In the dense layout,
    /// only one split may be active.
    fn check(&self) {
        let now = self.now();
        let dense = self.config.layout == Layout::Dense;
        let mut owners: BTreeMap<ShardId, usize> = BTreeMap::new();
        let mut split = None;
        for (at, node) in self.nodes.iter().enumerate() {
            // A paused process does no work, and checks its clock as soon as it resumes.
            if !self.is_awake(at) || node.incarnation.is_none() || now >= node.trusted_until {
                continue;
            }
            for (&(shard, token), run) in &node.runs {
                if run.canceled {
                    continue;
                }
                let other = owners.insert(shard, at);
                assert_eq!(
                    other, None,
                    "seed {}: shard {shard} has two owners at {now:?}",
                    self.seed
                );
                if dense {
                    let other = *split.get_or_insert(token);
                    assert_eq!(
                        other, token,
                        "seed {}: two splits are active at {now:?}",
                        self.seed
                    );
                }
            }
        }
    }

    /// Returns whether the shards are balanced and each is running on its owner.
    pub(crate) fn has_converged(&self) -> bool {
        let Some(document) = self.stored() else {
            return false;
        };
        let mut counts = vec![0; NODES];
        for (shard, slot) in document.numbered() {
            let Slot::Owned { token, .. } = slot else {
                return false;
            };
            let runs = |node: &Node| {
                let run = node.runs.get(&(shard, *token)).is_some_and(|run| run.stops_at.is_none());
                run && document.owner(shard) == node.member_key().as_ref()
            };
            let Some(at) = self.nodes.iter().position(runs) else {
                return false;
            };
            counts[at] += 1;
        }
        if let Some(lost) = self.lost {
            counts.remove(lost);
        }
        let (max, min) = (counts.iter().max(), counts.iter().min());
        let even = max.zip(min).is_some_and(|(max, min)| max - min <= 1);
        even && (self.config.layout != Layout::Dense || document.slots.len() == counts.len())
    }

    pub(crate) fn describe(&self) -> String {
        format!("{:?}\n{:#?}", self.stored(), self.store.snapshot(self.now()).members)
    }
}

impl Node {
    fn new(at: usize, config: &PlannerConfig, fixed: bool) -> Self {
        let id = MemberId::new(format!("m{at}"));
        let mut runner = ShardRunner::new(id.clone());
        let serve = ShardRunnerEvent::Serve(ShardRunnerConfig::new(config.drain_timeout));
        assert_eq!(runner.step(Moment::ZERO, serve), []);
        Self {
            id,
            fixed,
            runner,
            planner: Planner::new(config.clone(), Arc::new(Sticky::new())),
            incarnation: None,
            trusted_until: Moment::ZERO,
            runs: BTreeMap::new(),
            serving: true,
            beat_at: Moment::ZERO,
            snapshot: Arc::default(),
            reading: 0,
            partitioned_until: Moment::ZERO,
            paused_until: Moment::ZERO,
            crashed_until: Moment::ZERO,
            ignores_drain: false,
        }
    }

    fn member_key(&self) -> Option<MemberLife> {
        Some((self.id.clone(), self.incarnation?))
    }

    fn stop(&mut self, shard: ShardId, token: Epoch, at: Moment, canceled: bool) {
        let ignores_drain = self.ignores_drain && !canceled;
        if let Some(run) = self.runs.get_mut(&(shard, token)) {
            run.canceled |= canceled;
            if !ignores_drain {
                run.stops_at = Some(run.stops_at.map_or(at, |earlier| earlier.min(at)));
            }
        }
    }

    fn gone(&self, now: Moment) -> Vec<(ShardId, Epoch)> {
        let gone = |run: &Run| run.stops_at.is_some_and(|at| now >= at);
        let gone = self.runs.iter().filter(|(_, run)| gone(run));
        gone.map(|(key, _)| *key).collect()
    }
}

fn or_unknown<T>(answer: Result<T, ErrorKind>, lost: bool) -> Result<T, ErrorKind> {
    match answer {
        Ok(_) if lost => Err(ErrorKind::Indeterminate),
        answer => answer,
    }
}
