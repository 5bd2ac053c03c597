//! Records who holds what, and checks the safety invariants.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::RecordName;
use coordinator_core::{FencingToken, Key, ShardId};
use coordinator_node::LeaseView;
use tokio::time::Instant;

use super::scenario::{GROUP, KEYSPACE, Scenario};
use crate::store::{BlindWrite, History, Server};

/// How often each kind of fault, grant and exception occurred.
pub type Counts = BTreeMap<&'static str, u64>;

/// A broken invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's name.
    pub invariant: &'static str,
    /// What happened.
    pub details: String,
}

/// The result of one seed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The violations, in the order in which they occurred.
    pub violations: Vec<Violation>,
    /// What the seed exercised.
    pub counts: Counts,
}

/// Something that only one process may hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Leadership,
    Lock(&'static str),
    Permit(u16),
    Shard(ShardId),
}

impl Resource {
    pub(super) const ELECTION: &str = "leader";
    pub(super) const SEMAPHORE: &str = "pool";

    /// Returns the record that grants the resource.
    fn record(self) -> RecordName {
        let lease =
            |kind, name: &str| RecordName::of_lease(&Key::scoped(&GROUP.into(), kind, name));
        match self {
            Self::Leadership => lease("election", Self::ELECTION),
            Self::Lock(name) => lease("lock", name),
            Self::Permit(slot) => lease("semaphore", &format!("{}/{slot}", Self::SEMAPHORE)),
            Self::Shard(_) => format!("assignment.{GROUP}.{KEYSPACE}").into(),
        }
    }

    /// Returns the resource's counter, and the invariant that makes it exclusive.
    fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::Leadership => ("grant: leadership", "ONE-LEADER"),
            Self::Lock(_) => ("grant: lock", "ONE-LEADER"),
            Self::Permit(_) => ("grant: permit", "ONE-LEADER"),
            Self::Shard(_) => ("grant: shard", "ONE-OWNER"),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    resource: Resource,
    token: FencingToken,
    host: usize,
    began: Instant,
}

/// A confirmed checkpoint load or save.
#[derive(Debug, Clone, Copy)]
pub(super) struct Progress {
    pub(super) token: FencingToken,
    pub(super) position: u64,
    pub(super) sent: Instant,
}

#[derive(Default)]
struct State {
    report: Report,
    held: BTreeMap<Grant, LeaseView>,
    latest: BTreeMap<Resource, Grant>,
    progress: BTreeMap<ShardId, Progress>,
    last_worked: BTreeMap<Resource, Instant>,
}

pub(super) struct Ledger {
    pub(super) scenario: Scenario,
    pub(super) server: Server,
    start: Instant,
    is_traced: bool,
    state: Mutex<State>,
}

/// Counts as running work until it is dropped.
pub(super) struct Hold(Arc<Ledger>, Grant);

impl Hold {
    /// Records that the work has made progress.
    pub(super) fn worked(&self) {
        let mut state = self.0.state.lock();
        state.last_worked.insert(self.1.resource, Instant::now());
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let Self(ledger, grant) = self;
        ledger.log(format_args!("h{} ends {:?}", grant.host, grant.resource));
        let _view = ledger.state.lock().held.remove(grant);
    }
}

impl Ledger {
    pub(super) fn new(scenario: Scenario, server: Server, is_traced: bool) -> Arc<Self> {
        Arc::new(Self {
            scenario,
            server,
            start: Instant::now(),
            is_traced,
            state: Mutex::default(),
        })
    }

    pub(super) fn log(&self, line: fmt::Arguments<'_>) {
        if self.is_traced {
            println!("{:9.3} {line}", self.start.elapsed().as_secs_f64());
        }
    }

    pub(super) fn count(&self, what: &'static str, amount: u64) {
        *self.state.lock().report.counts.entry(what).or_default() += amount;
    }

    pub(super) fn violate(&self, invariant: &'static str, details: impl fmt::Display) {
        self.log(format_args!("VIOLATION of {invariant}: {details}"));
        let details = format!("at {:.3?}, {details}", self.start.elapsed());
        let violation = Violation { invariant, details };
        self.state.lock().report.violations.push(violation);
    }

    pub(super) fn report(&self) -> Report {
        self.state.lock().report.clone()
    }

    pub(super) fn has_worked(&self, since: Instant, matches: impl Fn(Resource) -> bool) -> bool {
        let worked = &self.state.lock().last_worked;
        worked.iter().any(|(resource, at)| *at > since && matches(*resource))
    }

    /// Checks work that is about to start. Returns `None` if its lease is already lost.
    pub(super) fn begin(
        self: &Arc<Self>,
        host: usize,
        resource: Resource,
        view: LeaseView,
    ) -> Option<Hold> {
        let (token, began) = (view.token().ok()?, Instant::now());
        let grant = Grant { resource, token, host, began };
        self.log(format_args!("h{host} begins {resource:?} with {token}"));
        self.count(resource.labels().0, 1);
        let held = self.state.lock().held.clone();
        for (other, view) in held {
            if other.resource == resource && view.token().is_ok() {
                self.on_overlap(other, grant);
            }
        }
        let previous = self.state.lock().latest.insert(resource, grant);
        if let Some(previous) = previous.filter(|it| it.token >= token) {
            self.on_old_token(previous, grant);
        }
        self.state.lock().held.insert(grant, view);
        Some(Hold(self.clone(), grant))
    }

    /// Returns a shard's newest confirmed checkpoint request.
    pub(super) fn progress(&self, shard: ShardId) -> Option<Progress> {
        self.state.lock().progress.get(&shard).copied()
    }

    /// Checks and records an owner's successful load or save.
    pub(super) fn confirm(&self, shard: ShardId, before: Option<Progress>, new: Progress) {
        self.check_fence(shard, before, new);
        let newest = self.progress(shard).filter(|it| self.is_intact(shard, it));
        if newest.is_none_or(|it| it.token <= new.token) {
            self.state.lock().progress.insert(shard, new);
        }
        self.count("checkpoint: confirmed", 1);
    }

    /// Checks a successful request against the progress at the time it was sent.
    pub(super) fn check_fence(&self, shard: ShardId, before: Option<Progress>, new: Progress) {
        if let Some(old) = before.filter(|it| self.is_intact(shard, it))
            && (new.token < old.token || new.position < old.position)
        {
            let (old, new) = ((old.token, old.position), (new.token, new.position));
            self.violate("FENCED", format_args!("shard {shard} went from {old:?} to {new:?}"));
        }
    }

    fn is_intact(&self, shard: ShardId, progress: &Progress) -> bool {
        let record = RecordName::from(format!("checkpoint.{GROUP}.{KEYSPACE}.{shard}"));
        self.server.history(|it| it.last_loss.get(&record) < Some(&progress.sent))
    }

    fn on_overlap(&self, old: Grant, new: Grant) {
        if self.was_overwritten(old, |write| !write.was_quarantined) {
            return self.count("exception: overlap after an unseen deletion", 1);
        }
        let details = format!("h{} and h{} both hold {:?}", old.host, new.host, new.resource);
        self.violate(new.resource.labels().1, details);
    }

    fn on_old_token(&self, old: Grant, new: Grant) {
        // Failed shard work restarts under the same grant.
        if matches!(new.resource, Resource::Shard(_))
            && (old.host, old.token) == (new.host, new.token)
        {
            self.state.lock().latest.insert(old.resource, old);
        } else if self.was_overwritten(old, |it| self.scenario.is_skewed || !it.was_quarantined) {
            self.count("exception: lower token after an unseen loss", 1);
        } else {
            let details = format!("{:?} went from {} to {}", new.resource, old.token, new.token);
            self.violate("TOKENS-RISE", details);
        }
    }

    /// Returns whether a grant's record was lost, and then written by a process that hadn't seen it.
    fn was_overwritten(&self, grant: Grant, matches: impl Fn(&BlindWrite) -> bool) -> bool {
        let record = grant.resource.record();
        // Work can start up to a TTL after its grant was stored.
        let applies = |it: &BlindWrite| it.at + self.scenario.ttl >= grant.began && matches(it);
        let find = |it: &History| it.blind_writes.iter().any(|it| it.0 == record && applies(&it.1));
        self.server.history(find)
    }
}
