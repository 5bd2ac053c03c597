//! Tracks a program's leases and the environment variables that describe them.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coordinator_node::__private::shard_signals;
use coordinator_node::{DenseShard, FencingToken, LeaseView, LostCause, OwnedItem, OwnedShard};
use futures_util::FutureExt as _;
use jiff::Timestamp;
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::Instant;

use super::checkpoints::Guards;
use crate::exec::work::Work;

/// Shards arrive one at a time, so wait for a quiet period before starting the program.
const DEBOUNCE: Duration = Duration::from_millis(20);

pub(super) type Variables = BTreeMap<&'static str, String>;

/// The work covered by a lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Whole,
    /// A due time and attempt number.
    Due(Timestamp, u32),
    Shard(u16, NonZeroU16),
    Part(u16, NonZeroU16),
}

pub(super) struct Grant {
    lease: LeaseView,
    subject: Subject,
    /// Dropping the guard releases the shard.
    guard: Arc<dyn Any + Send + Sync>,
}

impl Grant {
    fn new(lease: LeaseView, subject: Subject, guard: impl Any + Send + Sync) -> Self {
        Self { lease, subject, guard: Arc::new(guard) }
    }

    fn is_draining(&self) -> bool {
        self.lease.draining().now_or_never().is_some()
    }
}

impl From<OwnedShard> for Grant {
    fn from(shard: OwnedShard) -> Self {
        Self::new(shard.view(), Subject::Shard(shard.id().get(), shard.count()), shard)
    }
}

impl From<DenseShard> for Grant {
    fn from(part: DenseShard) -> Self {
        Self::new(part.view(), Subject::Part(part.index(), part.count()), part)
    }
}

/// Grants that were revoked in the same revision, and that the program may still be using.
struct Revocation {
    revision: u64,
    time: Instant,
    grants: Vec<Grant>,
}

/// All grants that the program may be using. Each change increments the revision.
///
/// The supervisor polls this many times per second, so the grants are only scanned after the
/// library has signaled a drain or a loss (S13).
pub(super) struct Holding {
    /// The grants that haven't been revoked, sorted by subject.
    grants: Vec<Grant>,
    /// Unacknowledged revocations, oldest first.
    revocations: VecDeque<Revocation>,
    /// The signal count at the last scan for revocations.
    refreshed_at: Option<u64>,
    /// The signal count at the last scan that found no lost grant.
    intact_at: Mutex<Option<u64>>,
    arrivals: UnboundedReceiver<Grant>,
    revision: u64,
    /// The highest token so far. One token covers all shards because shard tokens are assignment
    /// epochs and any later owner gets a higher one.
    token: FencingToken,
    guards: Option<Guards>,
}

impl Holding {
    /// Tracks a single lease. The caller keeps its guard.
    pub(super) fn of(lease: LeaseView, subject: Subject) -> Self {
        let mut holding = Self::fed_by(mpsc::unbounded_channel().1);
        holding.add(Grant::new(lease, subject, ()));
        holding
    }

    /// Tracks one item. The caller keeps its guard.
    pub(super) fn of_item(item: &Arc<OwnedItem>) -> Self {
        let mut holding = Self::of(item.view(), Subject::Whole);
        let work = Work::Item(item.name().into());
        holding.guards.get_or_insert_default().insert(work, item);
        holding
    }

    pub(super) fn fed_by(arrivals: UnboundedReceiver<Grant>) -> Self {
        Self {
            grants: Vec::new(),
            revocations: VecDeque::new(),
            refreshed_at: None,
            intact_at: Mutex::new(None),
            arrivals,
            revision: 0,
            token: FencingToken::new(0),
            guards: None,
        }
    }

    /// Releases revoked and lost grants, then waits until at least one grant is held. The program
    /// must not be running.
    pub(super) async fn until_any(&mut self) {
        loop {
            tokio::time::sleep(DEBOUNCE).await;
            if self.refresh() {
                continue;
            }
            self.revocations.clear();
            self.grants.retain(|grant| grant.lease.token().is_ok());
            if !self.grants.is_empty() {
                return;
            }
            if let Some(grant) = self.arrivals.recv().await {
                self.add(grant);
            }
        }
    }

    /// Records new grants and revocations. Returns whether there were any.
    pub(super) fn refresh(&mut self) -> bool {
        let mut changed = false;
        while let Ok(grant) = self.arrivals.try_recv() {
            self.add(grant);
            changed = true;
        }
        // Read the count first, so that a signal during the scan causes another scan.
        let signals = self.signals();
        if signals.is_none() || signals != self.refreshed_at {
            self.refreshed_at = signals;
            self.grants.sort_by_key(|grant| grant.subject);
            let revoked = self.grants.extract_if(.., |grant| grant.is_draining());
            let grants: Vec<Grant> = revoked.collect();
            if !grants.is_empty() {
                self.revocations.push_back(Revocation {
                    revision: self.revision + 1,
                    time: Instant::now(),
                    grants,
                });
                changed = true;
            }
        }
        self.revision += u64::from(changed);
        changed
    }

    /// Releases the grants that were revoked at or before `revision`.
    pub(super) fn ack(&mut self, revision: u64) {
        if revision <= self.revision {
            self.revocations.retain(|it| it.revision > revision);
        }
    }

    /// Returns the time of the oldest unacknowledged revocation.
    pub(super) fn awaits_ack_since(&self) -> Option<Instant> {
        self.revocations.front().map(|it| it.time)
    }

    /// Returns the shortest remaining trust window, or `None` if there are no grants.
    pub(super) fn trust_left(&self) -> Option<Duration> {
        let signals = self.signals();
        let mut intact_at = self.intact_at.lock().unwrap_or_else(PoisonError::into_inner);
        let mut left = self.all().map(|grant| grant.lease.trust_left());
        if signals.is_some() && signals == *intact_at {
            // No shard has been lost, so they all have the same trust window.
            return left.next();
        }
        let shortest = left.min()?;
        *intact_at = signals.filter(|_| !shortest.is_zero());
        Some(shortest)
    }

    pub(super) fn first_lease(&self) -> Option<&LeaseView> {
        self.all().next().map(|grant| &grant.lease)
    }

    /// Returns one of the leases, if they are shards or items.
    pub(super) fn first_shard(&self) -> Option<&LeaseView> {
        self.signals().and(self.first_lease())
    }

    /// Restarts the stall timer of every grant.
    pub(super) fn report_progress(&self) {
        self.all().for_each(|grant| grant.lease.progress());
    }

    /// Returns the subject of a grant that was lost for this reason, if any.
    pub(super) fn lost_to(&self, cause: LostCause) -> Option<Subject> {
        let is_lost = |grant: &&Grant| grant.lease.token().is_err_and(|lost| lost.cause == cause);
        Some(self.all().find(is_lost)?.subject)
    }

    /// Returns the guards whose checkpoints the program may use, or `None` if the mode has none.
    pub(super) fn guards(&self) -> Option<&Guards> {
        self.guards.as_ref()
    }

    pub(super) fn variables(&self) -> Variables {
        let mut variables = Variables::new();
        let mut set = |name, value: &dyn ToString| drop(variables.insert(name, value.to_string()));
        set("COORDINATOR_TOKEN", &self.token);
        set("COORDINATOR_REVISION", &self.revision);
        match self.last_subject() {
            None | Some(Subject::Whole) => {}
            Some(Subject::Due(due, attempt)) => {
                set("COORDINATOR_DUE", &due);
                set("COORDINATOR_ATTEMPT", &attempt);
            }
            Some(Subject::Shard(_, count)) => {
                set("COORDINATOR_SHARDS", &self.numbers().join(","));
                set("COORDINATOR_COUNT", &count);
            }
            Some(Subject::Part(_, count)) => {
                set("COORDINATOR_INDEX", &self.numbers().concat());
                set("COORDINATOR_COUNT", &count);
            }
        }
        variables
    }

    /// Describes this member's assignment for logging.
    pub(super) fn share(&self) -> Option<String> {
        match (self.last_subject()?, self.numbers().len()) {
            (Subject::Whole | Subject::Due(..), _) | (Subject::Part(..), 0) => None,
            (Subject::Shard(_, count), held) => Some(format!("{held} of {count} shards")),
            (Subject::Part(index, count), _) => Some(format!("index {index} of {count}")),
        }
    }

    /// Returns the currently assigned shard numbers in order, or the dense index.
    pub(super) fn shards(&self) -> Vec<u16> {
        self.grants
            .iter()
            .filter_map(|grant| match grant.subject {
                Subject::Shard(number, _) | Subject::Part(number, _) => Some(number),
                Subject::Whole | Subject::Due(..) => None,
            })
            .collect()
    }

    fn numbers(&self) -> Vec<String> {
        self.shards().iter().map(u16::to_string).collect()
    }

    fn add(&mut self, grant: Grant) {
        if let Ok(shard) = grant.guard.clone().downcast::<OwnedShard>() {
            let work = Work::Shard(shard.id().get());
            self.guards.get_or_insert_default().insert(work, &shard);
        }
        self.token = self.token.max(grant.lease.token().unwrap_or(self.token));
        self.grants.push(grant);
        // The grant may have been signaled before it arrived.
        self.refreshed_at = None;
        self.intact_at = Mutex::new(None);
    }

    /// Returns every grant that the program may be using.
    fn all(&self) -> impl Iterator<Item = &Grant> {
        let revoked = self.revocations.iter().flat_map(|it| &it.grants);
        self.grants.iter().chain(revoked)
    }

    fn last_subject(&self) -> Option<Subject> {
        self.all().map(|grant| grant.subject).max()
    }

    /// Returns the keyspace's signal count, or `None` if no shard is held.
    fn signals(&self) -> Option<u64> {
        shard_signals(self.first_lease()?)
    }
}
