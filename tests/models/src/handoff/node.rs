//! A member: its shard runner and its planner, the work it runs, and its membership.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use coordinator_core::machine::planner::{Planner, PlannerAction, PlannerConfig, PlannerEvent};
use coordinator_core::machine::shard_runner::{
    ShardRunner, ShardRunnerAction, ShardRunnerConfig, ShardRunnerEvent,
};
use coordinator_core::{
    Document, Epoch, Incarnation, Layout, LostCause, MemberId, MemberLife, MemoryId, Moment,
    Routing, ShardId, Snapshot, Sticky,
};

use super::store::Store;
use super::{BEAT, DRAIN, SHARDS, TTL, WINDOW, keyspace};
use crate::clock::{duration, moment};
use crate::outline::{Fork, Outline, Outlined};

/// The `Debug` prefixes that mark relative numbers. Ranked numbers come first, followed by request
/// numbers.
pub(crate) const RELATIVE: &[&str] =
    &["Epoch(", "Incarnation(", "FencingToken(", "requests: ", "request: ", "in_flight: Some(("];

impl Fork for ShardRunner {
    fn fork(&self) -> Self {
        self.clone()
    }
}

impl Fork for Planner {
    fn fork(&self) -> Self {
        self.clone()
    }
}

/// The state of the work running for a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Run {
    Running,
    /// The work is draining and may finish at any time.
    Draining,
    /// The work was dropped. It has no further effects and stops before time advances.
    Canceled,
}

/// A planner's request to the store.
#[derive(Debug, Clone)]
pub(super) struct StoreRequest {
    pub(super) action: Rc<PlannerAction>,
    pub(super) outline: Rc<Outline>,
    /// The planner's view of the members when it sent the request.
    pub(super) snapshot: Arc<Snapshot>,
}

impl StoreRequest {
    fn new(action: PlannerAction, snapshot: Arc<Snapshot>) -> Self {
        let outline = if let PlannerAction::Swap(swap) = &action {
            // Decode the document because the outline can't normalize numbers in encoded bytes.
            let document = Document::decode(Epoch::default(), &swap.document);
            let terms = (swap.token, swap.expected, swap.floor, &swap.ended);
            Outline::of(&(terms, document.ok()), RELATIVE)
        } else {
            Outline::of(&action, RELATIVE)
        };
        Self { action: Rc::new(action), outline: Rc::new(outline), snapshot }
    }
}

/// The result of a shard runner's last read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// The runner hasn't read the document yet.
    Never,
    /// The epoch of the document that was read, or `None` if no document existed.
    Seen(Option<Epoch>),
}

/// A running process.
#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) runner: Outlined<ShardRunner>,
    pub(super) planner: Outlined<Planner>,
    /// The current incarnation and the end of its trust window.
    pub(super) membership: Option<(Incarnation, u32)>,
    pub(super) beat_at: u32,
    /// The last read in this incarnation.
    pub(super) read: Read,
    pub(super) runs: BTreeMap<(ShardId, Epoch), Run>,
    pub(super) asleep: bool,
    /// The planner's pending requests.
    pub(super) in_flight: Vec<StoreRequest>,
    pub(super) requests: u64,
    /// The planner's latest view of the members.
    snapshot: Arc<Snapshot>,
    /// The request number of the planner's latest membership read.
    reading: u64,
}

/// A member, which may or may not have a running process.
#[derive(Debug, Clone)]
pub(super) struct Node {
    pub(super) at: usize,
    pub(super) process: Option<Process>,
    /// Whether the member is partitioned from the store.
    pub(super) cut: bool,
    /// Whether the reply to the member's next heartbeat will be lost.
    pub(super) loses_reply: bool,
    /// Whether the member's reads fail for the rest of this time unit.
    pub(super) read_fails: bool,
    /// The time since the member last contacted the store.
    pub(super) away: u32,
    /// The number of its heartbeats that have reached the store on time.
    pub(super) beats: u64,
}

pub(super) fn name(at: usize) -> MemberId {
    MemberId::new(format!("m{at}"))
}

fn store_identity() -> MemoryId {
    MemoryId::from("memory")
}

impl Process {
    fn new(at: usize, now: u32) -> Self {
        let layout = Layout::Fixed { shards: SHARDS };
        let mut config = PlannerConfig::new(keyspace(), layout, Routing::default());
        config.ttl = duration(TTL);
        config.drain_timeout = duration(DRAIN);
        let mut runner = ShardRunner::new(name(at));
        let serve = ShardRunnerEvent::Serve(ShardRunnerConfig::new(duration(DRAIN)));
        let actions = runner.step(moment(now), serve);
        debug_assert_eq!(actions, [], "a runner should do nothing before joining");
        Self {
            runner: Outlined::new(runner, RELATIVE),
            planner: Outlined::new(Planner::new(config, Arc::new(Sticky::new())), RELATIVE),
            membership: None,
            beat_at: now,
            read: Read::Never,
            runs: BTreeMap::new(),
            asleep: false,
            in_flight: Vec::new(),
            requests: 0,
            snapshot: Arc::default(),
            reading: 0,
        }
    }

    /// Returns whether the membership is within its trust window.
    pub(super) fn is_trusted(&self, now: u32) -> bool {
        self.membership.is_some_and(|(_, until)| now < until)
    }

    fn step_runner(&mut self, now: u32, event: ShardRunnerEvent) -> Result<(), String> {
        let step = |runner: &mut ShardRunner| runner.step(moment(now), event);
        let actions = self.runner.change(step);
        for action in actions {
            match action {
                ShardRunnerAction::Start { shard, token, .. } => {
                    self.runs.insert((shard, token), Run::Running);
                }
                ShardRunnerAction::Drain { shard, token, .. } => {
                    self.runs.insert((shard, token), Run::Draining);
                }
                ShardRunnerAction::Cancel { shard, token, .. } => {
                    self.runs.insert((shard, token), Run::Canceled);
                }
                ShardRunnerAction::Report(_) => self.beat_at = now,
                ShardRunnerAction::Read => self.read = Read::Never,
                ShardRunnerAction::Verified(_) | ShardRunnerAction::LeaveAndRejoin => {}
            }
        }
        Ok(self.runner.machine().check(moment(now))?)
    }

    /// Feeds an event to the planner. Returns whether the planner releases its lease.
    pub(super) fn plan(&mut self, now: u32, event: PlannerEvent) -> bool {
        if let PlannerEvent::SnapshotAnswered { request, answer: Ok(snapshot) } = &event
            && *request == self.reading
        {
            self.snapshot = snapshot.clone();
        }
        let step = |planner: &mut Planner| planner.step(moment(now), event);
        let mut resigns = false;
        for action in self.planner.change(step) {
            match &action {
                PlannerAction::Resign { .. } => {
                    resigns = true;
                    continue;
                }
                PlannerAction::Lead { request, .. } | PlannerAction::Load { request } => {
                    self.requests = *request;
                }
                PlannerAction::ReadSnapshot { request } => {
                    (self.requests, self.reading) = (*request, *request);
                }
                PlannerAction::Swap(swap) => self.requests = swap.request,
                PlannerAction::Evict { .. } => {}
            }
            self.in_flight.push(StoreRequest::new(action, self.snapshot.clone()));
        }
        resigns
    }
}

impl Node {
    pub(super) fn new(at: usize) -> Self {
        Self {
            at,
            process: None,
            cut: false,
            loses_reply: false,
            read_fails: false,
            away: 0,
            beats: 0,
        }
    }

    pub(super) fn start(&mut self, now: u32) {
        self.process = Some(Process::new(self.at, now));
    }

    pub(super) fn awake(&self) -> Option<&Process> {
        self.process.as_ref().filter(|process| !process.asleep)
    }

    /// Returns whether the member can reach the store.
    pub(super) fn is_connected(&self) -> bool {
        self.awake().is_some() && !self.cut
    }

    pub(super) fn membership(&self) -> Option<MemberLife> {
        let (incarnation, _) = self.process.as_ref()?.membership?;
        Some((name(self.at), incarnation))
    }

    /// Returns whether the store has a document that this member hasn't read yet.
    pub(super) fn has_unread_document(&self, store: &Store) -> bool {
        let stored = store.bytes.as_ref().map(|stored| stored.epoch);
        let is_unread =
            |process: &Process| process.membership.is_some() && process.read != Read::Seen(stored);
        self.is_connected() && !self.read_fails && self.awake().is_some_and(is_unread)
    }

    /// Reads the document.
    pub(super) fn read(&mut self, now: u32, store: &Store) -> Result<(), String> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let document = store.document.clone().map(Box::new);
        process.read = Read::Seen(document.as_ref().map(|document| document.epoch));
        let under = store_identity();
        process.step_runner(now, ShardRunnerEvent::Read { document, under })
    }

    /// Ends a shard's work.
    pub(super) fn end(&mut self, now: u32, run: usize) -> Result<(), String> {
        let Some(process) = &mut self.process else {
            return Ok(());
        };
        let Some((&(shard, token), _)) = process.runs.iter().nth(run) else {
            return Ok(());
        };
        process.runs.remove(&(shard, token));
        process.step_runner(now, ShardRunnerEvent::Ended { shard, token })
    }

    /// Fires all timers that are due. Returns whether the planner releases its lease.
    pub(super) fn settle(&mut self, now: u32, store: &mut Outlined<Store>) -> Result<bool, String> {
        let connected = self.is_connected();
        let Some(process) = self.process.as_mut().filter(|process| !process.asleep) else {
            return Ok(false);
        };
        let is_due = |deadline: Option<Moment>| deadline.is_some_and(|at| at <= moment(now));
        if is_due(process.runner.machine().deadline()) {
            process.step_runner(now, ShardRunnerEvent::Tick)?;
        }
        if process.membership.is_some() && !process.is_trusted(now) {
            process.membership = None;
            process.step_runner(now, ShardRunnerEvent::MembershipLost(LostCause::Expired))?;
        }
        let mut resigns = false;
        if is_due(process.planner.machine().deadline()) {
            resigns |= process.plan(now, PlannerEvent::Tick);
        }
        if connected && now >= process.beat_at {
            resigns |= self.beat(now, store)?;
        }
        Ok(resigns)
    }

    fn beat(&mut self, now: u32, store: &mut Outlined<Store>) -> Result<bool, String> {
        let (membership, lost) = (self.membership(), std::mem::take(&mut self.loses_reply));
        let Some(process) = &mut self.process else {
            return Ok(false);
        };
        process.beat_at = now + BEAT;
        let until = now + WINDOW;
        let Some(membership) = membership else {
            let joined = store.change(|it| it.join(moment(now), &name(self.at)));
            let Some(incarnation) = joined.filter(|_| !lost) else {
                process.beat_at = now + 1;
                return Ok(false);
            };
            process.membership = Some((incarnation, until));
            process.read = Read::Never;
            let until = moment(until);
            process.step_runner(now, ShardRunnerEvent::Joined { incarnation, until })?;
            let memory = store_identity();
            return Ok(process.plan(now, PlannerEvent::Beat { memory }));
        };
        let report = process.runner.machine().current_report().clone();
        let beat = |store: &mut Store| store.heartbeat(moment(now), &membership, &report);
        let alive = store.change(beat);
        self.beats += 1;
        if lost {
            return Ok(false);
        }
        if !alive {
            process.membership = None;
            process.step_runner(now, ShardRunnerEvent::MembershipLost(LostCause::Expired))?;
            process.beat_at = now + 1;
            return Ok(false);
        }
        process.membership = Some((membership.1, until));
        process.step_runner(now, ShardRunnerEvent::Trusted(moment(until)))?;
        let memory = store_identity();
        Ok(process.plan(now, PlannerEvent::Beat { memory }))
    }
}
