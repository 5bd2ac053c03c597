//! Assignment requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::AssignmentRequests;
use coordinator_core::rules::{AssignmentRecord, GroupRecord};
use coordinator_core::{
    Epoch, FencingToken, Group, Incarnation, Keyspace, MemberId, PlannerFence, StoredDocument,
    Swap, Swapped,
};

use crate::address::Address;
use crate::error::StoreResult;
use crate::identity::View;
use crate::poller::Watch;
use crate::records::{Body, Change, Records, Stored};

impl Body for AssignmentRecord {
    fn relied_on_for(&self, view: View) -> Option<Duration> {
        self.load().map(|_| view.context.max_ttl)
    }

    fn last_number(&self) -> u64 {
        self.load().map_or(0, |document| document.epoch.get())
    }

    fn change(&self, _: &Stored<Self>) -> Change {
        Change { is_grant: true, ..Change::default() }
    }
}

pub(crate) struct Assignments(pub(crate) Arc<Records>);

impl Assignments {
    /// Tombstones the incarnations in `swap.ended`, or returns the ones that may still be live.
    /// Tombstones are permanent, so the document needs no transaction with them (S2).
    async fn end_members(&self, swap: &Swap) -> StoreResult<Vec<(MemberId, Incarnation)>> {
        let listing =
            self.0.list::<GroupRecord>(&Address::member(&swap.group, &"".into()), "").await?;
        let mut members = BTreeMap::from_iter(listing.records);
        let mut live = Vec::new();
        let mut due = Vec::new();
        for (id, incarnation) in &swap.ended {
            let member = members.entry(id.as_str().to_owned()).or_default();
            let before = member.versions();
            if !member.end_if_due(id, *incarnation, listing.view.context)? {
                live.push((id.clone(), *incarnation));
            } else if member.versions() != before {
                due.push((id, *incarnation));
            }
        }
        if !live.is_empty() {
            return Ok(live);
        }

        for (id, incarnation) in due {
            let end = |member: &mut GroupRecord, view: View| {
                member.end_if_due(id, incarnation, view.context)
            };
            let (has_ended, _) = self.0.update(&Address::member(&swap.group, id), end).await?;
            if !has_ended? {
                return Ok(vec![(id.clone(), incarnation)]);
            }
        }
        Ok(Vec::new())
    }
}

impl AssignmentRequests for Assignments {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> StoreResult<Option<StoredDocument>> {
        let address = Address::assignment(group, keyspace);
        let stored = self.0.read::<AssignmentRecord>(&address).await?;
        // A swap can be visible just before it is durable, and its owners start work on sight.
        self.0.rely_on(&address, &stored)?;
        Ok(stored.body.load())
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> StoreResult<PlannerFence> {
        let decide = |record: &mut AssignmentRecord, _| record.lead(token);
        let (fence, _) = self.0.update(&Address::assignment(group, keyspace), decide).await?;
        Ok(fence)
    }

    async fn swap(&self, swap: &Swap) -> StoreResult<Swapped> {
        let address = Address::assignment(&swap.group, &swap.keyspace);
        let mut unconditional = swap.clone();
        unconditional.ended.clear();
        let decide = |record: &mut AssignmentRecord, view: View| {
            record.swap(&unconditional, &mut GroupRecord::default(), view.context)
        };
        if !swap.ended.is_empty() {
            // Don't tombstone any member for a swap that is going to fail.
            let mut stored = self.0.read(&address).await?;
            let trial = decide(&mut stored.body, stored.view)?;
            if !matches!(trial, Swapped::Stored(_)) {
                return Ok(trial);
            }
            let live = self.end_members(swap).await?;
            if !live.is_empty() {
                return Ok(Swapped::NotEnded(live));
            }
        }
        let (swapped, _) = self.0.update(&address, decide).await?;
        Ok(swapped?)
    }

    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> StoreResult<()> {
        let address = Address::assignment(group, keyspace);
        loop {
            let Stored { body, revision, .. } = self.0.read::<AssignmentRecord>(&address).await?;
            if body.load().map(|document| document.epoch) != known {
                return Ok(());
            }
            self.0.poller.changed(Watch::Record(address.id), revision).await;
        }
    }

    async fn keyspaces(&self, group: &Group) -> StoreResult<Option<BTreeSet<Keyspace>>> {
        let listing =
            self.0.list::<AssignmentRecord>(&Address::assignment(group, &"".into()), "").await?;
        Ok(Some(listing.records.into_iter().map(|(name, _)| name.into()).collect()))
    }
}
