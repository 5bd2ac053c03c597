//! The members of one group: one entry per incarnation, with a tombstone when it has ended.

use std::collections::BTreeMap;
use std::time::Duration;

#[cfg(feature = "codec")]
use super::codec::{json_codec, object};
use super::context::{NUMBER_RETENTION, Refusal, RequestContext, millis};
use super::member_record::{MemberRecord, Tombstone};
use super::timed_record::{TimedRecord, rebase};
use super::unknown::Unknown;
use crate::document::MemberLife;
use crate::member::{
    EndReason, Eviction, Heartbeat, HeartbeatOutcome, Join, Joined, Leave, MAX_MEMBERS, Member,
    Snapshot, TOMBSTONE_RETENTION, Versions,
};
use crate::names::{MemberId, MemoryId};
use crate::numbers::{Incarnation, Instance, Version};
use crate::time::Moment;

/// Expiries within this time count as flapping (S7).
const FLAP_WINDOW: Duration = Duration::from_mins(10);
/// The least time between two sweeps.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

/// The members of one group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupRecord {
    members_version: Version,
    reports_version: Version,
    members: BTreeMap<MemberLife, MemberRecord>,
    /// The last incarnation of names whose entries were deleted (K3).
    retired: BTreeMap<MemberId, Incarnation>,
    last_sweep: Moment,
    unknown: Unknown,
}

#[cfg(feature = "codec")]
object! { GroupRecord { members_version, reports_version, members, retired, last_sweep; ..unknown } }
#[cfg(feature = "codec")]
json_codec!(GroupRecord);

impl GroupRecord {
    /// Starts an incarnation, or finds the one that the same instance has started before (G2).
    pub fn join(
        &mut self,
        join: &Join,
        memory: &MemoryId,
        context: RequestContext,
    ) -> Result<Joined, Refusal> {
        let now = context.now;
        let newest = self.lives_of(&join.id).next_back();
        let incarnation = match newest.filter(|(_, record)| record.is_live(now)) {
            // An evicted incarnation is not given back, not even to its own instance. It was told
            // to stop, and must not own shards again.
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
        Ok(Joined::Member {
            incarnation,
            memory: memory.clone(),
            snapshot: self.snapshot(now),
        })
    }

    /// Extends the life of an incarnation, unless it is due (G1).
    pub fn heartbeat(
        &mut self,
        beat: &Heartbeat,
        memory: &MemoryId,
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
            let (profile, report) = record.apply(beat, now);
            if profile {
                bump(&mut self.members_version);
            }
            if report {
                bump(&mut self.reports_version);
            }
        }
        let is_stale = beat.known.members != self.members_version
            || (beat.wants_reports && beat.known.reports != self.reports_version);
        HeartbeatOutcome::Alive {
            memory: memory.clone(),
            news: is_stale.then(|| self.snapshot(now)),
        }
    }

    /// Ends an incarnation at the request of its member.
    pub fn leave(&mut self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Leave {
        if self.ends_in(id, incarnation, now).is_none() {
            return Leave::NotLive;
        }
        self.mark_ended(&(id.clone(), incarnation), EndReason::Left, now, now);
        Leave::Left
    }

    /// Evicts an incarnation: its heartbeats are refused from now on.
    pub fn evict(
        &mut self,
        id: &MemberId,
        incarnation: Incarnation,
        context: RequestContext,
    ) -> Eviction {
        let (life, now) = ((id.clone(), incarnation), context.now);
        let Some(record) = self.members.get_mut(&life) else {
            // A member whose entry is missing may trust its membership for `max_ttl` (G7).
            let mut record = MemberRecord::new(Instance::from_bytes([0; 16]), context.max_ttl, now);
            record.evicted = true;
            self.insert(life, record, now);
            return Eviction::Entered;
        };
        if !record.is_live(now) {
            return Eviction::Ended;
        }
        if !std::mem::replace(&mut record.evicted, true) {
            bump(&mut self.members_version);
        }
        Eviction::Marked
    }

    /// All members, including those that have ended.
    pub fn snapshot(&self, now: Moment) -> Snapshot {
        let members = self.members.iter();
        let members = members.map(|((id, life), record)| record.member(id, *life, now));
        Snapshot {
            versions: self.versions(),
            members: members.collect(),
        }
    }

    /// One incarnation of a member.
    pub fn member(&self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Option<Member> {
        let record = self.members.get(&(id.clone(), incarnation))?;
        Some(record.member(id, incarnation, now))
    }

    /// How long a live incarnation lasts without another heartbeat.
    pub fn ends_in(
        &self,
        id: &MemberId,
        incarnation: Incarnation,
        now: Moment,
    ) -> Option<Duration> {
        let record = self.members.get(&(id.clone(), incarnation))?;
        record.is_live(now).then(|| record.expires.since(now))
    }

    /// The highest incarnation of a name that is known.
    pub fn last_incarnation(&self, id: &MemberId) -> Option<Incarnation> {
        let newest = self.lives_of(id).next_back().map(|(life, _)| life);
        newest.max(self.retired.get(id).copied())
    }

    /// The present versions.
    pub fn versions(&self) -> Versions {
        Versions {
            members: self.members_version,
            reports: self.reports_version,
        }
    }

    /// Raises the versions after a data loss, so that none is reported twice.
    pub fn raise_versions(&mut self, floor: Version) {
        self.members_version = self.members_version.max(floor);
        self.reports_version = self.reports_version.max(floor);
    }

    /// Deletes the entries of a member, as somebody with access to the store can (G7, M3). Returns
    /// their number.
    pub fn erase(&mut self, id: &MemberId) -> usize {
        let (before, last) = (self.members.len(), self.last_incarnation(id));
        self.retired.extend(last.map(|last| (id.clone(), last)));
        self.members.retain(|(name, _), _| name != id);
        before - self.members.len()
    }

    /// Those of `lives` that have not ended. A missing entry is no proof of an end (G7).
    pub(super) fn not_ended(&self, lives: &[MemberLife], now: Moment) -> Vec<MemberLife> {
        let may_live = |life: &&MemberLife| {
            let record = self.members.get(life);
            record.is_none_or(|record| record.is_live(now))
        };
        lives.iter().filter(may_live).cloned().collect()
    }

    /// Makes tombstones for those of `lives` that have expired.
    pub(super) fn mark_due_as_ended(&mut self, lives: &[MemberLife], now: Moment) {
        for life in lives {
            if let Some(record) = self.members.get(life).filter(|record| record.is_due(now)) {
                let reason = if record.evicted {
                    EndReason::Evicted
                } else {
                    EndReason::Expired
                };
                self.mark_ended(life, reason, record.expires, now);
            }
        }
    }

    /// All incarnations of a member, oldest first.
    fn lives_of(
        &self,
        id: &MemberId,
    ) -> impl DoubleEndedIterator<Item = (Incarnation, &MemberRecord)> {
        let first = (id.clone(), Incarnation::new(0));
        let last = (id.clone(), Incarnation::new(u64::MAX));
        let lives = self.members.range(first..=last);
        lives.map(|((_, incarnation), record)| (*incarnation, record))
    }

    /// Handles a repeated join of the same instance, whose first answer was lost. The member counts
    /// its trust from the repeated request, so it has to live for a whole TTL from now.
    fn rejoin(&mut self, join: &Join, incarnation: Incarnation, now: Moment) {
        if let Some(record) = self.members.get_mut(&(join.id.clone(), incarnation)) {
            record.extend(join.ttl, now);
            // A delayed duplicate of the join must not replace the profile of a later heartbeat.
            if record.beat == 0 && record.profile.set(&join.profile) {
                bump(&mut self.members_version);
            }
        }
    }

    fn begin(&mut self, join: &Join, context: RequestContext) -> Result<Incarnation, Refusal> {
        // The store may have lost an incarnation of a static name, with a number above its clock
        // (K1). A random name has no earlier one, and a floor names the last one.
        if join.fixed && join.floor.is_none() {
            context.refuse_in_quarantine()?;
        }
        let now = context.now;
        self.sweep(context);
        let living = self.members.values().filter(|record| record.is_live(now));
        if self.members.len() >= MAX_MEMBERS && living.count() >= MAX_MEMBERS {
            return Err(Refusal::GroupFull);
        }
        let last = self.last_incarnation(&join.id);
        let incarnation = Incarnation::new(context.next_number(last, join.floor)?);
        if context.quarantine.is_none() {
            let former = self.lives_of(&join.id);
            let former: Vec<_> = former.map(|(life, _)| (join.id.clone(), life)).collect();
            self.mark_due_as_ended(&former, now);
        }
        let mut record = MemberRecord::new(join.instance, join.ttl, now);
        record.fixed = join.fixed;
        record.profile.set(&join.profile);
        self.insert((join.id.clone(), incarnation), record, now);
        Ok(incarnation)
    }

    fn insert(&mut self, life: MemberLife, record: MemberRecord, now: Moment) {
        // Versions start at the clock, so that a store that came back empty repeats none.
        if self.versions() == Versions::default() {
            self.raise_versions(Version::new(millis(now)));
        }
        self.members.insert(life, record);
        bump(&mut self.members_version);
    }

    fn mark_ended(&mut self, life: &MemberLife, reason: EndReason, ended_at: Moment, now: Moment) {
        let earlier = self.lives_of(&life.0);
        let earlier = earlier.filter_map(|(_, record)| record.tombstone.as_ref());
        let window = ended_at - FLAP_WINDOW..=ended_at;
        let expiries =
            earlier.filter(|it| it.reason == EndReason::Expired && window.contains(&it.ended_at));
        let flaps = expiries.count() + usize::from(reason == EndReason::Expired);
        if let Some(record) = self.members.get_mut(life) {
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

    /// Keeps the group bounded: members that have been due for an hour get a tombstone, and old
    /// tombstones are deleted. A join does this, at most once a minute.
    pub fn sweep(&mut self, context: RequestContext) {
        let now = context.now;
        if now.since(self.last_sweep) < SWEEP_INTERVAL {
            return;
        }
        self.last_sweep = now;
        let long_ago = now - TOMBSTONE_RETENTION;
        if context.quarantine.is_none() {
            let due = self.members.iter().filter(|(_, it)| it.expires < long_ago);
            let due: Vec<_> = due.map(|(life, _)| life.clone()).collect();
            self.mark_due_as_ended(&due, now);
        }
        let recorded = |record: &MemberRecord| Some(record.tombstone.as_ref()?.recorded_at);
        let mut times: Vec<_> = self.members.values().filter_map(recorded).collect();
        times.sort_unstable();
        let oldest_needed = times.iter().nth_back(MAX_MEMBERS - 1).copied();
        self.members.retain(|(id, life), record| {
            let is_surplus = |at| Some(at) < oldest_needed && !record.may_have_shards();
            let goes = recorded(record).is_some_and(|at| at < long_ago || is_surplus(at));
            // A random name ends with its process, which knows its last incarnation.
            if goes && (record.fixed || life.get() >= millis(now)) {
                let last = self.retired.entry(id.clone()).or_default();
                *last = (*last).max(*life);
            }
            !goes
        });
        let oldest = millis(now - NUMBER_RETENTION);
        self.retired.retain(|_, last| last.get() >= oldest);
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
        let corrections = self.members.values_mut().map(|it| it.clamp_to(now));
        corrections.max().unwrap_or_default()
    }
}

fn bump(version: &mut Version) {
    *version = Version::new(version.get() + 1);
}

#[cfg(test)]
mod tests;
