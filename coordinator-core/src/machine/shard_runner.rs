//! Runs the shards that the document assigns to this member, and acks those that it has given back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::document::{Document, Layout, MemberIndex, Slot};
use crate::guard::LostCause;
use crate::member::KeyspaceReport;
use crate::names::{MemberId, MemoryId};
use crate::numbers::{Epoch, Incarnation, ShardId};
use crate::time::Moment;

/// The settings with which a node serves the keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardRunnerConfig {
    /// How long a revoked shard may go on before its work is cancelled.
    pub drain_timeout: Duration,
    /// For the dense layout with [`Handoff::Immediate`](super::planner::Handoff::Immediate): work
    /// on a new cut starts while work on the old one still drains.
    pub overlap: bool,
}

impl ShardRunnerConfig {
    /// Settings with which new work waits for the end of the old.
    pub const fn new(drain_timeout: Duration) -> Self {
        Self {
            drain_timeout,
            overlap: false,
        }
    }
}

/// The input of the shard runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardRunnerEvent {
    /// The member has joined, and is trusted until then.
    Joined {
        /// The incarnation of the member.
        incarnation: Incarnation,
        /// The end of trust.
        until: Moment,
    },
    /// A heartbeat was answered, so the membership is trusted until then.
    Trusted(Moment),
    /// The membership has ended.
    MembershipLost(LostCause),
    /// The store identity has changed, so data may be lost. Until the document was read under that
    /// identity, the driver must not let the heartbeats that reported it renew trust (S12).
    MemoryChanged(MemoryId),
    /// The document was read. The store identity was known before the read began.
    Read {
        /// The document, stamped with its epoch. `None` if there is none.
        document: Option<Box<Document>>,
        /// The store identity.
        under: MemoryId,
    },
    /// The work on a shard has really ended, and its guard is dropped.
    Ended {
        /// The shard.
        shard: ShardId,
        /// The token under which the work ran.
        token: Epoch,
    },
    /// This node serves the keyspace, from now on or again.
    Serve(ShardRunnerConfig),
    /// The node no longer serves the keyspace: drain all shards. The shard runner goes on acking.
    Drain {
        /// How long the work may take to finish before it is cancelled.
        within: Duration,
    },
    /// A deadline has come.
    Tick,
}

/// The actions that the driver must perform, in this order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardRunnerAction {
    /// Read the document, and answer with [`ShardRunnerEvent::Read`].
    Read,
    /// Run this shard. Answer with [`ShardRunnerEvent::Ended`] when its work has ended.
    Start {
        /// The shard.
        shard: ShardId,
        /// The token of the grant.
        token: Epoch,
        /// The number of shards in the keyspace.
        count: u16,
    },
    /// Ask the work on this shard to finish.
    Drain {
        /// The shard.
        shard: ShardId,
        /// The token of the grant.
        token: Epoch,
        /// When the work is cancelled.
        deadline: Moment,
    },
    /// Cancel the work on this shard now.
    Cancel {
        /// The shard.
        shard: ShardId,
        /// The token of the grant.
        token: Epoch,
        /// Why the work is cancelled.
        cause: LostCause,
    },
    /// Send this report with every heartbeat from now on.
    Report(KeyspaceReport),
    /// The document was read under this store identity, and nothing that we rely on was lost.
    Verified(MemoryId),
    /// The store has lost swaps that we acted on: leave, and join again (S12).
    LeaveAndRejoin,
}

/// The membership, as the shard runner was told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Membership {
    incarnation: Incarnation,
    until: Moment,
}

/// The shards that a document grants to this member, and those that it revokes.
#[derive(Debug, Clone, Default)]
struct AssignedShards {
    granted: BTreeMap<ShardId, Epoch>,
    revoked: BTreeMap<ShardId, Epoch>,
    /// How many shards the keyspace has.
    count: u16,
    /// Whether the layout is dense. There any two cuts overlap, whatever the numbers of their
    /// shards.
    dense: bool,
}

impl AssignedShards {
    fn grants(&self, shard: ShardId, token: Epoch) -> bool {
        self.granted.get(&shard) == Some(&token)
    }

    fn revokes(&self, shard: ShardId, token: Epoch) -> bool {
        self.revoked.get(&shard) == Some(&token)
    }
}

/// The state of the work on one shard, from its start until it has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunState {
    Running,
    Draining { deadline: Moment },
    Cancelled,
}

/// Decides which shards run here, and which are acked. Does no IO.
///
/// It keeps ONE-OWNER on this member's side. Work starts only if this incarnation was granted the
/// shard, and while the membership is trusted (S1, S3). A revoked shard is acked only when its work
/// has ended (S4). No work outlives trust (T1, S3).
#[derive(Debug, Clone)]
pub struct ShardRunner {
    me: MemberId,
    config: ShardRunnerConfig,
    serving: bool,
    life: Option<Membership>,
    /// The newest incarnation of this member, live or not.
    last: Option<Incarnation>,
    seen: Epoch,
    /// Whether `assigned` was taken from the document of epoch `seen`.
    acted: bool,
    /// The shards that the newest document assigns to this incarnation.
    assigned: AssignedShards,
    /// The store identity under which the document must still be read.
    unread: Option<MemoryId>,
    runs: BTreeMap<(ShardId, Epoch), RunState>,
    reported: KeyspaceReport,
    /// The actions of the present step. Empty between steps.
    actions: Vec<ShardRunnerAction>,
}

impl ShardRunner {
    /// A shard runner for this member, which has not joined yet and serves nothing yet.
    pub fn new(me: MemberId) -> Self {
        Self {
            me,
            config: ShardRunnerConfig::new(Duration::ZERO),
            serving: false,
            life: None,
            last: None,
            seen: Epoch::default(),
            acted: false,
            assigned: AssignedShards::default(),
            unread: None,
            runs: BTreeMap::new(),
            reported: KeyspaceReport::default(),
            actions: Vec::new(),
        }
    }

    /// Handles one event, and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: ShardRunnerEvent) -> Vec<ShardRunnerAction> {
        // First of all: when trust has ended, nothing that arrives later revives it (T2).
        if self.life.is_some_and(|life| now >= life.until) {
            self.lose(LostCause::Expired);
        }
        match event {
            ShardRunnerEvent::Joined { incarnation, until } => self.join(now, incarnation, until),
            ShardRunnerEvent::Trusted(until) => {
                if let Some(life) = &mut self.life {
                    life.until = life.until.max(until);
                }
            }
            ShardRunnerEvent::MembershipLost(cause) => self.lose(cause),
            ShardRunnerEvent::MemoryChanged(memory) => {
                if self.life.is_some() {
                    self.unread = Some(memory);
                    self.actions.push(ShardRunnerAction::Read);
                }
            }
            ShardRunnerEvent::Read { document, under } => self.read(now, document, under),
            ShardRunnerEvent::Ended { shard, token } => self.ended(now, shard, token),
            ShardRunnerEvent::Serve(config) => {
                self.config = config;
                self.serving = true;
                self.start_granted(now);
            }
            ShardRunnerEvent::Drain { within } => {
                self.serving = false;
                self.drain_where(now + within, |_, _| true);
            }
            ShardRunnerEvent::Tick => self.cancel_overrun(now),
        }
        std::mem::take(&mut self.actions)
    }

    /// When the driver must next deliver [`ShardRunnerEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        let drains = self.runs.values().filter_map(|run| match run {
            RunState::Draining { deadline } => Some(*deadline),
            RunState::Running | RunState::Cancelled => None,
        });
        drains.chain(self.life.map(|life| life.until)).min()
    }

    /// The current report on this keyspace, for every heartbeat.
    pub fn current_report(&self) -> &KeyspaceReport {
        &self.reported
    }

    /// Whether the membership is trusted, as far as the shard runner was told.
    pub fn is_member(&self) -> bool {
        self.life.is_some()
    }

    /// Whether all work has ended, including cancelled work.
    pub fn is_idle(&self) -> bool {
        self.runs.is_empty()
    }

    /// Checks the invariants. For tests, after each step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        let active = || {
            self.runs
                .iter()
                .filter(|(_, run)| **run != RunState::Cancelled)
        };
        if active().next().is_some() && self.life.is_none_or(|life| now >= life.until) {
            return Err("a shard runs without trust");
        }
        if self.runs.values().any(|run| *run == RunState::Running) && !self.serving {
            return Err("a shard runs undrained in a keyspace that is no longer served");
        }
        let shards: BTreeSet<ShardId> = active().map(|((shard, _), _)| *shard).collect();
        if !self.config.overlap && shards.len() < active().count() {
            return Err("a shard runs under two tokens");
        }
        for (&(shard, token), run) in &self.runs {
            if *run == RunState::Running && !self.assigned.grants(shard, token) {
                return Err("a shard runs that is not this incarnation's");
            }
            let acked = self.reported.seen == self.seen && !self.reported.draining.contains(&shard);
            if self.life.is_some() && self.assigned.revokes(shard, token) && acked {
                return Err("a shard is acked that still runs");
            }
        }
        Ok(())
    }

    fn join(&mut self, now: Moment, incarnation: Incarnation, until: Moment) {
        if let Some(life) = &mut self.life
            && life.incarnation == incarnation
        {
            life.until = life.until.max(until);
            return;
        }
        self.lose(LostCause::Expired);
        // The same incarnation can come back after we took it for ended: the membership was renewed
        // in time, and we heard of it late. Then the stopped work starts again. A new incarnation
        // has a new record in the store, in which nothing is reported yet.
        if self.last != Some(incarnation) {
            self.seen = Epoch::default();
            self.reported = KeyspaceReport::default();
        }
        self.last = Some(incarnation);
        if now < until {
            self.life = Some(Membership { incarnation, until });
            self.actions.push(ShardRunnerAction::Read);
        }
    }

    /// Cancels all work. It has ended only when the driver says so.
    fn lose(&mut self, cause: LostCause) {
        self.life = None;
        self.unread = None;
        self.assigned = AssignedShards::default();
        self.acted = false;
        self.cancel_where(cause, |_, _, _| true);
    }

    fn read(&mut self, now: Moment, document: Option<Box<Document>>, under: MemoryId) {
        if self.life.is_none() {
            return; // The next incarnation reads the document itself.
        }
        let epoch = document.as_ref().map_or(Epoch::default(), |it| it.epoch);
        if self.unread.as_ref() == Some(&under) {
            if epoch < self.seen {
                // Swaps that gave us shards, or took them away, were lost. Our shards may be given
                // to others once the store grants again (S12).
                self.lose(LostCause::StoreReset);
                self.actions.push(ShardRunnerAction::LeaveAndRejoin);
                return;
            }
            self.unread = None;
            self.actions.push(ShardRunnerAction::Verified(under));
        }
        let is_new = |it: Epoch| it > self.seen || (it == self.seen && !self.acted);
        if let Some(document) = document.filter(|document| is_new(document.epoch)) {
            self.act_on(now, &document);
        }
    }

    /// Stops the shards that others own, drains the revoked ones, starts the granted ones, and only
    /// then raises `seen` (S3).
    fn act_on(&mut self, now: Moment, document: &Document) {
        let assigned = self.assigned_in(document);
        let overlap = self.config.overlap && !assigned.granted.is_empty();
        self.cancel_where(LostCause::Superseded, |shard, token, _| {
            !assigned.grants(shard, token) && !assigned.revokes(shard, token) && !overlap
        });
        let deadline = now + self.config.drain_timeout;
        self.drain_where(deadline, |shard, token| !assigned.grants(shard, token));
        self.assigned = assigned;
        self.start_granted(now);
        self.seen = document.epoch;
        self.acted = true;
        self.report();
    }

    /// The shards that the document grants to this incarnation, and those that it revokes (S1).
    ///
    /// A dense cut is granted only as a whole: while the old one drains, nothing new is granted
    /// (S11).
    fn assigned_in(&self, document: &Document) -> AssignedShards {
        let mut assigned = AssignedShards {
            count: u16::try_from(document.slots.len()).unwrap_or(u16::MAX),
            dense: document.layout == Layout::Dense,
            ..AssignedShards::default()
        };
        let Some(me) = self.own_index_in(document) else {
            return assigned;
        };
        let at_barrier = !document.is_stable();
        for (shard, slot) in document.numbered() {
            match *slot {
                Slot::Owned { member, token } if member == me => {
                    if !at_barrier || self.runs.contains_key(&(shard, token)) {
                        assigned.granted.insert(shard, token);
                    }
                }
                Slot::Revoking { member, token, .. } if member == me => {
                    assigned.revoked.insert(shard, token);
                }
                Slot::Free { .. } | Slot::Owned { .. } | Slot::Revoking { .. } => {}
            }
        }
        assigned
    }

    fn own_index_in(&self, document: &Document) -> Option<MemberIndex> {
        let life = (self.me.clone(), self.life?.incarnation);
        document.index_of(&life)
    }

    fn ended(&mut self, now: Moment, shard: ShardId, token: Epoch) {
        if self.runs.remove(&(shard, token)).is_none() {
            return;
        }
        if self.assigned.dense {
            self.start_granted(now);
        } else {
            self.start(now, shard);
        }
        self.report();
    }

    fn start_granted(&mut self, now: Moment) {
        let shards: Vec<ShardId> = self.assigned.granted.keys().copied().collect();
        for shard in shards {
            self.start(now, shard);
        }
    }

    /// Starts a shard if it is granted, the keyspace is served, the membership is trusted, and no
    /// older work is in the way.
    fn start(&mut self, now: Moment, shard: ShardId) {
        let trusted = self.life.is_some_and(|life| now < life.until);
        let Some(&token) = self.assigned.granted.get(&shard) else {
            return;
        };
        if trusted && self.serving && !self.is_blocked(shard, token) {
            self.runs.insert((shard, token), RunState::Running);
            let count = self.assigned.count;
            self.actions.push(ShardRunnerAction::Start {
                shard,
                token,
                count,
            });
        }
    }

    /// Whether older work must end first: on the same shard, or in the dense layout on any shard.
    fn is_blocked(&self, shard: ShardId, token: Epoch) -> bool {
        if self.config.overlap {
            self.runs.contains_key(&(shard, token))
        } else if self.assigned.dense {
            !self.runs.is_empty()
        } else {
            self.is_busy(shard)
        }
    }

    fn is_busy(&self, shard: ShardId) -> bool {
        let any_token = (shard, Epoch::new(0))..=(shard, Epoch::new(u64::MAX));
        self.runs.range(any_token).next().is_some()
    }

    fn drain_where(&mut self, deadline: Moment, which: impl Fn(ShardId, Epoch) -> bool) {
        for (&(shard, token), run) in &mut self.runs {
            if *run == RunState::Running && which(shard, token) {
                *run = RunState::Draining { deadline };
                self.actions.push(ShardRunnerAction::Drain {
                    shard,
                    token,
                    deadline,
                });
            }
        }
    }

    fn cancel_overrun(&mut self, now: Moment) {
        self.cancel_where(
            LostCause::Overran,
            |_, _, run| matches!(run, RunState::Draining { deadline } if now >= deadline),
        );
    }

    fn cancel_where(&mut self, cause: LostCause, which: impl Fn(ShardId, Epoch, RunState) -> bool) {
        for (&(shard, token), run) in &mut self.runs {
            if *run != RunState::Cancelled && which(shard, token, *run) {
                *run = RunState::Cancelled;
                self.actions.push(ShardRunnerAction::Cancel {
                    shard,
                    token,
                    cause,
                });
            }
        }
    }

    /// Reports the revoked shards with unfinished work, including work of an earlier incarnation.
    fn report(&mut self) {
        if self.life.is_none() {
            return; // There is no heartbeat to carry a report. The next incarnation reports anew.
        }
        let old_cut = self.assigned.dense && !self.runs.is_empty();
        let revoked = self.assigned.revoked.keys().copied();
        let report = KeyspaceReport {
            seen: self.seen,
            draining: revoked
                .filter(|shard| old_cut || self.is_busy(*shard))
                .collect(),
        };
        if report != self.reported {
            self.reported = report.clone();
            self.actions.push(ShardRunnerAction::Report(report));
        }
    }
}

#[cfg(test)]
#[path = "shard_runner_tests.rs"]
mod tests;
