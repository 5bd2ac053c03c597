//! The members of groups as a backend knows them, so that its store sends only the changes (G8).
//! For authors of backends.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::member::{MAX_MEMBERS, Member, MemberState, Snapshot, TOMBSTONE_RETENTION, Versions};
use crate::names::{Group, MemberId, MemoryId};
use crate::numbers::Incarnation;

/// In a group with more records than this, all members are requested again when most records are
/// tombstones that the store may have deleted.
const RELOAD_THRESHOLD: usize = 256;

/// The most records that are kept for a group: all live members, and as many tombstones as a store
/// keeps.
const MAX_LIVES: usize = 3 * MAX_MEMBERS;

/// The most groups that are known at once. Beyond that, those that were updated longest ago are
/// forgotten.
const MAX_GROUPS: usize = 32;

/// An answer of the store about a group. Times are in microseconds of the store's clock.
#[derive(Debug, Clone)]
pub struct GroupNews {
    /// The store identity.
    pub memory: MemoryId,
    /// The versions of the group.
    pub versions: Versions,
    /// Whether `lives` has all records. Otherwise it has those that have changed since, and all
    /// that are due.
    pub is_whole: bool,
    /// The time of the answer.
    pub now: u64,
    /// The time at which the first live member would expire.
    pub first_expiry: u64,
    /// The number of records that have not ended. Deleted records are not sent, and show only here.
    pub unended: usize,
    /// The records, each with the time at which the member would expire, or has ended.
    pub lives: Vec<(Member, u64)>,
}

impl GroupNews {
    /// The newest incarnation of a name in this answer.
    pub fn newest(&self, id: &MemberId) -> Option<Member> {
        let lives = self.lives.iter().filter(|(member, _)| member.id == *id);
        let (member, at) = lives.max_by_key(|(member, _)| member.incarnation)?;
        Some(as_of_now(member, *at, self.now, self.first_expiry))
    }
}

/// The state that a backend knows of a group: the store identity, and the versions.
pub type KnownSince = (MemoryId, Versions);

/// The members of groups, as the store has reported them.
#[derive(Debug, Default)]
pub struct KnownMembers(Mutex<VecDeque<(Group, KnownGroup)>>);

impl KnownMembers {
    /// The state since which the store is to send changes. `None`: it is to send everything.
    pub fn since(&self, group: &Group) -> Option<KnownSince> {
        let groups = self.groups();
        let known = groups.iter().find(|(other, _)| other == group);
        known.and_then(|(_, known)| known.state.clone())
    }

    /// Applies an answer to a request for the changes `since` that state, and returns the whole
    /// group. `None` if the state was forgotten meanwhile: then everything must be requested.
    pub fn learn(
        &self,
        group: &Group,
        since: Option<&KnownSince>,
        news: GroupNews,
    ) -> Option<Snapshot> {
        let mut groups = self.groups();
        let at = groups.iter().position(|(other, _)| other == group);
        let known = at.and_then(|at| groups.remove(at));
        let mut known = known.map_or_else(KnownGroup::default, |(_, known)| known);
        let snapshot = known.merge(since, news);
        groups.push_back((group.clone(), known));
        if groups.len() > MAX_GROUPS {
            groups.pop_front();
        }
        snapshot
    }

    /// Forgets a group, so that everything is requested again.
    pub fn forget(&self, group: &Group) {
        self.groups().retain(|(other, _)| other != group);
    }

    fn groups(&self) -> MutexGuard<'_, VecDeque<(Group, KnownGroup)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The records of a group, each with the time at which the member would expire, or has ended.
#[derive(Debug, Default)]
struct KnownGroup {
    state: Option<KnownSince>,
    /// The times of the last answer, and of the last complete answer.
    updated_at: u64,
    whole_at: u64,
    lives: BTreeMap<(MemberId, Incarnation), (Member, u64)>,
}

impl KnownGroup {
    /// Applies an update unless it is outdated, and returns the whole group.
    fn merge(&mut self, since: Option<&KnownSince>, update: GroupNews) -> Option<Snapshot> {
        let known = self
            .state
            .as_ref()
            .filter(|(identity, _)| *identity == update.memory);
        let known = known.map(|(_, versions)| *versions);
        let has = |versions| known.is_some_and(|known| covers(known, versions));
        if !update.is_whole && !since.is_some_and(|(_, versions)| has(*versions)) {
            return None;
        }
        // An answer that was overtaken by a later one changes nothing. There are two exceptions:
        // without versions, the store has forgotten the group; and if it reports less than the
        // caller knew before, it has lost data.
        let is_later = known == Some(update.versions) && update.now >= self.updated_at;
        let has_lost = |(identity, versions): &KnownSince| {
            update.is_whole && *identity == update.memory && !covers(update.versions, *versions)
        };
        let is_newest = !has(update.versions) || is_later;
        if is_newest || update.versions == Versions::default() || since.is_some_and(has_lost) {
            if !self.apply(&update) {
                *self = Self::default();
                return None;
            }
            (self.state, self.updated_at) = (Some((update.memory, update.versions)), update.now);
        }
        let lives = self.lives.values();
        let snapshot = Snapshot {
            versions: self
                .state
                .as_ref()
                .map_or_else(Versions::default, |(_, versions)| *versions),
            members: lives
                .map(|(member, at)| as_of_now(member, *at, update.now, update.first_expiry))
                .collect(),
        };
        if !update.is_whole && self.is_stale(update.now) {
            *self = Self::default();
        }
        Some(snapshot)
    }

    /// Applies an answer. Returns whether the records now agree with the store.
    fn apply(&mut self, update: &GroupNews) -> bool {
        if update.is_whole {
            self.lives.clear();
            self.whole_at = update.now;
        }
        let life = |member: &Member| (member.id.clone(), member.incarnation);
        let reported: BTreeSet<_> = update
            .lives
            .iter()
            .map(|(member, _)| life(member))
            .collect();
        // Every answer has all members that are due. If one is missing, it is alive after all,
        // because the store's clock was set back.
        let is_back = |(life, (member, _)): (&_, &(Member, u64))| {
            member.state == MemberState::Due && !reported.contains(life)
        };
        if self.lives.iter().any(is_back) {
            return false;
        }
        let lives = update.lives.iter().cloned();
        self.lives
            .extend(lives.map(|(member, at)| (life(&member), (member, at))));
        let ended =
            |(member, _): &&(Member, u64)| matches!(member.state, MemberState::Ended { .. });
        let unended = self.lives.len() - self.lives.values().filter(ended).count();
        update.is_whole || unended == update.unended
    }

    /// Whether most records are tombstones that the store may have deleted since its last complete
    /// answer.
    fn is_stale(&self, now: u64) -> bool {
        let retention = u64::try_from(TOMBSTONE_RETENTION.as_micros()).unwrap_or(u64::MAX);
        let old = |(member, at): &&(Member, u64)| {
            let is_over = |now: u64| now.saturating_sub(*at) > retention;
            matches!(member.state, MemberState::Ended { .. })
                && is_over(now)
                && !is_over(self.whole_at)
        };
        let old = self.lives.values().filter(old).count();
        self.lives.len() > RELOAD_THRESHOLD && old > self.lives.len() / 2
            || self.lives.len() > MAX_LIVES
    }
}

fn covers(known: Versions, versions: Versions) -> bool {
    known.members >= versions.members && known.reports >= versions.reports
}

/// The record as of now. A live member may have sent heartbeats since it was reported, so it lasts
/// at least until the first expiry of all.
fn as_of_now(member: &Member, at: u64, now: u64, first_expiry: u64) -> Member {
    let mut member = member.clone();
    match &mut member.state {
        MemberState::Live { expires_in, .. } => {
            let left = Duration::from_micros(at.max(first_expiry).saturating_sub(now));
            *expires_in = left.min(member.ttl);
        }
        MemberState::Due => {}
        MemberState::Ended { ago, .. } => *ago = Duration::from_micros(now.saturating_sub(at)),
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
        Versions {
            members: Version::new(members),
            reports: Version::new(reports),
        }
    }

    fn member(name: &str) -> Member {
        let (instance, ttl) = (Instance::from_random(1), Duration::from_secs(10));
        Member::new(name.into(), Incarnation::new(1), instance, ttl)
    }

    fn ended(name: &str) -> Member {
        let mut member = member(name);
        member.state = MemberState::Ended {
            ago: Duration::ZERO,
            reason: EndReason::Left,
            flaps: 0,
        };
        member
    }

    /// An answer at so many seconds. Each record has the second at which the member expires or has
    /// ended.
    fn update(
        of: Versions,
        is_whole: bool,
        now: u64,
        lives: Vec<(Member, u64)>,
        unended: usize,
    ) -> GroupNews {
        GroupNews {
            unended,
            memory: "m".into(),
            versions: of,
            is_whole,
            now: now * SECOND,
            first_expiry: (now + 4) * SECOND,
            lives: lives
                .into_iter()
                .map(|(member, at)| (member, at * SECOND))
                .collect(),
        }
    }

    /// The names, with the seconds that each member lasts, or since when it has ended as a negative
    /// number.
    fn seen(snapshot: Option<Snapshot>) -> Vec<(String, i64)> {
        let members = snapshot.expect("enough is known").members.into_iter();
        let span = |member: &Member| match member.state {
            MemberState::Live { expires_in, .. } => expires_in.as_secs().cast_signed(),
            MemberState::Due => 0,
            MemberState::Ended { ago, .. } => -ago.as_secs().cast_signed(),
        };
        members
            .map(|member| (member.id.to_string(), span(&member)))
            .collect()
    }

    fn of(expected: &[(&str, i64)]) -> Vec<(String, i64)> {
        expected
            .iter()
            .map(|(name, span)| ((*name).to_owned(), *span))
            .collect()
    }

    /// G8.
    #[test]
    fn changes_are_added_to_what_is_known() {
        let mut known = KnownGroup::default();
        assert_eq!(known.state.clone(), None);
        let all = vec![(member("a"), 19), (member("b"), 15)];
        let first = known.merge(None, update(versions(7, 3), true, 10, all, 2));
        assert_eq!(seen(first), of(&[("a", 9), ("b", 5)]));
        let since = known.state.clone();
        assert_eq!(since, Some(("m".into(), versions(7, 3))));
        // `a` has not changed, so it lasts at least until the first expiry.
        let changed = vec![(ended("b"), 18), (member("c"), 30)];
        let next = known.merge(
            since.as_ref(),
            update(versions(9, 3), false, 20, changed, 2),
        );
        assert_eq!(seen(next), of(&[("a", 4), ("b", -2), ("c", 10)]));
        // The TTL of `c` has passed, and there is no tombstone yet.
        let mut due = member("c");
        due.state = MemberState::Due;
        let since = known.state.clone();
        let next = known.merge(
            since.as_ref(),
            update(versions(9, 3), false, 31, vec![(due, 30)], 2),
        );
        assert_eq!(seen(next), of(&[("a", 4), ("b", -13), ("c", 0)]));
    }

    #[test]
    fn an_answer_that_was_overtaken_changes_nothing() {
        let mut known = KnownGroup::default();
        known.merge(
            None,
            update(versions(1, 1), true, 10, vec![(member("a"), 20)], 1),
        );
        let since = known.state.clone();
        known.merge(
            since.as_ref(),
            update(versions(3, 1), false, 12, vec![(ended("a"), 12)], 0),
        );
        let late = update(versions(2, 1), false, 11, vec![(member("a"), 21)], 1);
        assert_eq!(seen(known.merge(since.as_ref(), late)), of(&[("a", 0)]));
        assert_eq!(known.state.clone(), Some(("m".into(), versions(3, 1))));
    }

    /// G8.
    #[test]
    fn changes_of_what_is_not_known_are_no_answer() {
        let mut known = KnownGroup::default();
        let since = Some(("m".into(), versions(1, 1)));
        let changes = || update(versions(2, 1), false, 10, Vec::new(), 0);
        assert_eq!(known.merge(since.as_ref(), changes()), None);
        known.merge(None, update(versions(1, 0), true, 10, Vec::new(), 0));
        assert_eq!(known.merge(since.as_ref(), changes()), None);
        // The store identity has changed: what the store has lost is lost here, too.
        let mut lost = update(versions(1, 0), true, 10, vec![(member("b"), 20)], 1);
        lost.memory = "another".into();
        assert_eq!(seen(known.merge(None, lost)), of(&[("b", 10)]));
        assert_eq!(known.merge(since.as_ref(), changes()), None);
    }

    /// G7, G8: the record of a live member was deleted, by hand or an hour after its end.
    #[test]
    fn a_life_without_a_record_is_not_taken_to_live_on() {
        let mut known = KnownGroup::default();
        let all = vec![(member("a"), 19), (member("b"), 15)];
        known.merge(None, update(versions(7, 3), true, 10, all, 2));
        let since = known.state.clone();
        let less = update(versions(8, 3), false, 11, Vec::new(), 1);
        assert_eq!(known.merge(since.as_ref(), less), None);
        assert_eq!(known.state, None, "all is asked for anew");
        // The same holds if the whole group was forgotten.
        known.merge(
            None,
            update(versions(8, 3), true, 12, vec![(member("a"), 19)], 1),
        );
        let nobody = update(Versions::default(), true, 13, Vec::new(), 0);
        assert_eq!(seen(known.merge(None, nobody)), of(&[]));
    }

    /// The store does not report tombstones that it has deleted.
    #[test]
    fn forgotten_tombstones_do_not_pile_up() {
        let mut known = KnownGroup::default();
        let left = (0..300).map(|number| (ended(&format!("m{number}")), 10));
        let many = known.merge(None, update(versions(1, 1), true, 11, left.collect(), 0));
        assert_eq!(seen(many).len(), 300);
        let since = known.state.clone();
        known.merge(
            since.as_ref(),
            update(versions(1, 1), false, 9_000, Vec::new(), 0),
        );
        assert_eq!(known.state.clone(), None, "all is asked for anew");
    }

    /// Tombstones that a document names are kept for longer, and are in every complete answer.
    #[test]
    fn old_tombstones_that_the_store_keeps_are_no_reason_to_ask_for_all() {
        let mut known = KnownGroup::default();
        let kept = (0..300).map(|number| (ended(&format!("m{number}")), 10));
        let all = update(versions(1, 1), true, 9_000, kept.collect(), 0);
        assert_eq!(seen(known.merge(None, all)).len(), 300);
        let since = known.state.clone();
        let nothing = update(versions(1, 1), false, 9_001, Vec::new(), 0);
        known.merge(since.as_ref(), nothing);
        assert_eq!(known.state, since);
    }

    /// The store's clock was ahead for a moment.
    #[test]
    fn a_life_that_was_due_and_lives_after_all_is_asked_for() {
        let mut known = KnownGroup::default();
        let all = vec![(member("a"), 19)];
        known.merge(None, update(versions(1, 1), true, 10, all, 1));
        let since = known.state.clone();
        let mut due = member("a");
        due.state = MemberState::Due;
        let ahead = update(versions(1, 1), false, 50, vec![(due, 19)], 1);
        assert_eq!(seen(known.merge(since.as_ref(), ahead)), of(&[("a", 0)]));
        let mut back = update(versions(1, 1), false, 51, Vec::new(), 1);
        assert_eq!(known.merge(since.as_ref(), back.clone()), None);
        assert_eq!(known.state, None);
        back.is_whole = true;
        back.lives = vec![(member("a"), 60 * SECOND)];
        assert_eq!(seen(known.merge(None, back)), of(&[("a", 9)]));
    }

    /// A fail-over has lost the last changes, and the store still has its old identity.
    #[test]
    fn a_store_that_tells_less_than_before_is_believed() {
        let mut known = KnownGroup::default();
        let both = vec![(member("a"), 19), (member("b"), 19)];
        known.merge(None, update(versions(7, 3), true, 10, both, 2));
        let since = known.state.clone();
        let less = update(versions(5, 3), true, 11, vec![(member("a"), 19)], 1);
        let told = known.merge(since.as_ref(), less);
        assert_eq!(seen(told), of(&[("a", 8)]));
        assert_eq!(known.state, Some(("m".into(), versions(5, 3))));
    }

    #[test]
    fn the_groups_that_were_updated_last_are_known() {
        let known = KnownMembers::default();
        let group = |number: usize| Group::from(format!("g{number}"));
        for number in 0..=MAX_GROUPS {
            let told = update(versions(1, 0), true, 1, vec![(member("a"), 9)], 1);
            assert!(known.learn(&group(number), None, told).is_some());
        }
        assert!(known.since(&group(0)).is_none());
        assert!(known.since(&group(1)).is_some());
        known.forget(&group(1));
        assert!(known.since(&group(1)).is_none());
    }
}
