//! Membership requests. Each member name has its own record, which is a group of one (Y6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::{GroupRecord, Refusal, TimedRecord};
use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Join, Joined, Leave, MAX_MEMBERS,
    Member, MemberId, MemberState, Moment, Snapshot, Versions,
};

use super::handle::Handle;
use super::name::Kind;
use super::namespace::StoreResult;
use super::record::Header;
use super::update::{Body, Check, Records, View, lost_in_flight};
use crate::mutex::Mutex;
use crate::store_adapter::MemberRequests;
use crate::store_error::StoreError;

impl Body for GroupRecord {
    const KIND: Kind = Kind::Member;

    fn times(&mut self) -> Option<&mut dyn TimedRecord> {
        Some(self)
    }

    fn describe(&self, header: &mut Header) -> Option<String> {
        let Snapshot { versions, members } = self.snapshot(header.written_at);
        let held_for = members.iter().filter_map(expires_in).max();
        header.held_for = held_for.unwrap_or_default();
        header.versions = versions;
        let last_incarnation = self.last_incarnation(&header.key.as_str().into());
        header.highest_number = last_incarnation.unwrap_or_default().get();
        held_for.map(|_| header.key.clone())
    }

    fn shrink(&mut self) -> bool {
        self.discard_oldest_tombstone()
    }
}

pub(super) struct Members {
    handle: Arc<Handle>,
    /// Serializes this process's joins once a group is large, so that they respect its limit.
    admission: tokio::sync::Mutex<()>,
    /// When a heartbeat may next list each group.
    next_listing: Mutex<BTreeMap<Group, Moment>>,
}

impl Members {
    pub(super) fn new(handle: Arc<Handle>) -> Self {
        Self { handle, admission: tokio::sync::Mutex::default(), next_listing: Mutex::default() }
    }

    /// Allows one listing per TTL. A watch often lags because the store is already overloaded.
    fn may_list(&self, beat: &Heartbeat, now: Moment) -> bool {
        let mut next_listing = self.next_listing.lock();
        next_listing.retain(|_, allowed_at| *allowed_at > now);
        let is_due = !next_listing.contains_key(&beat.group);
        next_listing.entry(beat.group.clone()).or_insert(now + beat.ttl);
        is_due
    }
}

impl MemberRequests for Members {
    async fn join(&self, request: &Join) -> StoreResult<Joined> {
        let records = self.handle.records();
        let folder = folder(&request.group);
        let admission = if count_live(records, &folder) > MAX_MEMBERS / 2 {
            Some(self.admission.lock().await)
        } else {
            None
        };
        let is_full = count_live(records, &folder) >= MAX_MEMBERS;
        let key = [request.group.as_str(), request.id.as_str()];
        let decide = |member: &mut _, view: &_| join(member, request, view, is_full);
        let mut joined = records.update(&key, Check::Grant, decide).await?;
        drop(admission);

        if let Joined::Member { incarnation, snapshot, .. } = &mut joined {
            let granted_ttl = snapshot.get(&request.id, *incarnation).and_then(expires_in);
            records.namespace.list(&folder).await.map_err(StoreError::indeterminate)?;
            *snapshot = cached_snapshot(records, &folder);
            let own = snapshot
                .members
                .iter_mut()
                .find(|member| member.id == request.id && member.incarnation == *incarnation)
                .ok_or_else(lost_in_flight)?;
            // The caller counts this from when it sent the join, so don't subtract the time that
            // has passed since then as well (T1).
            if let MemberState::Live { expires_in, .. } = &mut own.state {
                *expires_in = granted_ttl.unwrap_or(*expires_in);
            }
        }
        Ok(joined)
    }

    async fn heartbeat(&self, beat: &Heartbeat) -> StoreResult<HeartbeatOutcome> {
        let records = self.handle.records();
        let folder = folder(&beat.group);
        if !records.identity.covers(beat.ttl) {
            records.identity.read().await?;
        }

        let decide = |member: &mut GroupRecord, view: &View| {
            let outcome = member.heartbeat(beat, &view.identity.memory(), view.now.fleet);
            if matches!(outcome, HeartbeatOutcome::Alive { .. }) {
                member.sweep(view.context());
            }
            Ok(outcome)
        };
        let key = [beat.group.as_str(), beat.id.as_str()];
        // After an outage, the member can't wait for a listing, which a restarted store throttles (T6).
        let previous = records.namespace.cached(&Kind::Member.name(&key));
        let held_until = previous.and_then(|record| record.held_until());
        let is_late = held_until < Some(records.namespace.clocks.steady() + beat.ttl / 2);
        let mut outcome = records.update(&key, Check::Renewal, decide).await?;

        if let HeartbeatOutcome::Alive { news, .. } = &mut outcome {
            let now = records.namespace.clocks.steady();
            if !is_late && !records.namespace.is_mirror_current() && self.may_list(beat, now) {
                // The heartbeat has succeeded, so a slow or failed listing mustn't cost its TTL.
                tokio::time::timeout(beat.ttl / 10, records.namespace.list(&folder)).await.ok();
            }
            let versions = records.namespace.mirror.lock().versions(&folder);
            let is_stale = versions.members != beat.known.members
                || (beat.wants_reports && versions.reports != beat.known.reports);
            *news = is_stale.then(|| cached_snapshot(records, &folder));
        }
        Ok(outcome)
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Leave> {
        let decide = |member: &mut GroupRecord, view: &View| {
            Ok(member.leave(id, incarnation, view.now.fleet))
        };
        let key = [group.as_str(), id.as_str()];
        self.handle.records().update(&key, Check::RevisionOnly, decide).await
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> StoreResult<Eviction> {
        let decide = |member: &mut GroupRecord, view: &View| {
            Ok(member.evict(id, incarnation, view.context()))
        };
        let key = [group.as_str(), id.as_str()];
        self.handle.records().update(&key, Check::Intervention, decide).await
    }

    async fn snapshot(&self, group: &Group) -> StoreResult<Snapshot> {
        let records = self.handle.records();
        let folder = folder(group);
        if !records.is_followed(&folder) {
            records.namespace.list(&folder).await?;
        }
        Ok(cached_snapshot(records, &folder))
    }

    async fn changed(&self, group: &Group, known: Versions) -> StoreResult<()> {
        let records = self.handle.records();
        let folder = folder(group);
        let _following = records.follow(folder.clone());
        let versions = || records.namespace.mirror.lock().versions(&folder);
        records.wait(&folder, || (versions() == known).then_some(Duration::MAX)).await;
        Ok(())
    }
}

pub(super) fn folder(group: &Group) -> String {
    Kind::Member.folder(&[group.as_str()])
}

fn join(
    member: &mut GroupRecord,
    request: &Join,
    view: &View,
    is_full: bool,
) -> Result<Joined, Refusal> {
    let newest = member.snapshot(view.now.fleet).members.pop();
    match newest.filter(|newest| expires_in(newest).is_some()) {
        // Don't resume an incarnation that may have been superseded (Y2, Y4).
        Some(live)
            if view.is_inherited() || live.incarnation.get() <= view.identity.high_water() =>
        {
            Ok(Joined::Taken(Box::new(live)))
        }
        None if is_full => Err(Refusal::GroupFull),
        // Reading the identity has advanced fleet time past the high-water mark (Y7).
        Some(_) | None => member.join(request, &view.identity.memory(), view.context()),
    }
}

fn expires_in(member: &Member) -> Option<Duration> {
    match member.state {
        MemberState::Live { expires_in, .. } => Some(expires_in),
        MemberState::Due | MemberState::Ended { .. } => None,
    }
}

fn count_live(records: &Records, folder: &str) -> usize {
    let member_records = records.namespace.mirror.lock().records(folder);
    let now = records.namespace.clocks.steady();
    member_records.iter().filter(|(_, record)| record.held_until() > Some(now)).count()
}

fn cached_snapshot(records: &Records, folder: &str) -> Snapshot {
    let (versions, member_records) = {
        let mirror = records.namespace.mirror.lock();
        (mirror.versions(folder), mirror.records(folder))
    };
    let mut members = Vec::new();
    for (name, record) in member_records {
        let view = records.view(Some(record));
        // A damaged record counts as missing, which doesn't end its member (G7).
        let body: GroupRecord = view.decode(&name).unwrap_or_default();
        for mut member in body.snapshot(view.now.fleet).members {
            member.unconfirmed = view.is_unconfirmed() && expires_in(&member).is_some();
            members.push(member);
        }
    }
    members.sort_by(|a, b| (&a.id, a.incarnation).cmp(&(&b.id, b.incarnation)));
    Snapshot { versions, members }
}
