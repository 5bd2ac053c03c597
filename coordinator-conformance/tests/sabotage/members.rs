//! The flaws of a membership store, each with the checks that must catch it.

mod saboteur;

use coordinator_conformance::members::CHECKS;

use self::saboteur::sabotaged;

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
