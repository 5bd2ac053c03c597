//! A backend's cache of group members, which lets the store send only what has changed (G8).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::member::{MAX_MEMBERS, Member, MemberState, Snapshot, TOMBSTONE_RETENTION, Versions};
use crate::names::{Group, MemberId, MemoryId};
use crate::numbers::Incarnation;

/// Above this many records, a group is reloaded if it consists mostly of tombstones that the store
/// may have deleted.
const RELOAD_THRESHOLD: usize = 256;

/// The maximum number of cached records per group: enough for all live members and all the
/// tombstones a store retains.
const MAX_RECORDS: usize = 3 * MAX_MEMBERS;

/// The maximum number of cached groups. The least recently updated group is evicted first.
const MAX_GROUPS: usize = 32;

/// A full or incremental membership update from the store. Times are in microseconds on the store's
/// clock.
#[derive(Debug, Clone)]
pub struct GroupNews {
    /// The store identity.
    pub memory: MemoryId,
    /// The group's versions.
    pub versions: Versions,
    /// Whether `lives` contains every record. If not, it contains only changed and due records.
    pub is_whole: bool,
    /// When the store produced the update.
    pub now: u64,
    /// The earliest expiry time of any live member.
    pub first_expiry: u64,
    /// The number of records that aren't tombstones. Updates don't include deletions, so this count
    /// is the only way to detect them.
    pub unended: usize,
    /// The records, each with its expiry time or end time.
    pub lives: Vec<(Member, u64)>,
}

impl GroupNews {
    /// Returns the newest incarnation of `id` in this update.
    pub fn newest(&self, id: &MemberId) -> Option<Member> {
        let (member, ends_at) = self
            .lives
            .iter()
            .filter(|(member, _)| member.id == *id)
            .max_by_key(|(member, _)| member.incarnation)?;
        Some(as_of_now(member, *ends_at, self.now, self.first_expiry))
    }
}

/// The store identity and versions at which a group was cached.
pub type KnownSince = (MemoryId, Versions);

/// A cache of group members, built from incremental updates.
#[derive(Debug, Default)]
pub struct KnownMembers(Mutex<VecDeque<(Group, CachedGroup)>>);

impl KnownMembers {
    /// Returns the baseline for the next incremental update, or `None` if a full update is needed.
    pub fn since(&self, group: &Group) -> Option<KnownSince> {
        let groups = self.groups();
        let (_, cached) = groups.iter().find(|(name, _)| name == group)?;
        cached.baseline.clone()
    }

    /// Applies an update that was requested with baseline `since`, and returns the whole group.
    ///
    /// Returns `None` if the cache no longer matches that baseline. The caller must then request a
    /// full update.
    pub fn learn(
        &self,
        group: &Group,
        since: Option<&KnownSince>,
        update: GroupNews,
    ) -> Option<Snapshot> {
        let mut groups = self.groups();
        let mut cached = groups
            .iter()
            .position(|(name, _)| name == group)
            .and_then(|index| groups.remove(index))
            .map_or_else(CachedGroup::default, |(_, cached)| cached);
        let snapshot = cached.merge(since, update);
        groups.push_back((group.clone(), cached));
        if groups.len() > MAX_GROUPS {
            groups.pop_front();
        }
        snapshot
    }

    /// Removes a group from the cache, forcing a full update.
    pub fn forget(&self, group: &Group) {
        self.groups().retain(|(name, _)| name != group);
    }

    fn groups(&self) -> MutexGuard<'_, VecDeque<(Group, CachedGroup)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A group's cached records.
#[derive(Debug, Default)]
struct CachedGroup {
    baseline: Option<KnownSince>,
    /// When the latest update and the latest full update were produced.
    updated_at: u64,
    full_update_at: u64,
    records: BTreeMap<(MemberId, Incarnation), CachedMember>,
}

#[derive(Debug)]
struct CachedMember {
    member: Member,
    /// The expiry time, or the end time for a tombstone.
    ends_at: u64,
}

impl CachedGroup {
    /// Applies an update unless it is outdated, and returns the whole group.
    fn merge(&mut self, since: Option<&KnownSince>, update: GroupNews) -> Option<Snapshot> {
        let cached_versions = self
            .baseline
            .as_ref()
            .filter(|(identity, _)| *identity == update.memory)
            .map(|(_, versions)| *versions);
        let is_cached = |versions| cached_versions.is_some_and(|cached| covers(cached, versions));
        if !update.is_whole && !since.is_some_and(|(_, versions)| is_cached(*versions)) {
            return None;
        }

        // Ignore out-of-order updates, with two exceptions. Zero versions mean that the store has
        // deleted the group, and versions below the request's baseline mean that it has lost data.
        let is_later = cached_versions == Some(update.versions) && update.now >= self.updated_at;
        let is_rolled_back = |(identity, versions): &KnownSince| {
            update.is_whole && *identity == update.memory && !covers(update.versions, *versions)
        };
        let is_newest = !is_cached(update.versions) || is_later;
        let is_deleted = update.versions == Versions::default();
        if is_newest || is_deleted || since.is_some_and(is_rolled_back) {
            if !self.apply(&update) {
                *self = Self::default();
                return None;
            }
            self.baseline = Some((update.memory, update.versions));
            self.updated_at = update.now;
        }

        let snapshot = Snapshot {
            versions: self
                .baseline
                .as_ref()
                .map_or_else(Versions::default, |(_, versions)| *versions),
            members: self
                .records
                .values()
                .map(|record| {
                    as_of_now(&record.member, record.ends_at, update.now, update.first_expiry)
                })
                .collect(),
        };
        if !update.is_whole && self.is_stale(update.now) {
            *self = Self::default();
        }
        Some(snapshot)
    }

    /// Applies an update and returns whether the cache now matches the store.
    fn apply(&mut self, update: &GroupNews) -> bool {
        if update.is_whole {
            self.records.clear();
            self.full_update_at = update.now;
        }
        let key = |member: &Member| (member.id.clone(), member.incarnation);
        let reported: BTreeSet<_> = update.lives.iter().map(|(member, _)| key(member)).collect();
        // Every update lists all due members. If one is no longer listed, the store's clock stepped
        // back and the member is live again.
        let has_revived_member = self.records.iter().any(|(key, record)| {
            record.member.state == MemberState::Due && !reported.contains(key)
        });
        if has_revived_member {
            return false;
        }

        for (member, ends_at) in &update.lives {
            self.records
                .insert(key(member), CachedMember { member: member.clone(), ends_at: *ends_at });
        }
        let unended = self
            .records
            .values()
            .filter(|record| !matches!(record.member.state, MemberState::Ended { .. }))
            .count();
        update.is_whole || unended == update.unended
    }

    /// Returns whether the cache is too large, or consists mostly of tombstones that the store may
    /// have deleted since the last full update.
    fn is_stale(&self, now: u64) -> bool {
        let retention = u64::try_from(TOMBSTONE_RETENTION.as_micros()).unwrap_or(u64::MAX);
        let old_tombstones = self
            .records
            .values()
            .filter(|CachedMember { member, ends_at }| {
                let is_past_retention = |now: u64| now.saturating_sub(*ends_at) > retention;
                matches!(member.state, MemberState::Ended { .. })
                    && is_past_retention(now)
                    && !is_past_retention(self.full_update_at)
            })
            .count();
        let is_mostly_old =
            self.records.len() > RELOAD_THRESHOLD && old_tombstones > self.records.len() / 2;
        is_mostly_old || self.records.len() > MAX_RECORDS
    }
}

fn covers(known: Versions, versions: Versions) -> bool {
    known.members >= versions.members && known.reports >= versions.reports
}

/// Returns the record as of `now`. A live member may have sent heartbeats since its record was
/// cached, so its expiry is never earlier than `first_expiry`.
fn as_of_now(member: &Member, ends_at: u64, now: u64, first_expiry: u64) -> Member {
    let mut member = member.clone();
    match &mut member.state {
        MemberState::Live { expires_in, .. } => {
            let left = Duration::from_micros(ends_at.max(first_expiry).saturating_sub(now));
            *expires_in = left.min(member.ttl);
        }
        MemberState::Due => {}
        MemberState::Ended { ago, .. } => *ago = Duration::from_micros(now.saturating_sub(ends_at)),
    }
    member
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::EndReason;
    use crate::numbers::{Instance, Version};

    const SECOND: u64 = 1_000_000;

    fn versions(members: u64, reports: u64) -> Versions {
        Versions { members: Version::new(members), reports: Version::new(reports) }
    }

    fn member(name: &str) -> Member {
        let (instance, ttl) = (Instance::from_random(1), Duration::from_secs(10));
        Member::new(name.into(), Incarnation::new(1), instance, ttl)
    }

    fn ended(name: &str) -> Member {
        let mut member = member(name);
        member.state =
            MemberState::Ended { ago: Duration::ZERO, reason: EndReason::Left, flaps: 0 };
        member
    }

    /// Builds an update. All times are in seconds.
    fn update(
        of: Versions,
        is_whole: bool,
        now: u64,
        records: Vec<(Member, u64)>,
        unended: usize,
    ) -> GroupNews {
        GroupNews {
            unended,
            memory: "m".into(),
            versions: of,
            is_whole,
            now: now * SECOND,
            first_expiry: (now + 4) * SECOND,
            lives: records.into_iter().map(|(member, at)| (member, at * SECOND)).collect(),
        }
    }

    /// Returns each member's name and seconds until expiry. A negative number indicates how long
    /// ago the membership ended.
    fn seen(snapshot: Option<Snapshot>) -> Vec<(String, i64)> {
        let members = snapshot.expect("the update should apply").members.into_iter();
        let seconds = |member: &Member| match member.state {
            MemberState::Live { expires_in, .. } => expires_in.as_secs().cast_signed(),
            MemberState::Due => 0,
            MemberState::Ended { ago, .. } => -ago.as_secs().cast_signed(),
        };
        members.map(|member| (member.id.to_string(), seconds(&member))).collect()
    }

    fn of(expected: &[(&str, i64)]) -> Vec<(String, i64)> {
        expected.iter().map(|(name, seconds)| ((*name).to_owned(), *seconds)).collect()
    }

    /// G8.
    #[test]
    fn incremental_updates_are_merged() {
        let mut known = CachedGroup::default();
        assert_eq!(known.baseline.clone(), None);
        let all = vec![(member("a"), 19), (member("b"), 15)];
        let first = known.merge(None, update(versions(7, 3), true, 10, all, 2));
        assert_eq!(seen(first), of(&[("a", 9), ("b", 5)]));
        let since = known.baseline.clone();
        assert_eq!(since, Some(("m".into(), versions(7, 3))));
        // `a` is unchanged, so it can't expire before `first_expiry`.
        let changed = vec![(ended("b"), 18), (member("c"), 30)];
        let next = known.merge(since.as_ref(), update(versions(9, 3), false, 20, changed, 2));
        assert_eq!(seen(next), of(&[("a", 4), ("b", -2), ("c", 10)]));
        // `c` has exceeded its TTL but has no tombstone yet.
        let mut due = member("c");
        due.state = MemberState::Due;
        let since = known.baseline.clone();
        let next =
            known.merge(since.as_ref(), update(versions(9, 3), false, 31, vec![(due, 30)], 2));
        assert_eq!(seen(next), of(&[("a", 4), ("b", -13), ("c", 0)]));
    }

    #[test]
    fn an_out_of_order_update_is_ignored() {
        let mut known = CachedGroup::default();
        known.merge(None, update(versions(1, 1), true, 10, vec![(member("a"), 20)], 1));
        let since = known.baseline.clone();
        known.merge(since.as_ref(), update(versions(3, 1), false, 12, vec![(ended("a"), 12)], 0));
        let late = update(versions(2, 1), false, 11, vec![(member("a"), 21)], 1);
        assert_eq!(seen(known.merge(since.as_ref(), late)), of(&[("a", 0)]));
        assert_eq!(known.baseline.clone(), Some(("m".into(), versions(3, 1))));
    }

    /// G8.
    #[test]
    fn an_incremental_update_without_its_baseline_is_rejected() {
        let mut known = CachedGroup::default();
        let since = Some(("m".into(), versions(1, 1)));
        let changes = || update(versions(2, 1), false, 10, Vec::new(), 0);
        assert_eq!(known.merge(since.as_ref(), changes()), None);
        known.merge(None, update(versions(1, 0), true, 10, Vec::new(), 0));
        assert_eq!(known.merge(since.as_ref(), changes()), None);
        // A new store identity invalidates the cache.
        let mut lost = update(versions(1, 0), true, 10, vec![(member("b"), 20)], 1);
        lost.memory = "another".into();
        assert_eq!(seen(known.merge(None, lost)), of(&[("b", 10)]));
        assert_eq!(known.merge(since.as_ref(), changes()), None);
    }

    /// G7, G8: a member cached as live was deleted from the store, either manually or an hour after
    /// its membership ended.
    #[test]
    fn a_deleted_record_forces_a_reload() {
        let mut known = CachedGroup::default();
        let all = vec![(member("a"), 19), (member("b"), 15)];
        known.merge(None, update(versions(7, 3), true, 10, all, 2));
        let since = known.baseline.clone();
        let less = update(versions(8, 3), false, 11, Vec::new(), 1);
        assert_eq!(known.merge(since.as_ref(), less), None);
        assert_eq!(known.baseline, None, "a full update should be required");
        // The same applies if the whole group was deleted.
        known.merge(None, update(versions(8, 3), true, 12, vec![(member("a"), 19)], 1));
        let empty = update(Versions::default(), true, 13, Vec::new(), 0);
        assert_eq!(seen(known.merge(None, empty)), of(&[]));
    }

    /// The store doesn't report deleted tombstones, so the cache must eventually be reloaded.
    #[test]
    fn deleted_tombstones_do_not_accumulate() {
        let mut known = CachedGroup::default();
        let left = (0..300).map(|number| (ended(&format!("m{number}")), 10));
        let many = known.merge(None, update(versions(1, 1), true, 11, left.collect(), 0));
        assert_eq!(seen(many).len(), 300);
        let since = known.baseline.clone();
        known.merge(since.as_ref(), update(versions(1, 1), false, 9_000, Vec::new(), 0));
        assert_eq!(known.baseline.clone(), None, "a full update should be required");
    }

    /// Tombstones referenced by a document are retained longer, and appear in every full update.
    #[test]
    fn retained_tombstones_do_not_force_a_reload() {
        let mut known = CachedGroup::default();
        let kept = (0..300).map(|number| (ended(&format!("m{number}")), 10));
        let all = update(versions(1, 1), true, 9_000, kept.collect(), 0);
        assert_eq!(seen(known.merge(None, all)).len(), 300);
        let since = known.baseline.clone();
        let nothing = update(versions(1, 1), false, 9_001, Vec::new(), 0);
        known.merge(since.as_ref(), nothing);
        assert_eq!(known.baseline, since);
    }

    /// A member can appear to be due if the store's clock briefly jumps ahead.
    #[test]
    fn a_due_member_that_becomes_live_again_forces_a_reload() {
        let mut known = CachedGroup::default();
        let all = vec![(member("a"), 19)];
        known.merge(None, update(versions(1, 1), true, 10, all, 1));
        let since = known.baseline.clone();
        let mut due = member("a");
        due.state = MemberState::Due;
        let ahead = update(versions(1, 1), false, 50, vec![(due, 19)], 1);
        assert_eq!(seen(known.merge(since.as_ref(), ahead)), of(&[("a", 0)]));
        let mut back = update(versions(1, 1), false, 51, Vec::new(), 1);
        assert_eq!(known.merge(since.as_ref(), back.clone()), None);
        assert_eq!(known.baseline, None);
        back.is_whole = true;
        back.lives = vec![(member("a"), 60 * SECOND)];
        assert_eq!(seen(known.merge(None, back)), of(&[("a", 9)]));
    }

    /// Simulates a failover that loses the latest changes without changing the store's identity.
    #[test]
    fn a_rollback_in_the_store_replaces_the_cache() {
        let mut known = CachedGroup::default();
        let both = vec![(member("a"), 19), (member("b"), 19)];
        known.merge(None, update(versions(7, 3), true, 10, both, 2));
        let since = known.baseline.clone();
        let less = update(versions(5, 3), true, 11, vec![(member("a"), 19)], 1);
        let result = known.merge(since.as_ref(), less);
        assert_eq!(seen(result), of(&[("a", 8)]));
        assert_eq!(known.baseline, Some(("m".into(), versions(5, 3))));
    }

    #[test]
    fn the_least_recently_updated_group_is_evicted() {
        let known = KnownMembers::default();
        let group = |number: usize| Group::from(format!("g{number}"));
        for number in 0..=MAX_GROUPS {
            let result = update(versions(1, 0), true, 1, vec![(member("a"), 9)], 1);
            assert!(known.learn(&group(number), None, result).is_some());
        }
        assert!(known.since(&group(0)).is_none());
        assert!(known.since(&group(1)).is_some());
        known.forget(&group(1));
        assert!(known.since(&group(1)).is_none());
    }
}
