//! Implements each storage request by applying a `coordinator-core` rule to a record.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{
    AssignmentRecord, BadRecord, CheckpointRecord, Codec, GroupRecord, LeaseRecord, Refusal,
    RequestContext,
};
use coordinator_core::{
    Acquisition, Bytes, Checkpoint, CheckpointKeyspaces, Claim, Epoch, Eviction, FencingToken,
    Group, Heartbeat, HeartbeatOutcome, Holder, Incarnation, Join, Joined, Key, Keyspace, Leave,
    Load, LockCapabilities, MemberId, MemoryId, PlannerFence, Release, Renewal, Save, ShardId,
    Snapshot, StoreChange, StoreStatus, StoreTime, StoredCheckpoint, StoredDocument, Swap, Swapped,
    Versions,
};
use futures_util::future::try_join_all;
use tokio::sync::Semaphore;

use super::janitor::Janitor;
use super::liveness::Liveness;
use super::namespace::{Namespace, with_timeout};
use super::settings;
use super::stored_record::Kind;
use super::table::{Attempt, Table, sleep_up_to};
use crate::pacing::Pacing;
use crate::per_runtime::PerRuntime;
use crate::store_adapter::{AssignmentRequests, CheckpointRequests, LeaseRequests, MemberRequests};
use crate::store_error::StoreError;
use crate::turns::Turns;

/// Groups up to this size are notified of changes without a delay.
const SMALL_GROUP: u64 = 8;
const MAX_HINT_DELAY: Duration = Duration::from_secs(4);
/// Every heartbeat rewrites the whole group, so a crash loop must not grow it without limit. This
/// covers two restarts of the largest supported group. A planner that needs an older entry
/// waits for `max_ttl` instead (G7).
const MAX_DEPARTED: usize = 128;

/// Enough concurrent acquisitions to share a commit efficiently.
const MAX_ACQUISITIONS: usize = 256;

type StoreResult<T> = Result<T, StoreError>;

pub(super) struct Tables {
    namespace: Arc<Namespace>,
    leases: Arc<Table<LeaseRecord>>,
    groups: Arc<Table<GroupRecord>>,
    changes: Arc<Table<GroupChange>>,
    assignments: Arc<Table<AssignmentRecord>>,
    checkpoints: Arc<Table<CheckpointRecord>>,
    janitor: Janitor,
    liveness: Liveness,
    turns: Turns,
    admission: PerRuntime<Admission>,
}

struct Admission(Semaphore);

impl Default for Admission {
    fn default() -> Self {
        Self(Semaphore::new(MAX_ACQUISITIONS))
    }
}

/// Written when a group's versions change. Members watch this record instead of the group, so
/// routine heartbeats don't wake them.
#[derive(Clone, Default, PartialEq)]
struct GroupChange(u64);

impl Kind for GroupChange {
    const PREFIX: &str = "change.";
}

impl Codec for GroupChange {
    fn to_bytes(&self) -> Bytes {
        self.0.to_string().into()
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, BadRecord> {
        serde_json::from_slice(bytes).map(Self).map_err(|_| BadRecord)
    }
}

impl Tables {
    pub(super) fn new(namespace: &Arc<Namespace>, liveness: Liveness) -> Self {
        Self {
            namespace: namespace.clone(),
            leases: Table::new(namespace),
            groups: Table::new(namespace),
            changes: Table::new(namespace),
            assignments: Table::new(namespace),
            checkpoints: Table::new(namespace),
            janitor: Janitor::start(namespace),
            liveness,
            turns: Turns::default(),
            admission: PerRuntime::default(),
        }
    }

    async fn on_lease<T: Send + 'static>(
        &self,
        claim: &Claim,
        decide: impl Fn(&mut LeaseRecord, &Claim, Attempt, &Liveness) -> T + Send + 'static,
    ) -> StoreResult<T> {
        self.janitor.keep_running();
        let key = [claim.key.as_str()];
        let claim = claim.clone();
        let liveness = self.liveness.clone();
        self.leases
            .apply(&key, move |lease, attempt| decide(lease, &claim, attempt, &liveness))
            .await
    }

    /// Runs a request that may start a lease. Only a few run at once, so that a flood of them never
    /// delays renewals and heartbeats in the store's queue.
    async fn admitted<T>(&self, request: impl Future<Output = T>) -> T {
        let admission = self.admission.current();
        let _permit = admission.0.acquire().await;
        request.await
    }

    /// Waits until `claim` could acquire its lease.
    async fn until_available(&self, claim: &Claim) -> StoreResult<()> {
        loop {
            let dry_run = self.on_lease(claim, |lease, claim, attempt, liveness| {
                let mut lease = lease.clone();
                let response = acquire(&mut lease, claim, attempt, liveness);
                (response, liveness.holder_proof(&lease, attempt.context.now), attempt.revision)
            });
            let (response, proof, revision) = self.admitted(dry_run).await?;
            let (free_in, proof) = match response {
                Ok(Acquisition::HeldBy(holder)) => (holder.free_in, proof),
                Err(Refusal::Quarantined(left)) => (Some(left), None),
                Ok(Acquisition::Granted(_)) | Err(_) => return Ok(()),
            };
            let key = [claim.key.as_str()];
            let changed = self.leases.watch(&key, revision, free_in);
            self.liveness.until_death(proof, changed).await?;
        }
    }

    /// Reads a group without its dead members. Their deaths are recorded unless the backend is
    /// read-only.
    async fn read_group<T: Send + 'static>(
        &self,
        group: &Group,
        read: impl Fn(&GroupRecord, Attempt) -> T + Send + 'static,
    ) -> StoreResult<T> {
        if !self.namespace.is_read_only {
            return self.on_group(group, move |members, attempt| read(members, attempt)).await;
        }
        let key = [group.as_str()];
        let liveness = self.liveness.clone();
        self.groups
            .apply(&key, move |members, attempt| {
                let mut members = members.clone();
                liveness.end_dead_members(&mut members, attempt.context);
                read(&members, attempt)
            })
            .await
    }

    async fn on_group<T: Send + 'static>(
        &self,
        group: &Group,
        decide: impl Fn(&mut GroupRecord, Attempt) -> T + Send + 'static,
    ) -> StoreResult<T> {
        let key = [group.as_str()];
        let liveness = self.liveness.clone();
        let (response, has_changed) = self
            .groups
            .apply(&key, move |members, attempt| {
                let before = members.versions();
                liveness.end_dead_members(members, attempt.context);
                let response = decide(members, attempt);
                (response, members.versions() != before)
            })
            .await?;
        if has_changed {
            // Don't increment again after a conflict, since the winning write already woke the
            // watchers.
            let step = Cell::new(1);
            // If this fails, members see the change on their next heartbeat.
            self.changes.apply(&key, move |change, _| change.0 += step.take()).await.ok();
        }
        Ok(response)
    }
}

async fn pace(number: impl Into<u64>, context: RequestContext) {
    let clock = context.now.as_duration();
    Pacing::MaySkipQuarantine.pace_number(number.into(), clock, context.max_ttl).await;
}

/// Acquires the lease if it is free or its holder is dead. A dead holder's grant stays in place
/// until a new grant replaces it, so other processes can still wait for it to expire (R6).
fn acquire(
    lease: &mut LeaseRecord,
    claim: &Claim,
    attempt: Attempt,
    liveness: &Liveness,
) -> Result<Acquisition, Refusal> {
    let now = attempt.context.now;
    let mut next = lease.clone();
    if liveness.is_holder_dead(lease, now) {
        next.expire(now);
    }
    let response = grant(&mut next, claim, attempt)?;
    if next.token() != lease.token() {
        next.set_proof(liveness.lease_proof());
        *lease = next;
    } else if matches!(response, Acquisition::Granted(_)) {
        liveness.share_lease(lease, now);
    }
    Ok(response)
}

fn grant(lease: &mut LeaseRecord, claim: &Claim, attempt: Attempt) -> Result<Acquisition, Refusal> {
    // An inherited grant may come from an unconfirmed swap that landed after the data loss.
    if let Some(left) = attempt.context.quarantine
        && lease.is_inherited()
    {
        return Err(Refusal::Quarantined(left));
    }
    let high_water = attempt.identity.high_water;
    let response = lease.acquire_above(high_water, claim, attempt.context_for(lease))?;
    // A token at or below the high-water mark may come from a swap that was delayed until after a
    // newer record for this key was deleted. Let that grant expire unused (K3).
    let outranked = lease.holder(attempt.context.now).filter(|holder| holder.token <= high_water);
    Ok(outranked.map_or(response, Acquisition::HeldBy))
}

impl LeaseRequests for Tables {
    async fn acquire(&self, claim: &Claim) -> StoreResult<Acquisition> {
        let request = self.on_lease(claim, |lease, claim, attempt, liveness| {
            (acquire(lease, claim, attempt, liveness), attempt.context)
        });
        let (response, context) = self.admitted(request).await?;
        if let Ok(Acquisition::Granted(token)) = response {
            pace(token, context).await;
        }
        Ok(response?)
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> StoreResult<Renewal> {
        let (renewal, _) = self.renew_with_identity(claim, token).await?;
        Ok(renewal)
    }

    /// The identity is the same before the load and after the swap, or the request fails (I9).
    async fn renew_with_identity(
        &self,
        claim: &Claim,
        token: FencingToken,
    ) -> StoreResult<(Renewal, Option<MemoryId>)> {
        let renewal = self
            .on_lease(claim, move |lease, claim, attempt, liveness| {
                let renewal = lease.renew(claim, token, attempt.context_for(lease))?;
                let mut identity = None;
                if renewal == Renewal::Renewed {
                    liveness.share_lease(lease, attempt.context.now);
                    if attempt.context.quarantine.is_some() {
                        identity = Some(attempt.identity.id());
                    }
                }
                Ok::<_, Refusal>((renewal, identity))
            })
            .await?;
        Ok(renewal?)
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> StoreResult<Release> {
        let next = next.cloned();
        self.on_lease(claim, move |lease, claim, attempt, _| {
            let identity = attempt.identity.id();
            lease.release_under(&identity, claim, token, next.as_ref(), attempt.context.now)
        })
        .await
    }

    async fn holder(&self, key: &Key) -> StoreResult<Option<Holder>> {
        let liveness = self.liveness.clone();
        self.leases
            .apply(&[key.as_str()], move |lease, attempt| {
                liveness.live_holder(lease, attempt.context.now)
            })
            .await
    }

    async fn wait_turn(&self, claim: &Claim) -> StoreResult<()> {
        self.turns.queue(claim, self.until_available(claim)).await
    }

    async fn changed(&self, key: &Key) -> StoreResult<()> {
        let key = [key.as_str()];
        let liveness = self.liveness.clone();
        let (holder, proof, revision) = self
            .leases
            .apply(&key, move |lease, attempt| {
                let now = attempt.context.now;
                let holder = liveness.live_holder(lease, now);
                let proof = if holder.is_some() { liveness.holder_proof(lease, now) } else { None };
                (holder, proof, attempt.revision)
            })
            .await?;
        let free_in = holder.and_then(|holder| holder.free_in);
        let changed = self.leases.watch(&key, revision, free_in);
        self.liveness.until_death(proof, changed).await
    }

    async fn vacate(&self, keys: &[Key]) -> StoreResult<Vec<bool>> {
        self.janitor.keep_running();
        let vacate = |lease: &mut LeaseRecord, attempt: Attempt| {
            lease.vacate(attempt.identity.high_water, attempt.context)
        };
        let mut requests = Vec::new();
        for key in keys {
            requests.push(
                self.admitted(async move { self.leases.apply(&[key.as_str()], vacate).await }),
            );
        }
        try_join_all(requests).await
    }

    async fn store_status(&self) -> StoreResult<Option<StoreStatus>> {
        with_timeout(settings::status(&self.namespace)).await.map(Some)
    }

    async fn change_store(&self, change: StoreChange) -> StoreResult<Option<()>> {
        with_timeout(settings::change(&self.namespace, change)).await
    }

    fn capabilities(&self) -> LockCapabilities {
        LockCapabilities::new().wakes()
    }

    async fn holders(&self, prefix: &Key) -> StoreResult<Option<BTreeMap<Key, Holder>>> {
        self.leases
            .list(&[], prefix.as_str(), |key, lease, now| {
                Some((key.into(), self.liveness.live_holder(&lease, now)?))
            })
            .await
            .map(Some)
    }
}

impl MemberRequests for Tables {
    async fn join(&self, join: &Join) -> StoreResult<Joined> {
        let request = join.clone();
        let liveness = self.liveness.clone();
        let (joined, context) = self
            .on_group(&join.group, move |members, attempt| {
                // Versions must not repeat even if the entire group record was lost.
                members.inherit(attempt.identity);
                members.limit_departed(MAX_DEPARTED, attempt.context.now);
                let last_incarnation = members.last_incarnation(&request.id);
                let joined = members.join(&request, &attempt.identity.id(), attempt.context);
                if let Ok(Joined::Member { incarnation, .. }) = joined {
                    if Some(incarnation) > last_incarnation {
                        members.set_proof(&request.id, incarnation, liveness.member_proof());
                    } else {
                        liveness.share_membership(members, &request.id, incarnation);
                    }
                }
                (joined, attempt.context)
            })
            .await?;
        if let Ok(Joined::Member { incarnation, .. }) = joined {
            pace(incarnation, context).await;
        }
        Ok(joined?)
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> StoreResult<HeartbeatOutcome> {
        let request = heartbeat.clone();
        let liveness = self.liveness.clone();
        self.on_group(&heartbeat.group, move |members, attempt| {
            // Every heartbeat rewrites the tombstones too, so prune them without waiting for a
            // join.
            members.sweep(attempt.context);
            liveness.share_membership(members, &request.id, request.incarnation);
            members.heartbeat(&request, &attempt.identity.id(), attempt.context.now)
        })
        .await
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Leave> {
        let id = id.clone();
        self.on_group(group, move |members, attempt| {
            members.leave(&id, incarnation, attempt.context.now)
        })
        .await
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Eviction> {
        let id = id.clone();
        self.on_group(group, move |members, attempt| {
            members.evict(&id, incarnation, attempt.context)
        })
        .await
    }

    async fn snapshot(&self, group: &Group) -> StoreResult<Snapshot> {
        self.read_group(group, |members, attempt| members.snapshot(attempt.context.now)).await
    }

    async fn changed(&self, group: &Group, known: Versions) -> StoreResult<()> {
        let key = [group.as_str()];
        loop {
            let revision = self.changes.apply(&key, |_, attempt| attempt.revision).await?;
            let liveness = self.liveness.clone();
            let (snapshot, proof) = self
                .read_group(group, move |members, attempt| {
                    let snapshot = members.snapshot(attempt.context.now);
                    let proof = liveness.next_in_ring(members, attempt.context);
                    (snapshot, proof)
                })
                .await?;
            if snapshot.versions != known {
                // Stagger the notifications. Every member responds with a heartbeat, and n
                // concurrent swaps take O(n²) attempts.
                let members = snapshot.live().count() as u64;
                if members > SMALL_GROUP {
                    sleep_up_to(Duration::from_millis(members.pow(2)).min(MAX_HINT_DELAY)).await;
                }
                return Ok(());
            }
            let changed = self.changes.watch(&key, revision, None);
            self.liveness.until_death(proof, changed).await?;
        }
    }
}

impl AssignmentRequests for Tables {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<StoredDocument>> {
        let key = [group.as_str(), keyspace.as_str()];
        self.assignments.apply(&key, |assignment, _| assignment.load()).await
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> StoreResult<PlannerFence> {
        let key = [group.as_str(), keyspace.as_str()];
        self.assignments.apply(&key, move |assignment, _| assignment.lead(token)).await
    }

    /// Updates the group record and then the assignment record. Tombstones are permanent, so
    /// writing them first guarantees that ended members can't come back before the document is
    /// written (S2).
    async fn swap(&self, swap: &Swap) -> StoreResult<Swapped> {
        let key = [swap.group.as_str(), swap.keyspace.as_str()];
        let mut members = GroupRecord::default();
        if !swap.ended.is_empty() {
            let assignment =
                self.assignments.apply(&key, |assignment, _| assignment.clone()).await?;
            let request = swap.clone();
            let (trial, updated_members) = self
                .on_group(&swap.group, move |members, attempt| {
                    let swapped = assignment.clone().swap(&request, members, attempt.context);
                    (swapped, members.clone())
                })
                .await?;
            if !matches!(trial, Ok(Swapped::Stored(_))) {
                return Ok(trial?);
            }
            members = updated_members;
        }

        let request = swap.clone();
        let (swapped, context) = self
            .assignments
            .apply(&key, move |assignment, attempt| {
                let swapped = assignment.swap(&request, &mut members.clone(), attempt.context);
                (swapped, attempt.context)
            })
            .await?;
        if let Ok(Swapped::Stored(epoch)) = swapped {
            pace(epoch, context).await;
        }
        Ok(swapped?)
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> StoreResult<()> {
        let key = [group.as_str(), keyspace.as_str()];
        loop {
            let (stored, revision) = self
                .assignments
                .apply(&key, |assignment, attempt| (assignment.load(), attempt.revision))
                .await?;
            if stored.map(|stored| stored.epoch) != known {
                return Ok(());
            }
            self.assignments.watch(&key, revision, None).await?;
        }
    }

    async fn keyspaces(&self, group: &Group) -> StoreResult<Option<BTreeSet<Keyspace>>> {
        let parent = [group.as_str()];
        self.assignments.list(&parent, "", |name, _, _| Some(name.into())).await.map(Some)
    }
}

impl CheckpointRequests for Tables {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        token: FencingToken,
    ) -> StoreResult<Load> {
        let key = [group.as_str(), keyspace.as_str(), &shard.to_string()];
        self.checkpoints.apply(&key, move |checkpoint, _| checkpoint.load(token)).await
    }

    async fn save(&self, new: &Checkpoint) -> StoreResult<Save> {
        let shard = new.shard.to_string();
        let request = new.clone();
        let key = [new.group.as_str(), new.keyspace.as_str(), &shard];
        self.checkpoints.apply(&key, move |checkpoint, _| checkpoint.save(&request)).await
    }

    async fn list(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<BTreeMap<ShardId, StoredCheckpoint>>> {
        let parent = [group.as_str(), keyspace.as_str()];
        self.checkpoints
            .list(&parent, "", |shard, checkpoint, _| {
                Some((shard.parse().ok()?, checkpoint.stored()?))
            })
            .await
            .map(Some)
    }

    async fn checkpoint_keyspaces(
        &self,
        group: &Group,
    ) -> StoreResult<Option<CheckpointKeyspaces>> {
        let names = self.checkpoints.children(group.as_str()).await?;
        Ok(Some(names.into_iter().map(Keyspace::from).collect()))
    }

    async fn replace(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        new: &StoredCheckpoint,
    ) -> StoreResult<Option<bool>> {
        let key = [group.as_str(), keyspace.as_str(), &shard.to_string()];
        let new = new.clone();
        self.checkpoints.apply(&key, move |checkpoint, _| Some(checkpoint.replace(&new))).await
    }

    async fn delete(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        shard: ShardId,
        up_to: FencingToken,
    ) -> StoreResult<Option<bool>> {
        let key = [group.as_str(), keyspace.as_str(), &shard.to_string()];
        let is_obsolete = move |checkpoint: &CheckpointRecord| !checkpoint.is_claimed_above(up_to);
        self.checkpoints.remove_if(&key, is_obsolete).await
    }

    async fn store_time(&self, _: &Group) -> StoreResult<Option<StoreTime>> {
        with_timeout(self.namespace.store_time()).await
    }
}
