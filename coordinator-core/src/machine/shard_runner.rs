//! Runs the shards assigned to this member, and acks each revocation once the shard's work has
//! stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::document::{Document, ItemTable, Layout, MemberIndex, Slot};
use crate::guard::LostCause;
use crate::member::KeyspaceReport;
use crate::names::{MemberId, MemoryId};
use crate::numbers::{Epoch, Incarnation, ShardId};
use crate::time::Moment;

/// Settings for serving a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardRunnerConfig {
    /// How long work on a revoked shard may continue before it is canceled.
    pub drain_timeout: Duration,
    /// Whether work on a new dense split starts while the old split is still draining, as with
    /// [`Handoff::Immediate`](super::planner::Handoff::Immediate).
    pub overlap: bool,
}

impl ShardRunnerConfig {
    /// Creates a configuration with `overlap` disabled.
    pub const fn new(drain_timeout: Duration) -> Self {
        Self { drain_timeout, overlap: false }
    }
}

/// An input to the shard runner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardRunnerEvent {
    /// The member has joined.
    Joined {
        /// The member's incarnation.
        incarnation: Incarnation,
        /// The end of the trust window.
        until: Moment,
    },
    /// A heartbeat extended the trust window to this time.
    Trusted(Moment),
    /// The membership has ended.
    MembershipLost(LostCause),
    /// The store identity changed, so data may have been lost. The driver must not extend the trust
    /// window until it has reread the document from the store with the new identity (S12).
    MemoryChanged(MemoryId),
    /// The document was read.
    Read {
        /// The document with its epoch filled in, or `None` if the store has no document.
        document: Option<Box<Document>>,
        /// The store identity that was known before the read started.
        under: MemoryId,
    },
    /// A shard's work has stopped and its guard has been dropped.
    Ended {
        /// The shard.
        shard: ShardId,
        /// The fencing token that the work was started with.
        token: Epoch,
    },
    /// Start or resume serving the keyspace.
    Serve(ShardRunnerConfig),
    /// Stop serving the keyspace and drain all shards. The runner keeps acking revocations.
    Drain {
        /// How long the work may take to finish before it is canceled.
        within: Duration,
    },
    /// The deadline was reached.
    Tick,
}

/// An action for the driver to perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShardRunnerAction {
    /// Read the document and respond with [`ShardRunnerEvent::Read`].
    Read,
    /// Start work on this shard, and respond with [`ShardRunnerEvent::Ended`] once it stops.
    Start {
        /// The shard.
        shard: ShardId,
        /// The grant's token.
        token: Epoch,
        /// The number of shards in the keyspace.
        count: u16,
    },
    /// Ask the work on this shard to finish.
    Drain {
        /// The shard.
        shard: ShardId,
        /// The grant's token.
        token: Epoch,
        /// When the work will be canceled.
        deadline: Moment,
    },
    /// Cancel the work on this shard now.
    Cancel {
        /// The shard.
        shard: ShardId,
        /// The grant's token.
        token: Epoch,
        /// Why the work is being canceled.
        cause: LostCause,
    },
    /// Send this report with every heartbeat from now on.
    Report(KeyspaceReport),
    /// The document was reread from the store with this identity, and none of the assignments we
    /// rely on were lost.
    Verified(MemoryId),
    /// The store lost assignments that we already acted on, so leave the group and rejoin (S12).
    LeaveAndRejoin,
}

/// The membership, as last reported by the driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TrustedIncarnation {
    incarnation: Incarnation,
    until: Moment,
}

/// This member's granted and revoked shards.
#[derive(Debug, Clone, Default)]
struct AssignedShards {
    granted: BTreeMap<ShardId, Epoch>,
    revoked: BTreeMap<ShardId, Epoch>,
    /// How many shards the keyspace has.
    count: u16,
    /// Whether the layout is dense, in which case any two shards from different splits may overlap.
    dense: bool,
    items: Option<ItemTable>,
}

impl AssignedShards {
    fn grants(&self, shard: ShardId, token: Epoch) -> bool {
        self.granted.get(&shard) == Some(&token)
    }

    fn revokes(&self, shard: ShardId, token: Epoch) -> bool {
        self.revoked.get(&shard) == Some(&token)
    }
}

/// The state of work that has started and not yet stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RunState {
    Running,
    Draining { deadline: Moment },
    Canceled,
}

/// Decides which shards run on this member and when to ack revocations.
///
/// This machine enforces ONE-OWNER on the member's side. Work starts only if the shard was granted
/// to this incarnation and the membership's trust window is open (S1, S3). A revocation is acked
/// only after the work has stopped (S4). All work is canceled when the trust window expires (T1,
/// S3).
#[derive(Debug, Clone)]
pub struct ShardRunner {
    me: MemberId,
    config: ShardRunnerConfig,
    serving: bool,
    membership: Option<TrustedIncarnation>,
    /// This member's latest incarnation, even if it has ended.
    last_incarnation: Option<Incarnation>,
    /// The newest epoch that this incarnation has acted on.
    seen: Epoch,
    /// Whether `assigned` reflects the document at epoch `seen`.
    is_up_to_date: bool,
    /// The shards that the newest document assigns to this incarnation.
    assigned: AssignedShards,
    /// The new store identity, if it has changed and the document hasn't been reread yet.
    unverified_identity: Option<MemoryId>,
    runs: BTreeMap<(ShardId, Epoch), RunState>,
    /// Grants whose work stalled, and when to restart each one if it hasn't been revoked (N4).
    stalled: BTreeMap<(ShardId, Epoch), Moment>,
    reported: KeyspaceReport,
    /// Actions collected during the current step.
    actions: Vec<ShardRunnerAction>,
}

impl ShardRunner {
    /// Creates a runner for a member that hasn't joined or started serving yet.
    pub fn new(me: MemberId) -> Self {
        Self {
            me,
            config: ShardRunnerConfig::new(Duration::ZERO),
            serving: false,
            membership: None,
            last_incarnation: None,
            seen: Epoch::default(),
            is_up_to_date: false,
            assigned: AssignedShards::default(),
            unverified_identity: None,
            runs: BTreeMap::new(),
            stalled: BTreeMap::new(),
            reported: KeyspaceReport::default(),
            actions: Vec::new(),
        }
    }

    /// Handles an event and returns the actions to perform, in order.
    #[must_use]
    pub fn step(&mut self, now: Moment, event: ShardRunnerEvent) -> Vec<ShardRunnerAction> {
        self.expire(now);
        match event {
            ShardRunnerEvent::Joined { incarnation, until } => self.join(now, incarnation, until),
            ShardRunnerEvent::Trusted(until) => {
                if let Some(membership) = &mut self.membership {
                    membership.until = membership.until.max(until);
                }
            }
            ShardRunnerEvent::MembershipLost(cause) => self.lose(cause),
            ShardRunnerEvent::MemoryChanged(identity) => {
                if self.membership.is_some() {
                    self.unverified_identity = Some(identity);
                    self.actions.push(ShardRunnerAction::Read);
                }
            }
            ShardRunnerEvent::Read { document, under } => self.read(now, document, under),
            ShardRunnerEvent::Ended { shard, token } => self.ended(now, &[(shard, token)]),
            ShardRunnerEvent::Serve(config) => {
                self.config = config;
                self.serving = true;
                self.start_granted(now);
            }
            ShardRunnerEvent::Drain { within } => {
                self.serving = false;
                self.drain_where(now + within, |_, _| true);
            }
            ShardRunnerEvent::Tick => {
                self.cancel_overrun(now);
                self.restart_stalled(now);
            }
        }
        std::mem::take(&mut self.actions)
    }

    /// Handles several [`ShardRunnerEvent::Ended`] events in one step. A report lists every
    /// draining shard, so building one per event would take quadratic time (S13).
    #[must_use]
    pub fn step_ended(&mut self, now: Moment, runs: &[(ShardId, Epoch)]) -> Vec<ShardRunnerAction> {
        self.expire(now);
        self.ended(now, runs);
        std::mem::take(&mut self.actions)
    }

    /// Cancels stalled work and asks the planner to move it. If the planner hasn't revoked a shard
    /// by `restart_at`, its work restarts on this member (N4).
    #[must_use]
    pub fn step_stalled(
        &mut self,
        now: Moment,
        runs: &BTreeSet<(ShardId, Epoch)>,
        restart_at: Moment,
    ) -> Vec<ShardRunnerAction> {
        self.expire(now);
        let running = runs.iter().filter(|run| self.runs.get(run) == Some(&RunState::Running));
        self.stalled.extend(running.map(|run| (*run, restart_at)));
        self.cancel_where(LostCause::Stalled, |shard, token, run| {
            run == RunState::Running && runs.contains(&(shard, token))
        });
        self.report();
        std::mem::take(&mut self.actions)
    }

    /// Returns when the driver must next deliver [`ShardRunnerEvent::Tick`].
    pub fn deadline(&self) -> Option<Moment> {
        let drains = self.runs.values().filter_map(|run| match run {
            RunState::Draining { deadline } => Some(*deadline),
            RunState::Running | RunState::Canceled => None,
        });
        drains
            .chain(self.stopped_stalls().map(|(_, restart_at)| restart_at))
            .chain(self.membership.map(|membership| membership.until))
            .min()
    }

    /// Returns the item in `slot`, according to the document that the current grants came from.
    pub fn item(&self, slot: ShardId) -> Option<Arc<str>> {
        self.assigned.items.as_ref()?.get(usize::from(slot.get()))?.clone()
    }

    /// Returns the report to include in heartbeats.
    pub fn current_report(&self) -> &KeyspaceReport {
        &self.reported
    }

    /// Returns whether the membership's trust window was open as of the last step.
    pub fn is_member(&self) -> bool {
        self.membership.is_some()
    }

    /// Returns whether all work has stopped, including canceled work.
    pub fn is_idle(&self) -> bool {
        self.runs.is_empty()
    }

    /// Checks the invariants. Tests call this after every step.
    pub fn check(&self, now: Moment) -> Result<(), &'static str> {
        let active = || self.runs.iter().filter(|(_, run)| **run != RunState::Canceled);
        if active().next().is_some()
            && self.membership.is_none_or(|membership| now >= membership.until)
        {
            return Err("a shard is running outside the trust window");
        }
        if self.runs.values().any(|run| *run == RunState::Running) && !self.serving {
            return Err("a shard is not draining although the keyspace is no longer served");
        }
        let shards: BTreeSet<ShardId> = active().map(|((shard, _), _)| *shard).collect();
        if !self.config.overlap && shards.len() < active().count() {
            return Err("a shard is running under two tokens");
        }
        for (&(shard, token), run) in &self.runs {
            if *run == RunState::Running && !self.assigned.grants(shard, token) {
                return Err("a running shard is not granted to this incarnation");
            }
            let acked = self.reported.seen == self.seen && !self.reported.draining.contains(&shard);
            if self.membership.is_some() && self.assigned.revokes(shard, token) && acked {
                return Err("a shard was acked while still running");
            }
        }
        Ok(())
    }

    /// Every step checks for expiry first, so that a late event can't revive the membership (T2).
    fn expire(&mut self, now: Moment) {
        if self.membership.is_some_and(|membership| now >= membership.until) {
            self.lose(LostCause::Expired);
        }
    }

    fn join(&mut self, now: Moment, incarnation: Incarnation, until: Moment) {
        if let Some(membership) = &mut self.membership
            && membership.incarnation == incarnation
        {
            membership.until = membership.until.max(until);
            return;
        }
        self.lose(LostCause::Expired);
        // The same incarnation can reappear if it was renewed in time but we were notified late.
        // Its work then restarts. A new incarnation has a fresh record in the store, so its report
        // starts out empty.
        if self.last_incarnation != Some(incarnation) {
            self.seen = Epoch::default();
            self.reported = KeyspaceReport::default();
        }
        self.last_incarnation = Some(incarnation);
        if now < until {
            self.membership = Some(TrustedIncarnation { incarnation, until });
            self.actions.push(ShardRunnerAction::Read);
        }
    }

    /// Cancels all work. The driver reports when it has actually stopped.
    fn lose(&mut self, cause: LostCause) {
        self.membership = None;
        self.unverified_identity = None;
        self.assigned = AssignedShards::default();
        self.is_up_to_date = false;
        self.stalled.clear();
        self.cancel_where(cause, |_, _, _| true);
    }

    fn read(&mut self, now: Moment, document: Option<Box<Document>>, identity: MemoryId) {
        if self.membership.is_none() {
            return; // The next incarnation will reread the document.
        }
        let epoch = document.as_ref().map_or(Epoch::default(), |document| document.epoch);
        if self.unverified_identity.as_ref() == Some(&identity) {
            if epoch < self.seen {
                // The store lost assignments that we already acted on, so our shards may be granted
                // to other members once the quarantine ends (S12).
                self.lose(LostCause::StoreReset);
                self.actions.push(ShardRunnerAction::LeaveAndRejoin);
                return;
            }
            self.unverified_identity = None;
            self.actions.push(ShardRunnerAction::Verified(identity));
        }
        let is_new = epoch > self.seen || (epoch == self.seen && !self.is_up_to_date);
        if is_new && let Some(document) = document {
            self.act_on(now, &document);
        }
    }

    /// Cancels shards we no longer own, drains revoked shards and starts granted ones, and only
    /// then advances `seen` (S3).
    fn act_on(&mut self, now: Moment, document: &Document) {
        let assigned = self.assigned_in(document);
        let overlap = self.config.overlap && !assigned.granted.is_empty();
        self.cancel_where(LostCause::Superseded, |shard, token, _| {
            let is_ours = assigned.grants(shard, token) || assigned.revokes(shard, token);
            !is_ours && !overlap
        });
        let deadline = now + self.config.drain_timeout;
        self.drain_where(deadline, |shard, token| !assigned.grants(shard, token));
        self.stalled.retain(|&(shard, token), _| assigned.grants(shard, token));
        self.assigned = assigned;
        self.start_granted(now);
        self.seen = document.epoch;
        self.is_up_to_date = true;
        self.report();
    }

    /// Returns this incarnation's granted and revoked shards (S1).
    ///
    /// In the dense layout, new shards don't count as granted until the old split has finished
    /// draining (S11).
    fn assigned_in(&self, document: &Document) -> AssignedShards {
        let mut assigned = AssignedShards {
            count: u16::try_from(document.slots.len()).unwrap_or(u16::MAX),
            dense: document.layout == Layout::Dense,
            items: document.items.clone(),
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
        document.index_of(&(self.me.clone(), self.membership?.incarnation))
    }

    fn ended(&mut self, now: Moment, runs: &[(ShardId, Epoch)]) {
        let mut shards = Vec::new();
        for &(shard, token) in runs {
            if self.runs.remove(&(shard, token)).is_some() {
                shards.push(shard);
            }
        }
        if shards.is_empty() {
            return;
        }
        if self.assigned.dense {
            self.start_granted(now);
        } else {
            for shard in shards {
                self.start(now, shard);
            }
        }
        self.report();
    }

    fn start_granted(&mut self, now: Moment) {
        let shards: Vec<ShardId> = self.assigned.granted.keys().copied().collect();
        for shard in shards {
            self.start(now, shard);
        }
    }

    /// Starts a shard if it is granted, the keyspace is being served, the trust window is open, and
    /// no conflicting work is still running.
    fn start(&mut self, now: Moment, shard: ShardId) {
        let trusted = self.membership.is_some_and(|membership| now < membership.until);
        let Some(&token) = self.assigned.granted.get(&shard) else {
            return;
        };
        if trusted && self.serving && !self.is_blocked(shard, token) {
            self.runs.insert((shard, token), RunState::Running);
            self.actions.push(ShardRunnerAction::Start {
                shard,
                token,
                count: self.assigned.count,
            });
        }
    }

    /// Returns whether older work must stop before this shard can start. In the dense layout, this
    /// includes work on other shards.
    fn is_blocked(&self, shard: ShardId, token: Epoch) -> bool {
        if self.stalled.contains_key(&(shard, token)) {
            true
        } else if self.config.overlap {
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

    fn drain_where(&mut self, deadline: Moment, predicate: impl Fn(ShardId, Epoch) -> bool) {
        for (&(shard, token), run) in &mut self.runs {
            if *run == RunState::Running && predicate(shard, token) {
                *run = RunState::Draining { deadline };
                self.actions.push(ShardRunnerAction::Drain { shard, token, deadline });
            }
        }
    }

    /// Returns the stalled grants whose work has stopped, and their restart times. Work that can't
    /// be canceled stays in the report until it is revoked.
    fn stopped_stalls(&self) -> impl Iterator<Item = ((ShardId, Epoch), Moment)> {
        self.stalled
            .iter()
            .map(|(run, at)| (*run, *at))
            .filter(|(run, _)| !self.runs.contains_key(run))
    }

    fn restart_stalled(&mut self, now: Moment) {
        let due: Vec<_> = self.stopped_stalls().filter(|(_, at)| now >= *at).collect();
        for &((shard, token), _) in &due {
            self.stalled.remove(&(shard, token));
            self.start(now, shard);
        }
        if !due.is_empty() {
            self.report();
        }
    }

    fn cancel_overrun(&mut self, now: Moment) {
        self.cancel_where(
            LostCause::Overran,
            |_, _, run| matches!(run, RunState::Draining { deadline } if now >= deadline),
        );
    }

    fn cancel_where(
        &mut self,
        cause: LostCause,
        predicate: impl Fn(ShardId, Epoch, RunState) -> bool,
    ) {
        for (&(shard, token), run) in &mut self.runs {
            if *run != RunState::Canceled && predicate(shard, token, *run) {
                *run = RunState::Canceled;
                self.actions.push(ShardRunnerAction::Cancel { shard, token, cause });
            }
        }
    }

    /// Reports which revoked shards still have work running, even from an earlier incarnation, and
    /// which shards have stalled.
    fn report(&mut self) {
        if self.membership.is_none() {
            return; // The next incarnation will send its own report.
        }
        let old_split_running = self.assigned.dense && !self.runs.is_empty();
        let draining = self
            .assigned
            .revoked
            .keys()
            .copied()
            .filter(|shard| old_split_running || self.is_busy(*shard))
            .chain(self.stalled.keys().map(|(shard, _)| *shard))
            .collect();
        let report = KeyspaceReport { seen: self.seen, draining };
        if report != self.reported {
            self.reported = report.clone();
            self.actions.push(ShardRunnerAction::Report(report));
        }
    }
}

#[cfg(test)]
mod tests;
