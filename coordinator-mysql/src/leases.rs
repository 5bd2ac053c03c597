//! Lease requests.
//!
//! A grant copies its token to the lease's fence, a separate row that fenced transactions lock
//! (F1). Renewals and releases don't touch the fence, so they never wait for those transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::__private::Turns;
use coordinator_backend_kit::{LeaseRequests, Mutex};
use coordinator_core::__private::first_change;
use coordinator_core::rules::{LEASE_RETENTION, LeaseRecord, Refusal, RequestContext, TimedRecord};
use coordinator_core::{
    Acquisition, Claim, ErrorKind, FencingToken, Holder, Key, LockCapabilities, MemberId, MemoryId,
    Moment, Release, Renewal, StoreChange, StoreStatus,
};
use tokio::time::{Instant, sleep_until, timeout};

use crate::address::{Address, Id};
use crate::batcher::Batcher;
use crate::error::StoreResult;
use crate::poller::Watch;
use crate::pool::Priority;
use crate::records::{Attempts, Body, Change, CounterChange, Records, Stored};
use crate::settings;

/// The number of leases whose last state is remembered.
const MAX_REMEMBERED: usize = 4096;

/// A release skips its read if the remembered state is at most this old.
const MAX_REMEMBERED_AGE: Duration = Duration::from_secs(1);

/// With a TTL below this, a request could time out before a blocked write does, and would never find
/// out that a transaction is in the way. Such a grant checks the fence first (F3).
const SHORT_TTL: Duration = Duration::from_secs(9);

/// With this many leases in use, renewals wait for each other in order to share a commit (P26).
const MIN_LEASES_TO_DELAY: usize = 32;
const MAX_RENEWAL_DELAY: Duration = Duration::from_millis(100);

impl Body for LeaseRecord {
    fn inherit(&mut self) {
        self.mark_inherited();
    }

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }

    fn held_for(&self, now: Moment) -> Option<Duration> {
        self.holder(now)?.free_in
    }

    fn last_number(&self) -> u64 {
        self.token().get()
    }

    fn change(&self, old: &Stored<Self>) -> Change {
        if self.token().get() <= old.counter.number {
            return Change {
                is_renewal: self.held_for(old.view.context.now).is_some(),
                ..Change::default()
            };
        }
        // A holder that didn't release its lease may be frozen in a transaction.
        let is_suspect = old.body.holder(Moment::ZERO).is_some();
        let was_granted_before = old.counter.number > 0;
        let has_short_ttl = self.held_for(old.view.context.now).is_some_and(|ttl| ttl < SHORT_TTL);
        let needs_probe = is_suspect || (was_granted_before && has_short_ttl);
        Change {
            is_grant: true,
            is_renewal: false,
            claim: None,
            probe: needs_probe.then_some("counter"),
            counter: Some(CounterChange::Fence(self.token().get())),
        }
    }
}

/// A held lease's state after this process's latest request.
#[derive(Clone)]
struct RememberedLease {
    stored: Stored<LeaseRecord>,
    /// When that request completed.
    seen_at: Instant,
}

pub(crate) struct Leases {
    records: Arc<Records>,
    remembered: Mutex<BTreeMap<Id, RememberedLease>>,
    routine_reads: Batcher<Address, Stored<LeaseRecord>>,
    urgent_reads: Batcher<Address, Stored<LeaseRecord>>,
    /// When the renewals that are being delayed go ahead.
    next_renewals: Mutex<Instant>,
    turns: Turns,
}

impl Leases {
    pub(crate) fn new(records: Arc<Records>) -> Self {
        Self {
            records,
            remembered: Mutex::default(),
            routine_reads: Batcher::new(Priority::Routine, ErrorKind::Unavailable),
            urgent_reads: Batcher::new(Priority::Urgent, ErrorKind::Unavailable),
            next_renewals: Mutex::new(Instant::now()),
            turns: Turns::default(),
        }
    }

    /// Like [`Records::update`], but also notices if the row was deleted or rolled back (I1).
    /// Returns the result of `decide`, and the row's revision.
    async fn update<T: Send>(
        &self,
        address: &Address,
        decide: impl Fn(&mut LeaseRecord, &Stored<LeaseRecord>) -> T + Send,
    ) -> StoreResult<(T, u64)> {
        let mut attempts = Attempts::default();
        loop {
            let remembered = self.remembered.lock().get(&address.id).cloned();
            let old = self.read(address).await?;
            let is_lost = is_behind_fence(&old)
                || remembered.is_some_and(|lease| was_lost(&lease.stored, &old));
            if is_lost && !old.view.is_read_only {
                self.records.identity.report_loss(old.view.generation);
                continue;
            }
            let mut lease = old.body.clone();
            let response = decide(&mut lease, &old);
            if let Some(revision) = self.write(address, old, lease, &mut attempts).await? {
                return Ok((response, revision));
            }
        }
    }

    /// Reads leases from one snapshot. Leaves out those that [`Self::update`] must report or repair.
    async fn read_intact(&self, keys: &[Key]) -> StoreResult<Vec<Option<Stored<LeaseRecord>>>> {
        let addresses: Vec<_> = keys.iter().map(Address::lease).collect();
        let remembered: Vec<_> = addresses
            .iter()
            .map(|address| {
                self.remembered.lock().get(&address.id).map(|lease| lease.stored.clone())
            })
            .collect();
        let mut leases = Vec::new();
        for (stored, remembered) in
            self.records.read_many(&addresses).await?.into_iter().zip(remembered)
        {
            let stored = stored?;
            let is_lost = is_behind_fence(&stored)
                || remembered.is_some_and(|remembered| was_lost(&remembered, &stored));
            leases.push((!is_lost && !stored.was_shortened).then_some(stored));
        }
        Ok(leases)
    }

    async fn read(&self, address: &Address) -> StoreResult<Stored<LeaseRecord>> {
        let reads = match Priority::current() {
            Priority::Routine | Priority::Slow | Priority::Blocked => &self.routine_reads,
            Priority::Urgent => &self.urgent_reads,
        };
        let records = self.records.clone();
        let send = |batch: Vec<Address>| async move { records.read_many(&batch).await };
        reads.submit(&self.records.pool.spawner, address.clone(), send).await
    }

    async fn write(
        &self,
        address: &Address,
        old: Stored<LeaseRecord>,
        lease: LeaseRecord,
        attempts: &mut Attempts,
    ) -> StoreResult<Option<u64>> {
        let change = lease.change(&old);
        let read_at = Instant::now();
        let Some(mut new) = self.records.write(address, old, lease, change, attempts).await? else {
            return Ok(None);
        };

        let revision = new.revision;
        let mut remembered = self.remembered.lock();
        if new.body.holder(new.view.context.now).is_none() {
            remembered.remove(&address.id);
        } else {
            if remembered.len() >= MAX_REMEMBERED {
                remembered.pop_first();
            }
            new.view.context.now = new.view.context.now + read_at.elapsed();
            remembered.insert(address.id, RememberedLease { stored: new, seen_at: Instant::now() });
        }
        Ok(Some(revision))
    }

    /// Returns the remembered state, with its clock reading advanced to the present.
    fn recent(&self, address: &Address) -> Option<Stored<LeaseRecord>> {
        let RememberedLease { mut stored, seen_at } =
            self.remembered.lock().get(&address.id).cloned()?;
        stored.view.context.now = stored.view.context.now + seen_at.elapsed();
        (seen_at.elapsed() < MAX_REMEMBERED_AGE).then_some(stored)
    }

    /// Returns until when to delay a renewal. Only one that is on schedule has time to spare: an
    /// early one follows a slow response, and a late one follows a failure (T6).
    fn renewal_time(&self, address: &Address, claim: &Claim) -> Option<Instant> {
        let remembered = self.remembered.lock();
        let now = Instant::now();
        let age = now - remembered.get(&address.id)?.seen_at;
        let is_on_schedule = (claim.ttl / 20..claim.ttl / 2).contains(&age);
        if remembered.len() < MIN_LEASES_TO_DELAY || !claim.trusted || !is_on_schedule {
            return None;
        }
        let latest = now + (claim.ttl / 100).min(MAX_RENEWAL_DELAY);
        let mut next = self.next_renewals.lock();
        if *next <= now {
            *next = latest;
        }
        Some(latest.min(*next))
    }

    /// Waits until `claim` could acquire its lease.
    async fn until_available(&self, claim: &Claim) -> StoreResult<()> {
        let address = Address::lease(&claim.key);
        loop {
            let (trial, revision) =
                self.update(&address, |lease, old| acquire(&mut lease.clone(), claim, old)).await?;
            let free_in = match trial {
                Ok(Acquisition::HeldBy(holder)) => holder.free_in,
                Err(Refusal::Quarantined(left)) => Some(left),
                Ok(Acquisition::Granted(_)) | Err(_) => return Ok(()),
            };
            self.wait(&address, revision, free_in).await;
        }
    }

    async fn wait(&self, address: &Address, revision: u64, limit: Option<Duration>) {
        let changed = self.records.poller.changed(Watch::Record(address.id), revision);
        timeout(limit.unwrap_or(Duration::MAX), changed).await.ok();
    }
}

impl LeaseRequests for Leases {
    async fn acquire(&self, claim: &Claim) -> StoreResult<Acquisition> {
        let address = Address::lease(&claim.key);
        let decide = |lease: &mut LeaseRecord, old: &Stored<LeaseRecord>| -> StoreResult<_> {
            let response = acquire(lease, claim, old)?;
            // A repeated claim writes nothing, but its caller relies on the grant.
            if matches!(response, Acquisition::Granted(_)) && *lease == old.body {
                self.records.rely_on(&address, old)?;
            }
            Ok(response)
        };
        let (acquisition, _) = self.update(&address, decide).await?;
        acquisition
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> StoreResult<Renewal> {
        let (renewal, _) = self.renew_with_identity(claim, token).await?;
        Ok(renewal)
    }

    /// The write only succeeds under the generation that was read (I9).
    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> StoreResult<(Renewal, Option<MemoryId>)> {
        let address = Address::lease(&claim.key);
        if let Some(time) = self.renewal_time(&address, claim) {
            sleep_until(time).await;
        }
        loop {
            let decide =
                |lease: &mut _, old: &Stored<_>| (renew(lease, claim, token, old), old.view);
            let ((renewal, view), _) =
                Priority::Urgent.scope(self.update(&address, decide)).await?;
            if let Some(renewal) = renewal? {
                let is_renewed_in_quarantine =
                    renewal == Renewal::Renewed && view.context.quarantine.is_some();
                return Ok((renewal, is_renewed_in_quarantine.then(|| view.memory())));
            }
            self.records.identity.report_loss(view.generation);
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> StoreResult<Release> {
        let address = Address::lease(&claim.key);
        let decide = |lease: &mut LeaseRecord, old: &Stored<LeaseRecord>| {
            lease.release_under(&old.view.memory(), claim, token, next, old.view.context.now)
        };
        // The write fails if the remembered state is out of date or the lease has expired.
        if let Some(old) = self.recent(&address) {
            let mut lease = old.body.clone();
            let release = decide(&mut lease, &old);
            if release == Release::Released
                && self.write(&address, old, lease, &mut Attempts::default()).await?.is_some()
            {
                return Ok(Release::Released);
            }
        }
        let (release, _) = self.update(&address, decide).await?;
        Ok(release)
    }

    async fn holder(&self, key: &Key) -> StoreResult<Option<Holder>> {
        let address = Address::lease(key);
        let (holder, _) =
            self.update(&address, |lease, old| lease.holder(old.view.context.now)).await?;
        Ok(holder)
    }

    async fn holders_of(&self, keys: &[Key]) -> StoreResult<Option<Vec<Option<Holder>>>> {
        let leases = self.read_intact(keys).await?;
        Ok(leases
            .into_iter()
            .map(|lease| lease.map(|lease| lease.body.holder(lease.view.context.now)))
            .collect())
    }

    async fn vacate(&self, keys: &[Key]) -> StoreResult<Vec<bool>> {
        let leases = self.read_intact(keys).await?;
        self.records.vacate(keys, leases).await
    }

    async fn any_changed(&self, keys: &[Key]) -> StoreResult<usize> {
        let mut waits = Vec::new();
        for (key, lease) in keys.iter().zip(self.read_intact(keys).await?) {
            waits.push(Box::pin(async move {
                let Some(lease) = lease else {
                    return self.changed(key).await;
                };
                let free_in = lease.body.held_for(lease.view.context.now);
                self.wait(&Address::lease(key), lease.revision, free_in).await;
                Ok(())
            }));
        }
        first_change(waits).await
    }

    async fn wait_turn(&self, claim: &Claim) -> StoreResult<()> {
        self.turns.queue(claim, self.until_available(claim)).await
    }

    async fn changed(&self, key: &Key) -> StoreResult<()> {
        let address = Address::lease(key);
        let (free_in, revision) =
            self.update(&address, |lease, old| lease.held_for(old.view.context.now)).await?;
        self.wait(&address, revision, free_in).await;
        Ok(())
    }

    async fn store_status(&self) -> StoreResult<Option<StoreStatus>> {
        settings::status(&self.records).await.map(Some)
    }

    async fn change_store(&self, change: StoreChange) -> StoreResult<Option<()>> {
        settings::change(&self.records, change).await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes()
    }

    async fn holders(&self, prefix: &Key) -> StoreResult<Option<BTreeMap<Key, Holder>>> {
        let listing = self
            .records
            .list::<LeaseRecord>(&Address::lease(prefix), "AND r.held_until > 0")
            .await?;
        let now = listing.view.context.now;
        let held = listing
            .records
            .into_iter()
            .filter_map(|(key, lease)| Some((Key::new(key), lease.holder(now)?)))
            .collect();
        Ok(Some(held))
    }
}

fn acquire(
    lease: &mut LeaseRecord,
    claim: &Claim,
    old: &Stored<LeaseRecord>,
) -> Result<Acquisition, Refusal> {
    let floor = old.view.high_water.max(FencingToken::new(old.counter.number));
    let response = lease.acquire_above(floor, claim, context(old))?;
    match (&response, old.view.context.quarantine) {
        // A repeated claim must not succeed on a restored grant that may have been superseded (I2).
        (Acquisition::Granted(_), Some(left)) if lease.is_inherited() => {
            Err(Refusal::Quarantined(left))
        }
        (Acquisition::Granted(_) | Acquisition::HeldBy(_), _) => Ok(response),
    }
}

/// Returns `None`, and leaves the lease unchanged, if the renewal shows that a store that is
/// promised to be lossless has lost a write (I10).
fn renew(
    lease: &mut LeaseRecord,
    claim: &Claim,
    token: FencingToken,
    old: &Stored<LeaseRecord>,
) -> Result<Option<Renewal>, Refusal> {
    // A later grant may have been cleaned up, so don't restore this one (I6).
    let is_outranked = lease.token() == FencingToken::default() && token <= old.view.high_water;
    if is_outranked || token.get() < old.counter.number {
        return Ok(Some(Renewal::Lost));
    }
    let holder = lease.holder(old.view.context.now);
    if old.view.is_doubtful && holder.is_none_or(|holder| holder.token != token) {
        let full_quarantine =
            RequestContext { quarantine: Some(old.view.context.max_ttl), ..old.view.context };
        if lease.clone().renew(claim, token, full_quarantine) == Ok(Renewal::Renewed) {
            return Ok(None);
        }
    }
    lease.renew(claim, token, context(old)).map(Some)
}

/// Returns the context for a lease, whose holder may have ended its quarantine (I9).
fn context(old: &Stored<LeaseRecord>) -> RequestContext {
    match old.view.context.quarantine {
        Some(_) => old.body.context_under(&old.view.memory(), old.view.context),
        None => old.view.context,
    }
}

/// Returns whether a lease's row is older than its fence. Cleanup deletes the two together.
fn is_behind_fence(stored: &Stored<LeaseRecord>) -> bool {
    stored.body.token().get() < stored.counter.number
        && stored.counter.reports == stored.view.generation
}

/// Returns whether a held lease's row has gone back in time too soon for cleanup to explain it.
fn was_lost(remembered: &Stored<LeaseRecord>, stored: &Stored<LeaseRecord>) -> bool {
    let has_gone_back =
        stored.revision < remembered.revision || stored.body.token() < remembered.body.token();
    remembered.view.generation == stored.view.generation
        && has_gone_back
        && stored.view.context.now.since(remembered.view.context.now) < LEASE_RETENTION / 2
}
