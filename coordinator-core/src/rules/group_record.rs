//! A group's stored members. Each incarnation has one entry, which becomes a tombstone when the
//! incarnation ends.

mod pruning;

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::context::{Refusal, RequestContext, millis};
use super::member_record::{MemberRecord, Tombstone};
use super::timed_record::{TimedRecord, rebase};
use super::unknown::Unknown;
use crate::document::{MemberKey, MemberLife};
use crate::member::{
    EndReason, Eviction, Heartbeat, HeartbeatOutcome, Join, Joined, Leave, MAX_MEMBERS, Member,
    Snapshot, Versions,
};
use crate::names::{MemberId, MemoryId};
use crate::numbers::{Incarnation, Instance, Version};
use crate::time::Moment;

/// Expiries within this window count as flapping (S7).
const FLAP_WINDOW: Duration = Duration::from_mins(10);

/// The members of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupRecord {
    members_version: Version,
    reports_version: Version,
    members: BTreeMap<MemberLife, MemberRecord>,
    /// The last incarnation of each member whose entries were deleted (K3).
    retired: BTreeMap<MemberId, Incarnation>,
    /// The highest incarnation that was removed from `retired` early. New ones exceed it (K3).
    high_water: Option<Incarnation>,
    last_sweep: Moment,
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! { GroupRecord { members_version, reports_version, members, retired, high_water, last_sweep; ..unknown } }
#[cfg(feature = "codec")]
json_codec!(GroupRecord);

impl GroupRecord {
    /// Starts a new incarnation, or returns the existing one if this instance has already
    /// joined.
    // See G2.
    pub fn join(
        &mut self,
        join: &Join,
        identity: &MemoryId,
        context: RequestContext,
    ) -> Result<Joined, Refusal> {
        let now = context.now;
        let newest = self.incarnations_of(&join.id).next_back();
        let incarnation = match newest.filter(|(_, record)| record.is_live(now)) {
            // Never return an evicted incarnation, even to its own instance. The incarnation has
            // been told to stop and must not own shards again.
            Some((incarnation, record)) if record.instance == join.instance && !record.evicted => {
                self.rejoin(join, incarnation, now);
                incarnation
            }
            Some((incarnation, record)) => {
                let incumbent = record.member(&join.id, incarnation, now);
                return Ok(Joined::Taken(Box::new(incumbent)));
            }
            None => self.begin(join, context)?,
        };
        Ok(Joined::Member { incarnation, memory: identity.clone(), snapshot: self.snapshot(now) })
    }

    /// Extends an incarnation's TTL if it is still live.
    // See G1.
    pub fn heartbeat(
        &mut self,
        beat: &Heartbeat,
        identity: &MemoryId,
        now: Moment,
    ) -> HeartbeatOutcome {
        let Some(record) = self.members.get_mut(&(beat.id.clone(), beat.incarnation)) else {
            return HeartbeatOutcome::Expired;
        };
        if record.evicted {
            return HeartbeatOutcome::Evicted;
        }
        if !record.is_live(now) {
            return HeartbeatOutcome::Expired;
        }

        if beat.beat > record.beat {
            let changed = record.apply(beat, now);
            if changed.profile {
                bump(&mut self.members_version);
            }
            if changed.report {
                bump(&mut self.reports_version);
            }
        }

        let needs_members = beat.known.members != self.members_version;
        let needs_reports = beat.wants_reports && beat.known.reports != self.reports_version;
        let is_stale = needs_members || needs_reports;
        HeartbeatOutcome::Alive {
            memory: identity.clone(),
            news: is_stale.then(|| self.snapshot(now)),
        }
    }

    /// Ends an incarnation at the member's request.
    pub fn leave(&mut self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Leave {
        if self.ends_in(id, incarnation, now).is_none() {
            return Leave::NotLive;
        }
        self.mark_ended(&(id.clone(), incarnation), EndReason::Left, now, now);
        Leave::Left
    }

    /// Evicts an incarnation, so that its future heartbeats are rejected.
    pub fn evict(
        &mut self,
        id: &MemberId,
        incarnation: Incarnation,
        context: RequestContext,
    ) -> Eviction {
        let member_key = (id.clone(), incarnation);
        let now = context.now;
        let Some(record) = self.members.get_mut(&member_key) else {
            // A member with no entry may still rely on its membership for up to `max_ttl` (G7).
            let mut record = MemberRecord::new(Instance::from_bytes([0; 16]), context.max_ttl, now);
            record.evicted = true;
            self.insert(member_key, record, now);
            return Eviction::Entered;
        };
        if !record.is_live(now) {
            return Eviction::Ended;
        }
        if !record.evicted {
            record.evicted = true;
            bump(&mut self.members_version);
        }
        Eviction::Marked
    }

    /// Returns an incarnation's liveness proof.
    pub fn proof(&self, id: &MemberId, incarnation: Incarnation) -> Option<&str> {
        self.members.get(&(id.clone(), incarnation))?.proof.as_deref()
    }

    /// Sets an incarnation's liveness proof, an opaque value that lets the store check whether the
    /// member's process has died.
    pub fn set_proof(&mut self, id: &MemberId, incarnation: Incarnation, proof: Option<String>) {
        if let Some(record) = self.members.get_mut(&(id.clone(), incarnation)) {
            record.proof = proof;
        }
    }

    /// Returns the liveness proofs of the live members.
    pub fn proofs(&self, now: Moment) -> impl Iterator<Item = &str> {
        self.members
            .values()
            .filter(move |record| record.is_live(now))
            .filter_map(|record| record.proof.as_deref())
    }

    /// Ends each live incarnation whose proof shows that its process has died. Does nothing during
    /// a quarantine.
    // See R7 and I2.
    pub fn end_dead(&mut self, is_dead: impl Fn(&str) -> bool, context: RequestContext) {
        if context.quarantine.is_some() {
            return;
        }
        let now = context.now;
        let dead: Vec<_> = self
            .members
            .iter()
            .filter(|(_, record)| record.is_live(now))
            .filter(|(_, record)| record.proof.as_deref().is_some_and(&is_dead))
            .map(|(key, record)| (key.clone(), record.evicted))
            .collect();
        for (member_key, is_evicted) in dead {
            let reason = if is_evicted { EndReason::Evicted } else { EndReason::Died };
            self.mark_ended(&member_key, reason, now, now);
        }
    }

    /// Tombstones an incarnation if it is due, and returns whether it is known to have ended.
    // See G7 and I2.
    pub fn end_if_due(
        &mut self,
        id: &MemberId,
        incarnation: Incarnation,
        context: RequestContext,
    ) -> Result<bool, Refusal> {
        context.check_quarantine()?;
        let member = [(id.clone(), incarnation)];
        self.mark_due_as_ended(&member, context.now);
        Ok(self.not_ended(&member, context.now).is_empty())
    }

    /// Returns all members, including those that have ended.
    pub fn snapshot(&self, now: Moment) -> Snapshot {
        let members = self
            .members
            .iter()
            .map(|((id, incarnation), record)| record.member(id, *incarnation, now))
            .collect();
        Snapshot { versions: self.versions(), members }
    }

    /// Returns one incarnation of a member.
    pub fn member(&self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Option<Member> {
        let record = self.members.get(&(id.clone(), incarnation))?;
        Some(record.member(id, incarnation, now))
    }

    /// Returns the time until an incarnation expires, or `None` if it isn't live.
    pub fn ends_in(
        &self,
        id: &MemberId,
        incarnation: Incarnation,
        now: Moment,
    ) -> Option<Duration> {
        let record = self.members.get(&(id.clone(), incarnation))?;
        record.is_live(now).then(|| record.expires.since(now))
    }

    /// Returns the highest known incarnation of `id`.
    pub fn last_incarnation(&self, id: &MemberId) -> Option<Incarnation> {
        let newest = self.incarnations_of(id).next_back().map(|(incarnation, _)| incarnation);
        newest.max(self.retired.get(id).copied())
    }

    /// Returns the current versions.
    pub fn versions(&self) -> Versions {
        Versions { members: self.members_version, reports: self.reports_version }
    }

    /// Raises both versions to at least `floor`, so that version numbers aren't reused after data
    /// loss.
    pub fn raise_versions(&mut self, floor: Version) {
        self.members_version = self.members_version.max(floor);
        self.reports_version = self.reports_version.max(floor);
    }

    /// Deletes a member's entries, simulating a manual edit of the store. Returns how many were
    /// deleted.
    // See G7 and M3.
    pub fn erase(&mut self, id: &MemberId) -> usize {
        let before = self.members.len();
        if let Some(last) = self.last_incarnation(id) {
            self.retired.insert(id.clone(), last);
        }
        self.members.retain(|(name, _), _| name != id);
        before - self.members.len()
    }

    /// Returns the incarnations that may still be live, including any with no entry (G7).
    pub(super) fn not_ended(&self, incarnations: &[MemberLife], now: Moment) -> Vec<MemberLife> {
        let may_be_live = |member_key: &&MemberLife| {
            let record = self.members.get(member_key);
            record.is_none_or(|record| record.is_live(now))
        };
        incarnations.iter().filter(may_be_live).cloned().collect()
    }

    /// Tombstones the given incarnations if they are due.
    pub(super) fn mark_due_as_ended(&mut self, incarnations: &[MemberLife], now: Moment) {
        for member_key in incarnations {
            if let Some(record) = self.members.get(member_key).filter(|record| record.is_due(now)) {
                let reason = if record.evicted { EndReason::Evicted } else { EndReason::Expired };
                self.mark_ended(member_key, reason, record.expires, now);
            }
        }
    }

    /// Returns a member's incarnations, oldest first.
    fn incarnations_of(
        &self,
        id: &MemberId,
    ) -> impl DoubleEndedIterator<Item = (Incarnation, &MemberRecord)> {
        let first = (id.clone(), Incarnation::new(0));
        let last = (id.clone(), Incarnation::new(u64::MAX));
        self.members.range(first..=last).map(|((_, incarnation), record)| (*incarnation, record))
    }

    /// Handles a join that was retried after its response was lost. The member measures its trust
    /// window from the retry, so the membership must last a full TTL from now.
    fn rejoin(&mut self, join: &Join, incarnation: Incarnation, now: Moment) {
        if let Some(record) = self.members.get_mut(&(join.id.clone(), incarnation)) {
            record.extend(join.ttl, now);
            // A delayed duplicate join must not overwrite a profile set by a later heartbeat.
            if record.beat > 0 {
                return;
            }
            let profile_changed = record.profile.set(&join.profile);
            if profile_changed {
                bump(&mut self.members_version);
            }
        }
    }

    fn begin(&mut self, join: &Join, context: RequestContext) -> Result<Incarnation, Refusal> {
        // For a static name, the store may have lost an incarnation number that was ahead of the
        // store's clock (K1). This doesn't matter if the caller supplies a floor, or if the name is
        // generated and so has no history.
        if join.fixed && join.floor.is_none() {
            context.check_quarantine()?;
        }
        let now = context.now;
        self.sweep(context);
        let live = self.members.values().filter(|record| record.is_live(now));
        if self.members.len() >= MAX_MEMBERS && live.count() >= MAX_MEMBERS {
            return Err(Refusal::GroupFull);
        }

        let last = self.last_incarnation(&join.id).max(self.high_water);
        let incarnation = Incarnation::new(context.next_number(last, join.floor)?);
        if context.quarantine.is_none() {
            let former: Vec<_> = self
                .incarnations_of(&join.id)
                .map(|(incarnation, _)| (join.id.clone(), incarnation))
                .collect();
            self.mark_due_as_ended(&former, now);
        }

        let mut record = MemberRecord::new(join.instance, join.ttl, now);
        record.fixed = join.fixed;
        record.profile.set(&join.profile);
        self.insert((join.id.clone(), incarnation), record, now);
        Ok(incarnation)
    }

    fn insert(&mut self, member_key: MemberLife, record: MemberRecord, now: Moment) {
        // Seed versions from the clock, so that they aren't reused after data loss.
        if self.versions() == Versions::default() {
            self.raise_versions(Version::new(millis(now)));
        }
        self.members.insert(member_key, record);
        bump(&mut self.members_version);
    }

    fn mark_ended(
        &mut self,
        member_key: &MemberLife,
        reason: EndReason,
        ended_at: Moment,
        now: Moment,
    ) {
        let window = ended_at - FLAP_WINDOW..=ended_at;
        let is_flap = |reason| matches!(reason, EndReason::Expired | EndReason::Died);
        let earlier_flaps = self
            .incarnations_of(member_key.id())
            .filter_map(|(_, record)| record.tombstone.as_ref())
            .filter(|tombstone| is_flap(tombstone.reason) && window.contains(&tombstone.ended_at))
            .count();
        let flaps = if is_flap(reason) { earlier_flaps + 1 } else { earlier_flaps };
        if let Some(record) = self.members.get_mut(member_key) {
            record.tombstone = Some(Tombstone {
                ended_at,
                recorded_at: now,
                reason,
                flaps: u32::try_from(flaps).unwrap_or(u32::MAX),
                unknown: Unknown::new(),
            });
            bump(&mut self.members_version);
        }
    }
}

impl TimedRecord for GroupRecord {
    fn rebase(&mut self, from: Moment, to: Moment) {
        rebase(&mut self.last_sweep, from, to);
        for member in self.members.values_mut() {
            member.rebase(from, to);
        }
    }

    fn clamp_to(&mut self, now: Moment, _max_ttl: Duration) -> Duration {
        self.last_sweep = self.last_sweep.min(now);
        self.members.values_mut().map(|record| record.clamp_to(now)).max().unwrap_or_default()
    }
}

fn bump(version: &mut Version) {
    // Only a damaged record can be at the limit. Its version must still change.
    *version = Version::new(version.get().wrapping_add(1));
}

#[cfg(test)]
mod tests;
