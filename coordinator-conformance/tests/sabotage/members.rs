//! Sabotaged membership stores.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use coordinator_conformance::Fixture;
use coordinator_conformance::members::CHECKS;
use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_core::{
    Eviction, Group, Heartbeat, HeartbeatOutcome, Incarnation, Instance, Join, Joined, Leave,
    Member, MemberId, MemberState, MembershipError, MembershipStore, MemoryId, Profile, Report,
    Snapshot, StoreId, Version, Versions, async_trait,
};

use crate::harness::{GRACE, LazyExpiry, Overlap, percent, whole_tenths};
use crate::support::{Defects, Stores};

crate::saboteurs! {
    "members":
    /// Has no flaw. Shows that the others fail because of their flaws, not because of the wrapper.
    an_honest_go_between_is_not_rejected = Nothing => [];
    /// Drops members' profiles.
    profiles_are_lost = LosesProfiles => [
        a_member_is_listed_from_its_join,
        too_much_metadata_is_rejected,
    ];
    /// Ends an incarnation before its TTL.
    lives_end_early = EndsEarly => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        a_ttl_out_of_bounds_is_rejected,
        random_calls_match_the_model,
    ];
    /// Extends a membership by less than a TTL.
    heartbeats_prolong_too_little = ShortHeartbeats => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        a_ttl_out_of_bounds_is_rejected,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        an_old_heartbeat_changes_nothing,
    ];
    /// Reports silent members as live.
    members_never_expire = NeverExpires => [
        a_due_name_is_free_and_leaves_a_tombstone,
        a_missing_record_is_entered_as_evicted,
        a_silent_member_is_live_no_longer,
        a_store_that_forgot_ends_nobody_at_first,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        an_expired_member_is_never_revived,
        an_old_heartbeat_changes_nothing,
        expiries_are_counted,
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
        versions_grow_with_each_change,
        versions_rest_without_changes,
    ];
    /// Answers `Alive` to an incarnation that is due.
    an_expired_member_is_revived = Revives => [
        an_expired_member_is_never_revived,
        random_calls_match_the_model,
        versions_rest_without_changes,
    ];
    /// Adds 0.4 s to the TTL of each heartbeat, so that the next one can be that late.
    heartbeats_have_a_grace_period = HeartbeatsAddGrace => [
        an_expired_member_is_never_revived,
        random_calls_match_the_model,
    ];
    /// Accepts a heartbeat that is up to 0.4 s late, unless the expiry has been read.
    a_heartbeat_in_a_grace_period_revives = RevivesInGrace => [an_expired_member_is_never_revived];
    /// Likewise answers `Left` to a late leave.
    a_leave_in_a_grace_period_succeeds = LeavesInGrace => [an_expired_member_is_never_revived];
    /// Likewise returns the expired incarnation to a late retry of its join.
    a_join_in_a_grace_period_revives = RejoinsInGrace => [an_expired_member_is_never_revived];
    /// Gives later incarnations lower numbers.
    incarnations_fall = IncarnationsFall => [
        a_due_name_is_free_and_leaves_a_tombstone,
        a_missing_record_is_entered_as_evicted,
        a_static_name_waits_for_the_end_of_the_quarantine,
        an_expired_member_is_never_revived,
        incarnations_exceed_the_floor,
        incarnations_follow_the_clock,
        incarnations_rise,
        incarnations_rise_over_a_loss_of_memory,
        incarnations_rise_over_a_restart,
        random_calls_match_the_model,
    ];
    /// Gives every incarnation of a name the same number.
    incarnations_repeat = IncarnationsRepeat => [
        a_due_name_is_free_and_leaves_a_tombstone,
        a_static_name_waits_for_the_end_of_the_quarantine,
        an_expired_member_is_never_revived,
        evicting_the_ended_changes_nothing,
        expiries_are_counted,
        incarnations_exceed_the_floor,
        incarnations_follow_the_clock,
        incarnations_rise,
        incarnations_rise_over_a_loss_of_memory,
        incarnations_rise_over_a_restart,
        leaving_ends_a_life_at_once,
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
    ];
    /// Ignores the floor.
    the_floor_is_ignored = FloorIgnored => [
        a_static_name_waits_for_the_end_of_the_quarantine,
        incarnations_exceed_the_floor,
    ];
    /// Loses its members when it restarts.
    a_restart_forgets = RestartForgets => [incarnations_rise_over_a_restart];
    /// Begins a new incarnation at each join.
    each_join_is_a_life = EachJoinIsNew => [
        joining_twice_is_one_life,
        random_calls_match_the_model,
    ];
    /// Checks whether the name is free first, and takes it later.
    two_joins_at_once_both_win = JoinsInARace => [of_many_that_join_under_one_name_one_does];
    /// Lets a newcomer replace the live member of that name.
    a_newcomer_takes_the_name = TakesOver => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_live_name_is_taken,
        a_member_lives_for_its_whole_ttl,
        of_many_that_join_under_one_name_one_does,
        random_calls_match_the_model,
    ];
    /// Keeps no tombstones.
    tombstones_are_forgotten = MakesNoTombstones => [
        a_due_name_is_free_and_leaves_a_tombstone,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        an_expired_member_is_never_revived,
        evicting_the_ended_changes_nothing,
        expiries_are_counted,
        leaving_ends_a_life_at_once,
        tombstones_are_kept,
    ];
    /// Treats late heartbeats as new ones.
    old_heartbeats_count = OldHeartbeatsCount => [
        an_old_heartbeat_changes_nothing,
        draining_is_taken_from_the_newest_heartbeat,
        random_calls_match_the_model,
    ];
    /// Keeps the report that came last, whatever its number.
    the_last_report_wins = LastReportWins => [
        an_old_heartbeat_changes_nothing,
        draining_is_taken_from_the_newest_heartbeat,
        random_calls_match_the_model,
        seen_never_goes_back,
    ];
    /// Answers `Left`, but lets the incarnation run until it expires.
    a_leave_is_lost = LosesLeaves => [
        evicting_the_ended_changes_nothing,
        expiries_are_counted,
        incarnations_exceed_the_floor,
        incarnations_follow_the_clock,
        incarnations_rise,
        incarnations_rise_over_a_restart,
        leaving_ends_a_life_at_once,
        leaving_touches_only_its_own_life,
        news_comes_when_there_is_news,
        random_calls_match_the_model,
        tombstones_are_kept,
        versions_grow_with_each_change,
    ];
    /// Ends the name's current incarnation, whichever one asked to leave.
    a_leave_is_by_name = LeavesByName => [
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
    ];
    /// Ends an incarnation as soon as it is evicted.
    an_eviction_ends_at_once = EvictsAtOnce => [
        a_missing_record_is_entered_as_evicted,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Treats a missing record as an ended incarnation.
    absence_is_an_end = AbsenceIsAnEnd => [a_missing_record_is_entered_as_evicted];
    /// Reports an eviction for an incarnation that has already ended.
    tombstones_are_evicted = EvictsTombstones => [evicting_the_ended_changes_nothing];
    /// Stays at its first version.
    versions_stand_still = VersionsStandStill => [
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
        versions_grow_with_each_change,
    ];
    /// Makes a new version at each heartbeat.
    each_heartbeat_is_a_change = HeartbeatsAreChanges => [
        a_live_name_is_taken,
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
        versions_rest_without_changes,
    ];
    /// Makes a new version of the members when a report changes.
    reports_are_changes_of_members = ReportsAreChanges => [
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
    ];
    /// Sends everything in each answer.
    everything_is_news = AlwaysChanged => [news_comes_when_there_is_news];
    /// Sends nothing in any answer.
    nothing_is_news = NeverChanged => [news_comes_when_there_is_news];
    /// Keeps tombstones for ten minutes only.
    tombstones_are_swept_early = SweepsEarly => [
        expiries_are_counted,
        tombstones_are_kept,
    ];
    /// Does not count expiries.
    expiries_are_not_counted = CountsNothing => [expiries_are_counted];
    /// Ignores the case of group names.
    groups_fold_case = GroupsFold => [groups_do_not_see_each_other];
    /// Does not isolate namespaces.
    namespaces_are_one = OneNamespace => [
        connections_name_their_store,
        namespaces_do_not_see_each_other,
    ];
    /// Reports a different store id for each connection.
    each_connection_is_a_store = StoresAreConnections => [connections_name_their_store];
    /// Never changes its store identity.
    a_loss_of_memory_is_hidden = HidesLosses => [a_store_that_forgot_says_so];
    /// Skips the quarantine after losing its data.
    a_store_that_forgot_ends_members = NoQuarantine => [
        a_static_name_waits_for_the_end_of_the_quarantine,
        a_store_that_forgot_ends_nobody_at_first,
    ];
    /// Repairs malformed names instead of rejecting them.
    any_name_is_taken = TakesAnyName => [
        a_malformed_name_is_rejected,
        groups_do_not_see_each_other,
    ];
    /// Repairs invalid TTLs instead of rejecting them.
    any_ttl_is_taken = TakesAnyTtl => [a_ttl_out_of_bounds_is_rejected];
    /// Drops oversized metadata instead of rejecting it.
    any_metadata_is_taken = TakesAnyMetadata => [too_much_metadata_is_rejected];
    /// Answers `Member` to a join when the group is full.
    a_full_group_takes_everybody = TakesEverybody => [a_full_group_takes_nobody_more];
    /// Counts the waits for a change as changes.
    a_hint_is_a_change = HintsAreChanges => [hints_change_nothing];
    /// Treats the shutdown of a member's async runtime as the end of its process.
    a_life_ends_with_a_runtime = EndsWithRuntime => [a_life_outlives_the_runtime_of_its_member];
    /// Takes 10 % off the TTL of a join.
    joins_are_10_percent_short = Join10Short => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Takes 15 % off the TTL of a join.
    joins_are_15_percent_short = Join15Short => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Cuts the TTL of a join to whole tenths of a second.
    joins_are_cut_to_tenths = JoinInTenths => [
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Takes 10 % off the TTL of a heartbeat.
    heartbeats_are_10_percent_short = Heartbeat10Short => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Takes 15 % off the TTL of a heartbeat.
    heartbeats_are_15_percent_short = Heartbeat15Short => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Cuts the TTL of a heartbeat to whole tenths of a second.
    heartbeats_are_cut_to_tenths = HeartbeatInTenths => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        random_calls_match_the_model,
    ];
    /// Counts the incarnations of a name from 1, without the clock.
    incarnations_only_count = IncarnationsCount => [
        incarnations_exceed_the_floor,
        incarnations_follow_the_clock,
    ];
    /// Answers `Expired` to an incarnation that is both evicted and due.
    an_eviction_is_forgotten_when_due = DueHidesEviction => [
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Answers `Left` to an incarnation that is due.
    a_due_life_leaves = DueLeaves => [
        an_expired_member_is_never_revived,
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
    ];
    /// Gives a due incarnation back to its own instance.
    a_due_life_joins_again = DueRejoins => [
        a_due_name_is_free_and_leaves_a_tombstone,
        an_expired_member_is_never_revived,
    ];
}

crate::in_real_time! {
    Join10Short => a_member_lives_for_its_whole_ttl, "members 1", "whole ttl";
    Join15Short => a_member_lives_for_its_whole_ttl, "members 1", "whole ttl";
    JoinInTenths => a_member_lives_for_its_whole_ttl, "members 1", "whole ttl";
    Heartbeat10Short => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole ttl";
    Heartbeat15Short => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole ttl";
    HeartbeatInTenths => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole ttl";
    IncarnationsCount => incarnations_follow_the_clock, "members 2", "store's clock";
    DueHidesEviction => an_evicted_member_is_refused_and_lives_out_its_ttl, "members 6", "`heartbeat` of";
    DueLeaves => leaving_touches_only_its_own_life, "members 5", "`leave` of bob in fleet";
    DueRejoins => a_due_name_is_free_and_leaves_a_tombstone, "members 3", "an incarnation above";
    HeartbeatsAddGrace => an_expired_member_is_never_revived, "members 1", "`heartbeat` of";
    RevivesInGrace => an_expired_member_is_never_revived, "members 1", "`heartbeat` of";
    LeavesInGrace => an_expired_member_is_never_revived, "members 1", "`leave` of";
    RejoinsInGrace => an_expired_member_is_never_revived, "members 1", "an incarnation above";
}

mod load {
    use super::{CHECKS, Flaw, sabotaged};

    crate::in_real_time! {
        TakesEverybody => a_full_group_takes_nobody_more, "members 11", "last places";
    }
}

fn sabotaged(flaw: Flaw) -> (Fixture<dyn MembershipStore>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, notes) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn MembershipStore> = Fixture::shared(async move |namespace: &str| {
        let mut notes = notes.lock().unwrap();
        let notes: &Arc<Notes> = notes.entry(namespace.to_owned()).or_default();
        let members: Arc<dyn MembershipStore> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).members?,
            number: notes.connections.fetch_add(1, Ordering::SeqCst),
            notes: Arc::clone(notes),
        });
        Some(members)
    });
    (fixture, stores)
}

/// The state that the saboteurs of one namespace share.
#[derive(Debug, Default)]
struct Notes {
    connections: AtomicU64,
    beats: AtomicU64,
    waits: AtomicU64,
    overlap: Overlap,
    expiry: LazyExpiry,
    newest: Mutex<BTreeMap<(Group, MemberId, Incarnation), u64>>,
    reports: Mutex<BTreeMap<(MemberId, Incarnation), Report>>,
    first: Mutex<Option<Versions>>,
    numbers: Mutex<BTreeMap<(MemberId, Incarnation), Incarnation>>,
    /// Incarnations whose runtime has shut down.
    ended: Mutex<Vec<(MemberId, Incarnation)>>,
}

/// Records the shutdown of the runtime that an incarnation began on.
struct Ends(Arc<Notes>, MemberId, Incarnation);

impl Drop for Ends {
    fn drop(&mut self) {
        let member_life = (self.1.clone(), self.2);
        self.0.ended.lock().unwrap().push(member_life);
    }
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn MembershipStore>,
    number: u64,
    notes: Arc<Notes>,
}

/// All incarnations are below this.
const CEILING: u64 = 1 << 52;

impl Saboteur {
    /// Converts a real incarnation to the reported one.
    fn number(&self, id: &MemberId, incarnation: Incarnation) -> Incarnation {
        let reported = match self.flaw {
            Flaw::IncarnationsFall => CEILING.abs_diff(incarnation.get()),
            // All incarnations within a minute get the same number.
            Flaw::IncarnationsRepeat => incarnation.get() - incarnation.get() % 60_000,
            Flaw::IncarnationsCount => {
                let numbers = self.notes.numbers.lock().unwrap();
                let earlier = numbers
                    .iter()
                    .filter(|((name, _), truth)| name == id && **truth < incarnation);
                earlier.count() as u64 + 1
            }
            _ => return incarnation,
        };
        let reported = Incarnation::new(reported);
        let mut numbers = self.notes.numbers.lock().unwrap();
        let newest = numbers.entry((id.clone(), reported)).or_insert(incarnation);
        *newest = incarnation.max(*newest);
        reported
    }

    /// Converts a reported incarnation to the real one: the newest, if several match.
    fn truth(&self, id: &MemberId, reported: Incarnation) -> Incarnation {
        let numbers = self.notes.numbers.lock().unwrap();
        numbers
            .get(&(id.clone(), reported))
            .copied()
            .unwrap_or(reported)
    }

    fn report_member(&self, mut member: Member) -> Member {
        let member_life = (member.id.clone(), member.incarnation);
        member.incarnation = self.number(&member.id, member.incarnation);
        match (self.flaw, &mut member.state) {
            (Flaw::NeverExpires, state @ MemberState::Due) => {
                *state = MemberState::Live {
                    expires_in: Duration::from_millis(1),
                    evicted: false,
                };
            }
            (Flaw::CountsNothing, MemberState::Ended { flaps, .. }) => *flaps = 0,
            (Flaw::LastReportWins, _) => {
                if let Some(last) = self.notes.reports.lock().unwrap().get(&member_life) {
                    member.report = last.clone();
                }
            }
            _ => {}
        }
        member
    }

    fn report(&self, mut snapshot: Snapshot) -> Snapshot {
        let kept = |member: &Member| match (self.flaw, member.state) {
            (Flaw::MakesNoTombstones, MemberState::Ended { .. }) => false,
            (Flaw::SweepsEarly, MemberState::Ended { ago, .. }) => ago < Duration::from_mins(10),
            _ => true,
        };
        snapshot.members.retain(kept);
        snapshot.members = snapshot
            .members
            .into_iter()
            .map(|member| self.report_member(member))
            .collect();
        snapshot.versions = self.report_versions(snapshot.versions);
        snapshot
    }

    fn report_versions(&self, mut versions: Versions) -> Versions {
        let more = match self.flaw {
            Flaw::VersionsStandStill => {
                return *self.notes.first.lock().unwrap().get_or_insert(versions);
            }
            Flaw::HeartbeatsAreChanges => self.notes.beats.load(Ordering::SeqCst),
            Flaw::HintsAreChanges => self.notes.waits.load(Ordering::SeqCst),
            Flaw::ReportsAreChanges => versions.reports.get(),
            _ => 0,
        };
        versions.members = Version::new(versions.members.get() + more);
        versions
    }

    fn distort_ttl(&self, ttl: Duration) -> Duration {
        match self.flaw {
            Flaw::TakesAnyTtl => ttl.clamp(MIN_TTL, MAX_TTL),
            _ => ttl,
        }
    }

    fn distort_group(&self, group: &Group) -> Group {
        match self.flaw {
            Flaw::GroupsFold => Group::new(group.as_str().to_lowercase()),
            Flaw::TakesAnyName => Group::new(short(group.as_str())),
            _ => group.clone(),
        }
    }

    fn distort_profile(&self, profile: &Profile) -> Profile {
        let mut distorted = profile.clone();
        let size: usize = distorted
            .metadata
            .iter()
            .map(|(key, value)| key.len() + value.len())
            .sum();
        let too_much = size > coordinator_core::MAX_METADATA_BYTES;
        if self.flaw == Flaw::LosesProfiles || self.flaw == Flaw::TakesAnyMetadata && too_much {
            distorted.metadata.clear();
        }
        distorted
    }

    fn distort_join(&self, join: &Join) -> Join {
        let mut join = join.clone();
        join.ttl = self.distort_ttl(join.ttl);
        join.group = self.distort_group(&join.group);
        join.profile = self.distort_profile(&join.profile);
        match self.flaw {
            Flaw::EndsEarly => join.ttl = join.ttl * 7 / 10,
            Flaw::Join10Short => join.ttl = percent(join.ttl, 90),
            Flaw::Join15Short => join.ttl = percent(join.ttl, 85),
            Flaw::JoinInTenths => join.ttl = whole_tenths(join.ttl),
            Flaw::FloorIgnored => join.floor = None,
            Flaw::TakesAnyName => join.id = MemberId::new(short(join.id.as_str())),
            _ => {}
        }
        join
    }

    fn reported(&self, id: &MemberId, joined: Joined) -> Joined {
        match joined {
            Joined::Member {
                incarnation,
                memory,
                snapshot,
            } => Joined::Member {
                incarnation: self.number(id, incarnation),
                memory: self.name_memory(memory),
                snapshot: self.report(snapshot),
            },
            Joined::Taken(member) => Joined::Taken(Box::new(self.report_member(*member))),
        }
    }

    fn name_memory(&self, memory: MemoryId) -> MemoryId {
        match self.flaw {
            Flaw::HidesLosses => MemoryId::new("the one and only"),
            _ => memory,
        }
    }

    /// A made-up answer to a join that the store refused.
    fn pretend(instance: Instance) -> Joined {
        let number = u64::from(instance.to_bytes()[0]);
        Joined::Member {
            incarnation: Incarnation::new(number + 1),
            memory: MemoryId::new("none"),
            snapshot: Snapshot::default(),
        }
    }

    /// Returns the incarnation of this name that has expired unnoticed a moment ago, if any.
    async fn in_grace(&self, group: &Group, id: &MemberId) -> Option<Member> {
        if !self.notes.expiry.is_in_grace(&format!("{group}/{id}")) {
            return None;
        }
        let mut members = self.inner.snapshot(group).await.ok()?.members.into_iter();
        members.find(|member| member.id == *id && member.state == MemberState::Due)
    }

    fn note_ttl(&self, group: &Group, id: &MemberId, ttl: Duration) {
        self.notes.expiry.extend(format!("{group}/{id}"), ttl);
    }

    async fn state(
        &self,
        group: &Group,
        member_life: (&MemberId, Incarnation),
    ) -> Option<MemberState> {
        let snapshot = self.inner.snapshot(group).await.ok()?;
        snapshot
            .get(member_life.0, member_life.1)
            .map(|record| record.state)
    }
}

/// Repairs a name, so that it is neither too long nor empty.
fn short(name: &str) -> String {
    let start: String = name.chars().take(200).collect();
    if start.is_empty() {
        "none".into()
    } else {
        start
    }
}

#[async_trait]
impl MembershipStore for Saboteur {
    async fn join(&self, join: &Join) -> Result<Joined, MembershipError> {
        let join = &self.distort_join(join);
        if self.flaw == Flaw::RejoinsInGrace
            && let Some(due) = self.in_grace(&join.group, &join.id).await
            && due.instance == join.instance
        {
            return Ok(Joined::Member {
                incarnation: due.incarnation,
                memory: MemoryId::new("none"),
                snapshot: Snapshot::default(),
            });
        }
        let (joined, raced) = self.notes.overlap.race(self.inner.join(join)).await;
        let joined = match joined {
            Err(MembershipError::Rejected { .. }) if self.flaw == Flaw::TakesEverybody => {
                let fine = join.ttl <= MAX_TTL
                    && join.ttl >= MIN_TTL
                    && join.group.check().is_ok()
                    && join.id.check().is_ok()
                    && join.profile.metadata.is_empty();
                if fine {
                    Ok(Self::pretend(join.instance))
                } else {
                    joined
                }
            }
            joined => joined,
        }?;
        if matches!(joined, Joined::Member { .. }) {
            self.note_ttl(&join.group, &join.id, join.ttl);
        }
        if let (Joined::Member { incarnation, .. }, Flaw::EndsWithRuntime) = (&joined, self.flaw) {
            let ends = Ends(Arc::clone(&self.notes), join.id.clone(), *incarnation);
            tokio::spawn(async move {
                let _ends = ends;
                std::future::pending::<()>().await;
            });
        }
        match (&joined, self.flaw) {
            (
                Joined::Member {
                    memory, snapshot, ..
                },
                Flaw::DueRejoins,
            ) => {
                let own = snapshot
                    .members
                    .iter()
                    .filter(|member| member.instance == join.instance);
                Ok(Joined::Member {
                    incarnation: own.map(|member| member.incarnation).min().unwrap(),
                    memory: memory.clone(),
                    snapshot: snapshot.clone(),
                })
            }
            (Joined::Taken(_), Flaw::JoinsInARace) if raced => Ok(Self::pretend(join.instance)),
            (Joined::Taken(incumbent), Flaw::TakesOver) => {
                let (id, incarnation) = (&incumbent.id, incumbent.incarnation);
                self.inner.leave(&join.group, id, incarnation).await?;
                self.inner.join(join).await
            }
            (
                Joined::Member {
                    incarnation,
                    snapshot,
                    ..
                },
                Flaw::EachJoinIsNew,
            ) => {
                let live = snapshot.get(&join.id, *incarnation);
                let old = live.is_some_and(|record| {
                    self.notes
                        .newest
                        .lock()
                        .unwrap()
                        .insert((join.group.clone(), record.id.clone(), *incarnation), 0)
                        .is_some()
                });
                if !old {
                    return Ok(joined);
                }
                self.inner
                    .leave(&join.group, &join.id, *incarnation)
                    .await?;
                self.inner.join(join).await
            }
            _ => Ok(self.reported(&join.id, joined)),
        }
    }

    async fn heartbeat(&self, heartbeat: &Heartbeat) -> Result<HeartbeatOutcome, MembershipError> {
        let mut beat = heartbeat.clone();
        beat.group = self.distort_group(&beat.group);
        beat.ttl = self.distort_ttl(beat.ttl);
        beat.incarnation = self.truth(&beat.id, beat.incarnation);
        beat.profile = beat
            .profile
            .as_ref()
            .map(|profile| self.distort_profile(profile));
        self.notes.beats.fetch_add(1, Ordering::SeqCst);
        match self.flaw {
            Flaw::ShortHeartbeats => beat.ttl = beat.ttl * 7 / 10,
            Flaw::Heartbeat10Short => beat.ttl = percent(beat.ttl, 90),
            Flaw::Heartbeat15Short => beat.ttl = percent(beat.ttl, 85),
            Flaw::HeartbeatInTenths => beat.ttl = whole_tenths(beat.ttl),
            Flaw::HeartbeatsAddGrace if (MIN_TTL..=MAX_TTL).contains(&beat.ttl) => {
                beat.ttl = (beat.ttl + GRACE).min(MAX_TTL);
            }
            _ => {}
        }
        let member_life = (beat.id.clone(), beat.incarnation);
        if self.flaw == Flaw::OldHeartbeatsCount {
            let mut newest = self.notes.newest.lock().unwrap();
            let newest = newest
                .entry((beat.group.clone(), member_life.0.clone(), member_life.1))
                .or_default();
            beat.beat = beat.beat.max(*newest + 1);
            *newest = beat.beat;
        }
        self.notes
            .reports
            .lock()
            .unwrap()
            .insert(member_life.clone(), beat.report.clone());
        match self.flaw {
            Flaw::AlwaysChanged => beat.known = Versions::default(),
            Flaw::HeartbeatsAreChanges | Flaw::ReportsAreChanges | Flaw::VersionsStandStill
                if beat.known != Versions::default() =>
            {
                let snapshot = self.inner.snapshot(&beat.group).await?;
                if self.report_versions(snapshot.versions) == beat.known {
                    beat.known = snapshot.versions;
                }
            }
            _ => {}
        }
        if self.flaw == Flaw::RevivesInGrace
            && let Some(due) = self.in_grace(&beat.group, &beat.id).await
            && due.incarnation == beat.incarnation
        {
            let memory = MemoryId::new("none");
            return Ok(HeartbeatOutcome::Alive { memory, news: None });
        }
        let outcome = self.inner.heartbeat(&beat).await?;
        if matches!(outcome, HeartbeatOutcome::Alive { .. }) {
            self.note_ttl(&beat.group, &beat.id, beat.ttl);
        }
        match outcome {
            HeartbeatOutcome::Alive { memory, news } => Ok(HeartbeatOutcome::Alive {
                memory: self.name_memory(memory),
                news: news
                    .filter(|_| self.flaw != Flaw::NeverChanged)
                    .map(|news| self.report(news)),
            }),
            HeartbeatOutcome::Expired if self.flaw == Flaw::Revives => {
                let state = self
                    .state(&beat.group, (&member_life.0, member_life.1))
                    .await;
                Ok(if state == Some(MemberState::Due) {
                    HeartbeatOutcome::Alive {
                        memory: MemoryId::new("none"),
                        news: None,
                    }
                } else {
                    HeartbeatOutcome::Expired
                })
            }
            HeartbeatOutcome::Evicted if self.flaw == Flaw::DueHidesEviction => Ok(
                match self
                    .state(&beat.group, (&member_life.0, member_life.1))
                    .await
                {
                    Some(MemberState::Due) => HeartbeatOutcome::Expired,
                    _ => HeartbeatOutcome::Evicted,
                },
            ),
            ended @ (HeartbeatOutcome::Expired | HeartbeatOutcome::Evicted) => Ok(ended),
        }
    }

    async fn leave(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Leave, MembershipError> {
        let (group, incarnation) = (&self.distort_group(group), self.truth(id, incarnation));
        if self.flaw == Flaw::LosesLeaves {
            let state = self.state(group, (id, incarnation)).await;
            let live = matches!(state, Some(MemberState::Live { .. }));
            return Ok(if live { Leave::Left } else { Leave::NotLive });
        }
        if self.flaw == Flaw::DueLeaves
            && self.state(group, (id, incarnation)).await == Some(MemberState::Due)
        {
            return Ok(Leave::Left);
        }
        if self.flaw == Flaw::LeavesInGrace
            && let Some(due) = self.in_grace(group, id).await
            && due.incarnation == incarnation
        {
            return Ok(Leave::Left);
        }
        let left = self.inner.leave(group, id, incarnation).await?;
        if left == Leave::NotLive && self.flaw == Flaw::LeavesByName {
            let snapshot = self.inner.snapshot(group).await?;
            for record in snapshot.live().filter(|record| record.id == *id) {
                self.inner.leave(group, id, record.incarnation).await?;
            }
        }
        Ok(left)
    }

    async fn evict(
        &self,
        group: &Group,
        id: &MemberId,
        incarnation: Incarnation,
    ) -> Result<Eviction, MembershipError> {
        let (group, incarnation) = (&self.distort_group(group), self.truth(id, incarnation));
        if self.flaw == Flaw::TakesEverybody {
            // A snapshot for each of thousands of evictions would take long.
            return self.inner.evict(group, id, incarnation).await;
        }
        let state = self.state(group, (id, incarnation)).await;
        match (self.flaw, state) {
            (Flaw::EvictsAtOnce, Some(MemberState::Live { .. })) => {
                self.inner.leave(group, id, incarnation).await?;
                Ok(Eviction::Marked)
            }
            (Flaw::AbsenceIsAnEnd, None) => Ok(Eviction::Ended),
            (Flaw::EvictsTombstones, Some(MemberState::Ended { .. })) => Ok(Eviction::Marked),
            _ => self.inner.evict(group, id, incarnation).await,
        }
    }

    async fn snapshot(&self, group: &Group) -> Result<Snapshot, MembershipError> {
        self.notes.expiry.read();
        let ended = std::mem::take(&mut *self.notes.ended.lock().unwrap());
        for (id, incarnation) in ended {
            self.inner.leave(group, &id, incarnation).await?;
        }
        Ok(self.report(self.inner.snapshot(&self.distort_group(group)).await?))
    }

    async fn changed(&self, group: &Group, known: Versions) -> Result<(), MembershipError> {
        self.notes.waits.fetch_add(1, Ordering::SeqCst);
        self.inner.changed(&self.distort_group(group), known).await
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
