//! Tracks a program's leases and the environment variables that describe them.

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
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
    Run { due: Timestamp, attempt: u32 },
    Shard { number: u16, count: NonZeroU16 },
    Dense { index: u16, count: NonZeroU16 },
}

pub(super) struct Grant {
    lease: LeaseView,
    subject: Subject,
    /// `None` if the caller keeps the guard.
    guard: Option<ShardGuard>,
}

/// Dropping this releases the shard.
enum ShardGuard {
    /// [`Guards`] has a weak reference to this shard, to serve its checkpoint.
    Fixed(Arc<OwnedShard>),
    Dense {
        _shard: DenseShard,
    },
}

impl Grant {
    fn is_draining(&self) -> bool {
        self.lease.draining().now_or_never().is_some()
    }
}

impl From<OwnedShard> for Grant {
    fn from(shard: OwnedShard) -> Self {
        Self {
            lease: shard.view(),
            subject: Subject::Shard { number: shard.id().get(), count: shard.count() },
            guard: Some(ShardGuard::Fixed(Arc::new(shard))),
        }
    }
}

impl From<DenseShard> for Grant {
    fn from(shard: DenseShard) -> Self {
        Self {
            lease: shard.view(),
            subject: Subject::Dense { index: shard.index(), count: shard.count() },
            guard: Some(ShardGuard::Dense { _shard: shard }),
        }
    }
}

/// Grants that were revoked in the same revision, and that the program may still be using.
struct Revocation {
    revision: u64,
    time: Instant,
    grants: Vec<Grant>,
}

/// Remembers when the grants were last scanned, so that a poll can skip the scan (S13).
///
/// The supervisor polls many times per second, and a member can own thousands of shards. The library
/// counts every drain and loss that it signals in a keyspace, so a scan can't find anything new
/// while that count stays the same. Other leases have no count, and are scanned on every poll.
#[derive(Default)]
struct LastScan {
    /// The signal count at the start of the scan. This is a mutex because a `&Holding` must be `Send`.
    signal_count: Mutex<Option<u64>>,
}

impl LastScan {
    /// Returns whether nothing has been signaled since the scan.
    fn is_current(&self, signal_count: Option<u64>) -> bool {
        signal_count.is_some() && signal_count == *self.lock()
    }

    /// Records a scan. Read the count before scanning, so that a signal during the scan causes
    /// another one.
    fn record(&self, signal_count: Option<u64>) {
        *self.lock() = signal_count;
    }

    /// Makes the next poll scan again.
    fn invalidate(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<u64>> {
        self.signal_count.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// All grants that the program may be using. Each change increments the revision.
pub(super) struct Holding {
    /// The grants that haven't been revoked, sorted by subject.
    grants: Vec<Grant>,
    /// Unacknowledged revocations, oldest first.
    revocations: VecDeque<Revocation>,
    /// The last scan that moved draining grants to `revocations`.
    drain_scan: LastScan,
    /// The last scan for lost grants, if it found none.
    loss_scan: LastScan,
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
        let (_, no_arrivals) = mpsc::unbounded_channel();
        let mut holding = Self::fed_by(no_arrivals);
        holding.add(Grant { lease, subject, guard: None });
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
            drain_scan: LastScan::default(),
            loss_scan: LastScan::default(),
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

        let signal_count = self.signal_count();
        if !self.drain_scan.is_current(signal_count) {
            self.drain_scan.record(signal_count);
            self.grants.sort_by_key(|grant| grant.subject);
            let grants: Vec<Grant> =
                self.grants.extract_if(.., |grant| grant.is_draining()).collect();
            if !grants.is_empty() {
                self.revocations.push_back(Revocation {
                    revision: self.revision + 1,
                    time: Instant::now(),
                    grants,
                });
                changed = true;
            }
        }

        if changed {
            self.revision += 1;
        }
        changed
    }

    /// Releases the grants that were revoked at or before `revision`.
    pub(super) fn ack(&mut self, revision: u64) {
        if revision <= self.revision {
            self.revocations.retain(|revocation| revocation.revision > revision);
        }
    }

    /// Returns the time of the oldest unacknowledged revocation.
    pub(super) fn awaits_ack_since(&self) -> Option<Instant> {
        self.revocations.front().map(|revocation| revocation.time)
    }

    /// Returns the shortest remaining trust window, or `None` if there are no grants.
    pub(super) fn trust_left(&self) -> Option<Duration> {
        let signal_count = self.signal_count();
        if self.loss_scan.is_current(signal_count) {
            // No shard has been lost, so they all have the same trust window.
            return Some(self.first_lease()?.trust_left());
        }

        let shortest = self.all().map(|grant| grant.lease.trust_left()).min()?;
        if shortest.is_zero() {
            // The first grant may not be the lost one, so it can't stand for the others.
            self.loss_scan.invalidate();
        } else {
            self.loss_scan.record(signal_count);
        }
        Some(shortest)
    }

    pub(super) fn first_lease(&self) -> Option<&LeaseView> {
        self.all().next().map(|grant| &grant.lease)
    }

    /// Returns one of the leases, if they are shards or items.
    pub(super) fn first_shard(&self) -> Option<&LeaseView> {
        self.signal_count().and(self.first_lease())
    }

    /// Restarts the stall timer of every grant.
    pub(super) fn report_progress(&self) {
        for grant in self.all() {
            grant.lease.progress();
        }
    }

    /// Returns the subject of a grant that was lost for this reason, if any.
    pub(super) fn lost_to(&self, cause: LostCause) -> Option<Subject> {
        self.all()
            .find(|grant| grant.lease.token().is_err_and(|lost| lost.cause == cause))
            .map(|grant| grant.subject)
    }

    /// Returns the guards whose checkpoints the program may use, or `None` if the mode has none.
    pub(super) fn guards(&self) -> Option<&Guards> {
        self.guards.as_ref()
    }

    pub(super) fn variables(&self) -> Variables {
        let mut variables = Variables::new();
        variables.insert("COORDINATOR_TOKEN", self.token.to_string());
        variables.insert("COORDINATOR_REVISION", self.revision.to_string());
        match self.last_subject() {
            None | Some(Subject::Whole) => {}
            Some(Subject::Run { due, attempt }) => {
                variables.insert("COORDINATOR_DUE", due.to_string());
                variables.insert("COORDINATOR_ATTEMPT", attempt.to_string());
            }
            Some(Subject::Shard { count, .. }) => {
                variables.insert("COORDINATOR_SHARDS", self.numbers().join(","));
                variables.insert("COORDINATOR_COUNT", count.to_string());
            }
            Some(Subject::Dense { count, .. }) => {
                variables.insert("COORDINATOR_INDEX", self.numbers().concat());
                variables.insert("COORDINATOR_COUNT", count.to_string());
            }
        }
        variables
    }

    /// Describes this member's assignment for logging.
    pub(super) fn describe_assignment(&self) -> Option<String> {
        match (self.last_subject()?, self.numbers().len()) {
            (Subject::Whole | Subject::Run { .. }, _) | (Subject::Dense { .. }, 0) => None,
            (Subject::Shard { count, .. }, held) => Some(format!("{held} of {count} shards")),
            (Subject::Dense { index, count }, _) => Some(format!("index {index} of {count}")),
        }
    }

    /// Returns the currently assigned shard numbers in order, or the dense index.
    pub(super) fn shards(&self) -> Vec<u16> {
        self.grants
            .iter()
            .filter_map(|grant| match grant.subject {
                Subject::Shard { number, .. } => Some(number),
                Subject::Dense { index, .. } => Some(index),
                Subject::Whole | Subject::Run { .. } => None,
            })
            .collect()
    }

    fn numbers(&self) -> Vec<String> {
        self.shards().iter().map(u16::to_string).collect()
    }

    fn add(&mut self, grant: Grant) {
        if let Some(ShardGuard::Fixed(shard)) = &grant.guard {
            let work = Work::Shard(shard.id().get());
            self.guards.get_or_insert_default().insert(work, shard);
        }
        if let Ok(token) = grant.lease.token() {
            self.token = self.token.max(token);
        }
        self.grants.push(grant);
        // The grant may have been signaled before it arrived.
        self.drain_scan.invalidate();
        self.loss_scan.invalidate();
    }

    /// Returns every grant that the program may be using.
    fn all(&self) -> impl Iterator<Item = &Grant> {
        let revoked = self.revocations.iter().flat_map(|revocation| &revocation.grants);
        self.grants.iter().chain(revoked)
    }

    fn last_subject(&self) -> Option<Subject> {
        self.all().map(|grant| grant.subject).max()
    }

    /// Returns the keyspace's signal count, or `None` if no shard is held.
    fn signal_count(&self) -> Option<u64> {
        shard_signals(self.first_lease()?)
    }
}
