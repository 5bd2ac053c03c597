//! The members of all groups: one record per incarnation, with a tombstone when it has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_backend_kit::Refusal;
use coordinator_core::{
    EndReason, Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Instance, Join, Joined,
    Leave, MAX_MEMBERS, Member, MemberId, MemberState, MemoryId, Moment, Profile, Report, Snapshot,
    TOMBSTONE_RETENTION, Version, Versions, next_number,
};

use crate::request_context::RequestContext;
use crate::store_error::StoreError;
use crate::time::millis;

/// Expiries within this time count as flapping (S7).
const FLAP_WINDOW: Duration = Duration::from_mins(10);
/// The last incarnation of a member is kept for this long. After that the store's clock alone makes
/// the next incarnation higher (K3).
const INCARNATION_RETENTION: Duration = Duration::from_hours(7 * 24);
/// The least time between two sweeps of a group.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

/// The members of all groups.
#[derive(Debug, Clone, Default)]
pub(crate) struct Members {
    groups: BTreeMap<Group, GroupTable>,
    /// Higher than every version that was reported before the last loss of memory.
    version_floor: Version,
}

/// The members of one group.
#[derive(Debug, Clone)]
struct GroupTable {
    versions: Versions,
    records: BTreeMap<(MemberId, Incarnation), Record>,
    /// The last incarnation of each member. It is kept longer than the member's records.
    last_incarnations: BTreeMap<MemberId, Incarnation>,
    last_sweep: Moment,
}

/// The record of one incarnation of a member.
#[derive(Debug, Clone)]
struct Record {
    instance: Instance,
    fixed: bool,
    ttl: Duration,
    beat: u64,
    expires: Moment,
    evicted: bool,
    tombstone: Option<Tombstone>,
    profile: Profile,
    report: Report,
}

/// How an incarnation ended.
#[derive(Debug, Clone, Copy)]
struct Tombstone {
    ended_at: Moment,
    /// When the tombstone was made. Its retention counts from here.
    recorded_at: Moment,
    reason: EndReason,
    flaps: u32,
}

impl Record {
    fn is_live(&self, now: Moment) -> bool {
        self.tombstone.is_none() && self.expires > now
    }

    fn is_due(&self, now: Moment) -> bool {
        self.tombstone.is_none() && self.expires <= now
    }

    fn state(&self, now: Moment) -> MemberState {
        match self.tombstone {
            Some(tombstone) => MemberState::Ended {
                ago: now.since(tombstone.ended_at),
                reason: tombstone.reason,
                flaps: tombstone.flaps,
            },
            None if self.expires <= now => MemberState::Due,
            None => MemberState::Live {
                expires_in: self.expires.since(now),
                evicted: self.evicted,
            },
        }
    }

    fn member(&self, id: &MemberId, incarnation: Incarnation, now: Moment) -> Member {
        let mut member = Member::new(id.clone(), incarnation, self.instance, self.ttl);
        member.fixed = self.fixed;
        member.beat = self.beat;
        member.state = self.state(now);
        member.profile = self.profile.clone();
        member.report = self.report.clone();
        member
    }
}

/// During a quarantine, a member with a static name and without a floor has to wait (K1). The store
/// may have forgotten an earlier incarnation of that name, with a number above its clock. A random
/// name has no earlier incarnation, and a join with a floor names the last one.
fn refuse_in_quarantine(join: &Join, context: RequestContext) -> Result<(), StoreError> {
    match context.quarantine {
        Some(left) if join.fixed && join.floor.is_none() => Err(StoreError::Quarantined(left)),
        Some(_) | None => Ok(()),
    }
}

impl Members {
    /// Starts an incarnation, or finds the one that the same instance has started before.
    pub(crate) fn join(
        &mut self,
        join: &Join,
        memory: &MemoryId,
        context: RequestContext,
    ) -> Result<Joined, StoreError> {
        let now = context.now;
        let table = self.table(&join.group, now);
        let incarnation = match table.incumbent(&join.id, now) {
            // An evicted incarnation is not given back, not even to its own instance. It was told
            // to stop, and must not own shards again.
            Some((incarnation, record)) if record.instance == join.instance && !record.evicted => {
                table.rejoin(join, incarnation, now);
                incarnation
            }
            Some((incarnation, record)) => {
                let incumbent = record.member(&join.id, incarnation, now);
                return Ok(Joined::Taken(Box::new(incumbent)));
            }
            None => {
                refuse_in_quarantine(join, context)?;
                table.begin(join, context)?
            }
        };
        Ok(Joined::Member {
            incarnation,
            memory: memory.clone(),
            snapshot: table.snapshot(now),
        })
    }

    /// The live incarnation of a member.
    pub(crate) fn current_life(
        &self,
        group: &Group,
        id: &MemberId,
        now: Moment,
    ) -> Option<Incarnation> {
        let incumbent = self.groups.get(group)?.incumbent(id, now)?;
        Some(incumbent.0)
    }

    /// How long an incarnation lives without another heartbeat.
    pub(crate) fn ends_in(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
        now: Moment,
    ) -> Option<Duration> {
        let table = self.groups.get(group)?;
        let record = table.records.get(&(id.clone(), incarnation))?;
        Some(record.expires.since(now))
    }

    /// The member as recorded for one incarnation.
    pub(crate) fn record(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
        now: Moment,
    ) -> Option<Member> {
        let table = self.groups.get(group)?;
        let record = table.records.get(&(id.clone(), incarnation))?;
        Some(record.member(id, incarnation, now))
    }

    /// Extends the life of an incarnation.
    pub(crate) fn heartbeat(
        &mut self,
        beat: &Heartbeat,
        memory: &MemoryId,
        context: RequestContext,
    ) -> HeartbeatOutcome {
        let now = context.now;
        let Some(table) = self.groups.get_mut(&beat.group) else {
            return HeartbeatOutcome::Expired;
        };
        let life = (beat.id.clone(), beat.incarnation);
        let Some(record) = table.records.get_mut(&life) else {
            return HeartbeatOutcome::Expired;
        };
        if record.evicted {
            return HeartbeatOutcome::Evicted;
        }
        if !record.is_live(now) {
            return HeartbeatOutcome::Expired;
        }
        if beat.beat > record.beat {
            record.beat = beat.beat;
            record.ttl = beat.ttl;
            record.expires = now + beat.ttl;
            let (profile, report) = record.apply(beat);
            table.versions.bump(profile, report);
        }
        HeartbeatOutcome::Alive {
            memory: memory.clone(),
            news: table.news(beat.known, beat.wants_reports, now),
        }
    }

    /// Ends an incarnation at the request of its member.
    pub(crate) fn leave(
        &mut self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
        now: Moment,
    ) -> Leave {
        let life = (id.clone(), incarnation);
        let Some(table) = self.groups.get_mut(group) else {
            return Leave::NotLive;
        };
        if !table
            .records
            .get(&life)
            .is_some_and(|record| record.is_live(now))
        {
            return Leave::NotLive;
        }
        table.mark_ended(&life, EndReason::Left, now, now);
        Leave::Left
    }

    /// Evicts an incarnation: its heartbeats are refused from now on.
    pub(crate) fn evict(
        &mut self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
        context: RequestContext,
    ) -> Eviction {
        let now = context.now;
        let table = self.table(group, now);
        let Some(record) = table.records.get_mut(&(id.clone(), incarnation)) else {
            table.insert_evicted(id, incarnation, context);
            return Eviction::Entered;
        };
        if !record.is_live(now) {
            return Eviction::Ended;
        }
        if !std::mem::replace(&mut record.evicted, true) {
            table.versions.bump(true, false);
        }
        Eviction::Marked
    }

    pub(crate) fn snapshot(&self, group: &Group, now: Moment) -> Snapshot {
        let table = self.groups.get(group);
        table.map_or_else(Snapshot::default, |table| table.snapshot(now))
    }

    /// The current versions of a group.
    pub(crate) fn versions(&self, group: &Group) -> Versions {
        self.groups
            .get(group)
            .map_or_else(Versions::default, |table| table.versions)
    }

    /// Those of `lives` that have not ended. The swap of an assignment checks them.
    pub(crate) fn not_ended(
        &self,
        group: &Group,
        lives: &[(MemberId, Incarnation)],
        now: Moment,
    ) -> Vec<(MemberId, Incarnation)> {
        let table = self.groups.get(group);
        // A missing record is no proof of an end (G7).
        let ended = |life: &(MemberId, Incarnation)| {
            table
                .and_then(|table| table.records.get(life))
                .is_some_and(|record| !record.is_live(now))
        };
        lives.iter().filter(|life| !ended(life)).cloned().collect()
    }

    /// Makes tombstones for those of `lives` that have expired.
    pub(crate) fn mark_due_as_ended(
        &mut self,
        group: &Group,
        lives: &[(MemberId, Incarnation)],
        now: Moment,
    ) {
        let Some(table) = self.groups.get_mut(group) else {
            return;
        };
        for life in lives {
            table.mark_ended_if_due(life, now);
        }
    }

    /// Deletes all records of a member, as somebody with access to the store's tables can (G7, M3).
    pub(crate) fn erase(&mut self, group: &Group, id: &MemberId) -> usize {
        let Some(table) = self.groups.get_mut(group) else {
            return 0;
        };
        let before = table.records.len();
        table.records.retain(|(name, _), _| name != id);
        before - table.records.len()
    }

    /// Raises the versions above all that were reported before a loss of memory, including those
    /// that were lost. So a member that knows a lost version still notices the change.
    pub(crate) fn continue_versions_of(&mut self, former: &Self, now: Moment) {
        let reported = former.groups.values().flat_map(|table| {
            let Versions { members, reports } = table.versions;
            [members, reports]
        });
        let reported = reported.max().unwrap_or_default().max(former.version_floor);
        self.version_floor = Version::new((reported.get() + 1).max(millis(now)));
        for table in self.groups.values_mut() {
            table.versions.members = table.versions.members.max(self.version_floor);
            table.versions.reports = table.versions.reports.max(self.version_floor);
        }
    }

    /// The table of a group, created if needed. Its versions start at the wall clock, so that a
    /// store which came back empty does not report a version twice.
    fn table(&mut self, group: &Group, now: Moment) -> &mut GroupTable {
        let version = Version::new(millis(now)).max(self.version_floor);
        self.groups
            .entry(group.clone())
            .or_insert_with(|| GroupTable {
                versions: Versions {
                    members: version,
                    reports: version,
                },
                records: BTreeMap::new(),
                last_incarnations: BTreeMap::new(),
                last_sweep: now,
            })
    }
}

impl GroupTable {
    /// The newest incarnation of a member, if it is live.
    fn incumbent(&self, id: &MemberId, now: Moment) -> Option<(Incarnation, &Record)> {
        self.records_of(id)
            .next_back()
            .filter(|(_, record)| record.is_live(now))
    }

    /// All records of a member, oldest first.
    fn records_of(&self, id: &MemberId) -> impl DoubleEndedIterator<Item = (Incarnation, &Record)> {
        let first = (id.clone(), Incarnation::new(0));
        let last = (id.clone(), Incarnation::new(u64::MAX));
        self.records
            .range(first..=last)
            .map(|((_, incarnation), record)| (*incarnation, record))
    }

    /// Handles a repeated join of the same instance, whose first answer was lost. The member counts
    /// its trust from the repeated request, so its incarnation has to live for a whole TTL from
    /// now.
    fn rejoin(&mut self, join: &Join, incarnation: Incarnation, now: Moment) {
        if let Some(record) = self.records.get_mut(&(join.id.clone(), incarnation)) {
            record.ttl = join.ttl;
            record.expires = record.expires.max(now + join.ttl);
            // A delayed duplicate of the join must not replace the profile of a later heartbeat.
            if record.beat == 0 && record.profile != join.profile {
                record.profile = join.profile.clone();
                self.versions.bump(true, false);
            }
        }
    }

    fn begin(&mut self, join: &Join, context: RequestContext) -> Result<Incarnation, StoreError> {
        let now = context.now;
        self.sweep(context);
        let records = self.records.values();
        let living = records.filter(|record| record.tombstone.is_none() && record.expires > now);
        if living.count() >= MAX_MEMBERS {
            return Err(Refusal::GroupFull.into());
        }
        let last = self.last_incarnations.get(&join.id).map(|last| last.get());
        let floor = join.floor.map(Incarnation::get);
        let number = next_number(last, millis(now), floor).ok_or(Refusal::NumbersExhausted)?;
        let incarnation = Incarnation::new(number);
        if context.quarantine.is_none() {
            self.mark_due_lives_as_ended(&join.id, now);
        }
        self.last_incarnations.insert(join.id.clone(), incarnation);
        self.records
            .insert((join.id.clone(), incarnation), Record::of(join, now));
        self.versions.bump(true, false);
        Ok(incarnation)
    }

    /// Makes tombstones for all expired incarnations of a member.
    fn mark_due_lives_as_ended(&mut self, id: &MemberId, now: Moment) {
        let former: Vec<Incarnation> = self.records_of(id).map(|(life, _)| life).collect();
        for incarnation in former {
            self.mark_ended_if_due(&(id.clone(), incarnation), now);
        }
    }

    fn mark_ended_if_due(&mut self, life: &(MemberId, Incarnation), now: Moment) {
        let Some(record) = self.records.get(life) else {
            return;
        };
        if record.is_due(now) {
            let reason = if record.evicted {
                EndReason::Evicted
            } else {
                EndReason::Expired
            };
            let ended_at = record.expires;
            self.mark_ended(life, reason, ended_at, now);
        }
    }

    /// Makes the tombstone of an incarnation that ended at `ended_at`.
    fn mark_ended(
        &mut self,
        life: &(MemberId, Incarnation),
        reason: EndReason,
        ended_at: Moment,
        now: Moment,
    ) {
        let earlier = self.records_of(&life.0).filter(|(_, record)| {
            record.tombstone.is_some_and(|tombstone| {
                tombstone.reason == EndReason::Expired
                    && ended_at.since(tombstone.ended_at) <= FLAP_WINDOW
                    && tombstone.ended_at <= ended_at
            })
        });
        let mut flaps = u32::try_from(earlier.count()).unwrap_or(u32::MAX);
        if reason == EndReason::Expired {
            flaps = flaps.saturating_add(1);
        }
        if let Some(record) = self.records.get_mut(life) {
            record.tombstone = Some(Tombstone {
                ended_at,
                recorded_at: now,
                reason,
                flaps,
            });
            self.versions.bump(true, false);
        }
    }

    /// Adds a missing record as evicted (G7). Its member may still trust its membership for
    /// `max_ttl`.
    fn insert_evicted(&mut self, id: &MemberId, incarnation: Incarnation, context: RequestContext) {
        let record = Record {
            instance: Instance::from_bytes([0; 16]),
            fixed: false,
            ttl: context.max_ttl,
            beat: 0,
            expires: context.now + context.max_ttl,
            evicted: true,
            tombstone: None,
            profile: Profile::new(),
            report: Report::new(),
        };
        self.records.insert((id.clone(), incarnation), record);
        let last = self
            .last_incarnations
            .entry(id.clone())
            .or_insert(incarnation);
        *last = incarnation.max(*last);
        self.versions.bump(true, false);
    }

    /// Keeps the group bounded: expired incarnations get a tombstone after an hour, and tombstones
    /// are deleted when their retention has passed.
    fn sweep(&mut self, context: RequestContext) {
        let now = context.now;
        if now.since(self.last_sweep) < SWEEP_INTERVAL {
            return;
        }
        self.last_sweep = now;
        if context.quarantine.is_none() {
            let long_due = |record: &Record| {
                record.is_due(now) && now.since(record.expires) > TOMBSTONE_RETENTION
            };
            let due = self.records.iter().filter(|(_, record)| long_due(record));
            let due: Vec<_> = due.map(|(life, _)| life.clone()).collect();
            for life in due {
                self.mark_ended_if_due(&life, now);
            }
        }
        self.records.retain(|_, record| {
            record
                .tombstone
                .is_none_or(|tombstone| now.since(tombstone.recorded_at) <= TOMBSTONE_RETENTION)
        });
        let oldest = millis(now - INCARNATION_RETENTION);
        let records = &self.records;
        self.last_incarnations
            .retain(|id, last| last.get() >= oldest || records.contains_key(&(id.clone(), *last)));
    }

    fn snapshot(&self, now: Moment) -> Snapshot {
        Snapshot {
            versions: self.versions,
            members: self
                .records
                .iter()
                .map(|((id, incarnation), record)| record.member(id, *incarnation, now))
                .collect(),
        }
    }

    fn news(&self, known: Versions, reports: bool, now: Moment) -> Option<Snapshot> {
        let stale = known.members != self.versions.members
            || (reports && known.reports != self.versions.reports);
        stale.then(|| self.snapshot(now))
    }
}

impl Record {
    fn of(join: &Join, now: Moment) -> Self {
        Self {
            instance: join.instance,
            fixed: join.fixed,
            ttl: join.ttl,
            beat: 0,
            expires: now + join.ttl,
            evicted: false,
            tombstone: None,
            profile: join.profile.clone(),
            report: Report::new(),
        }
    }

    /// Stores the contents of the newest heartbeat. Returns whether the profile and the report
    /// changed.
    fn apply(&mut self, beat: &Heartbeat) -> (bool, bool) {
        let mut report = beat.report.clone();
        for (keyspace, said) in &mut report {
            if let Some(known) = self.report.get(keyspace) {
                said.seen = said.seen.max(known.seen);
            }
        }
        let news = (
            beat.profile
                .as_ref()
                .is_some_and(|new| *new != self.profile),
            report != self.report,
        );
        self.report = report;
        if let Some(profile) = &beat.profile {
            self.profile = profile.clone();
        }
        news
    }
}

/// Raises the versions that a change affects.
trait BumpVersions {
    fn bump(&mut self, members: bool, reports: bool);
}

impl BumpVersions for Versions {
    fn bump(&mut self, members: bool, reports: bool) {
        self.members = Version::new(self.members.get() + u64::from(members));
        self.reports = Version::new(self.reports.get() + u64::from(reports));
    }
}

#[cfg(test)]
mod tests;
