//! Membership requests.
//!
//! Each member name has its own record, which is a group of one, so heartbeats don't conflict and
//! read no other member's row (G9). The group's versions are in a counter row, which is updated by
//! the same statement as the member (G3).

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{MemberRequests, StoreError};
use coordinator_core::rules::{GroupRecord, Refusal, TimedRecord};
use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave, MAX_MEMBERS,
    MemberId, MemberState, Moment, Snapshot, Version, Versions,
};

use crate::address::Address;
use crate::error::StoreResult;
use crate::identity::View;
use crate::poller::Watch;
use crate::pool::Priority;
use crate::records::{Attempts, Body, Change, Counter, CounterChange, Records, Stored};

impl Body for GroupRecord {
    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }

    fn held_for(&self, now: Moment) -> Option<Duration> {
        self.snapshot(now)
            .members
            .into_iter()
            .filter_map(|member| match member.state {
                MemberState::Live { expires_in, .. } => Some(expires_in),
                MemberState::Due | MemberState::Ended { .. } => None,
            })
            .max()
    }

    fn last_number(&self) -> u64 {
        let members = self.snapshot(Moment::ZERO).members;
        members.iter().map(|member| member.incarnation.get()).max().unwrap_or(0)
    }

    fn change(&self, old: &Stored<Self>) -> Change {
        let before = old.body.versions();
        let after = self.versions();
        let members_changed = after.members != before.members;
        // A new record seeds both of its versions, but has no report yet.
        let reports_changed = after.reports != before.reports && before != Versions::default();
        let add = Counter { number: members_changed.into(), reports: reports_changed.into() };
        let counter = (after != before).then_some(CounterChange::Versions { add, limit: u64::MAX });
        Change { counter, ..Change::default() }
    }
}

pub(crate) struct Members(pub(crate) Arc<Records>);

impl Members {
    /// Writes a join, and returns a response whose snapshot covers only the member's own record.
    async fn admit(&self, join: &Join) -> StoreResult<Joined> {
        let address = Address::member(&join.group, &join.id);
        let mut attempts = Attempts::default();
        loop {
            let (old, live_count) = self.0.read_and_count::<GroupRecord>(&address).await?;
            let mut member = old.body.clone();
            let joined = member.join(join, &old.view.memory(), old.view.context)?;
            let mut change = member.change(&old);
            if old.body.held_for(old.view.context.now).is_none()
                && let Some(CounterChange::Versions { limit, .. }) = &mut change.counter
            {
                // Each concurrent join adds one to the counter, so this enforces the limit (S10)
                // without making joins conflict while there is room.
                let spare =
                    (MAX_MEMBERS as u64).checked_sub(live_count + 1).ok_or(Refusal::GroupFull)?;
                *limit = old.counter.number + spare;
            }
            if self.0.write(&address, old, member, change, &mut attempts).await?.is_some() {
                return Ok(joined);
            }
        }
    }
}

impl MemberRequests for Members {
    async fn join(&self, join: &Join) -> StoreResult<Joined> {
        let mut joined = self.admit(join).await?;
        if let Joined::Member { incarnation, snapshot, .. } = &mut joined {
            let granted = snapshot.get(&join.id, *incarnation).map(|member| member.state);
            *snapshot = self.snapshot(&join.group).await.map_err(StoreError::indeterminate)?;
            let own = snapshot
                .members
                .iter_mut()
                .find(|member| member.id == join.id && member.incarnation == *incarnation)
                .ok_or_else(|| {
                    StoreError::indeterminate("the store lost data during the request")
                })?;
            // The caller counts this from when it sent the join, so don't subtract the time that
            // has passed since then as well (T1).
            if let MemberState::Live { expires_in, .. } = &mut own.state
                && let Some(MemberState::Live { expires_in: granted_ttl, .. }) = granted
            {
                *expires_in = granted_ttl;
            }
        }
        Ok(joined)
    }

    async fn heartbeat(&self, beat: &Heartbeat) -> StoreResult<HeartbeatOutcome> {
        let decide = |member: &mut GroupRecord, view: View| {
            let outcome = member.heartbeat(beat, &view.memory(), view.context.now);
            if matches!(outcome, HeartbeatOutcome::Alive { .. }) {
                member.sweep(view.context);
            }
            outcome
        };
        let address = Address::member(&beat.group, &beat.id);
        // Routine requests must not delay a heartbeat (P26).
        let (mut outcome, stored) = Priority::Urgent.scope(self.0.update(&address, decide)).await?;
        if let HeartbeatOutcome::Alive { news, .. } = &mut outcome {
            let current = versions(stored.view, stored.counter);
            let is_stale = current.members != beat.known.members
                || (beat.wants_reports && current.reports != beat.known.reports);
            *news = if is_stale {
                let snapshot = Priority::Urgent
                    .scope(self.snapshot(&beat.group))
                    .await
                    .map_err(StoreError::indeterminate)?;
                Some(snapshot)
            } else {
                None
            };
        }
        Ok(outcome)
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Leave> {
        let decide =
            |member: &mut GroupRecord, view: View| member.leave(id, incarnation, view.context.now);
        let (leave, _) = self.0.update(&Address::member(group, id), decide).await?;
        Ok(leave)
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Eviction> {
        let decide =
            |member: &mut GroupRecord, view: View| member.evict(id, incarnation, view.context);
        let (eviction, _) = self.0.update(&Address::member(group, id), decide).await?;
        Ok(eviction)
    }

    async fn snapshot(&self, group: &Group) -> StoreResult<Snapshot> {
        let mut listing =
            self.0.list::<GroupRecord>(&Address::member(group, &"".into()), "").await?;
        listing.records.sort_by(|(a, _), (b, _)| a.cmp(b));
        let now = listing.view.context.now;
        Ok(Snapshot {
            versions: versions(listing.view, listing.counter),
            members: listing
                .records
                .iter()
                .flat_map(|(_, record)| record.snapshot(now).members)
                .collect(),
        })
    }

    async fn changed(&self, group: &Group, known: Versions) -> StoreResult<()> {
        let address = Address::member(group, &"".into());
        let watch = Watch::Group(address.counter.unwrap_or_default());
        loop {
            let Stored { view, counter, .. } = self.0.read::<GroupRecord>(&address).await?;
            if versions(view, counter) != known {
                return Ok(());
            }
            self.0.poller.changed(watch, counter.number + counter.reports).await;
        }
    }
}

/// Offsets the counters by the generation, a timestamp, so versions don't repeat after data loss.
fn versions(view: View, counter: Counter) -> Versions {
    if counter == Counter::default() {
        return Versions::default();
    }
    Versions {
        members: Version::new(view.generation + counter.number),
        reports: Version::new(view.generation + counter.reports),
    }
}
