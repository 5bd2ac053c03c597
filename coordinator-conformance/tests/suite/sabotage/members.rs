//! Membership store flaws and the checks that must catch them.

mod saboteur;

use coordinator_conformance::members::CHECKS;

use self::saboteur::sabotaged;

crate::saboteurs! {
    "members":
    /// The control case, which shows that the wrapper itself causes no failures.
    a_correct_wrapper_passes = Nothing => [];
    /// Drops members' profiles.
    profiles_are_lost = LosesProfiles => [
        a_member_is_listed_from_its_join,
        too_much_metadata_is_rejected,
    ];
    /// Expires members early.
    members_expire_early = EndsEarly => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        a_ttl_out_of_bounds_is_rejected,
        random_calls_match_the_model,
    ];
    /// Extends a membership by less than a TTL.
    heartbeat_ttls_are_too_short = ShortHeartbeats => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        a_ttl_out_of_bounds_is_rejected,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        an_old_heartbeat_changes_nothing,
    ];
    /// Reports expired members as live.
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
    /// Returns `Alive` to an expired member.
    an_expired_member_is_revived = Revives => [
        an_expired_member_is_never_revived,
        random_calls_match_the_model,
        versions_rest_without_changes,
    ];
    /// Adds 0.4 s to the TTL of each heartbeat, so the next heartbeat is accepted up to 0.4 s late.
    heartbeats_have_a_grace_period = HeartbeatsAddGrace => [
        an_expired_member_is_never_revived,
        random_calls_match_the_model,
    ];
    /// Accepts a heartbeat that is up to 0.4 s late, unless a read has already observed the expiry.
    a_heartbeat_in_a_grace_period_revives = RevivesInGrace => [an_expired_member_is_never_revived];
    /// Returns `Left` for a leave request that arrives up to 0.4 s after expiry.
    a_leave_in_a_grace_period_succeeds = LeavesInGrace => [an_expired_member_is_never_revived];
    /// Returns the expired incarnation for a join that is retried up to 0.4 s after expiry.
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
    a_restart_loses_data = RestartForgets => [incarnations_rise_over_a_restart];
    /// Starts a new incarnation on every join.
    a_retried_join_starts_a_new_incarnation = EachJoinIsNew => [
        joining_twice_is_one_life,
        random_calls_match_the_model,
    ];
    /// Checks and takes the name non-atomically.
    concurrent_joins_both_win = JoinsInARace => [of_many_that_join_under_one_name_one_does];
    /// Lets a new instance replace a live member with the same name.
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
    /// Keeps the last report to arrive, ignoring heartbeat numbers.
    the_last_report_wins = LastReportWins => [
        an_old_heartbeat_changes_nothing,
        draining_is_taken_from_the_newest_heartbeat,
        random_calls_match_the_model,
        seen_never_goes_back,
    ];
    /// Returns `Left` but keeps the member until it expires.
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
    /// Ignores the incarnation in a leave request.
    a_leave_is_by_name = LeavesByName => [
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
    ];
    /// Ends an incarnation as soon as it is evicted.
    eviction_does_not_wait_for_the_ttl = EvictsAtOnce => [
        a_missing_record_is_entered_as_evicted,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Treats a missing record as an ended incarnation.
    missing_members_count_as_ended = AbsenceIsAnEnd => [a_missing_record_is_entered_as_evicted];
    /// Reports an eviction for an incarnation that has already ended.
    tombstones_are_evicted = EvictsTombstones => [evicting_the_ended_changes_nothing];
    /// Never increases its versions.
    versions_stand_still = VersionsStandStill => [
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
        versions_grow_with_each_change,
    ];
    /// Increases the version on every heartbeat.
    each_heartbeat_is_a_change = HeartbeatsAreChanges => [
        a_live_name_is_taken,
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
        versions_rest_without_changes,
    ];
    /// Increases the membership version when a report changes.
    reports_are_changes_of_members = ReportsAreChanges => [
        news_comes_when_there_is_news,
        reports_have_a_version_of_their_own,
    ];
    /// Returns a snapshot with every heartbeat.
    heartbeats_always_return_a_snapshot = AlwaysChanged => [news_comes_when_there_is_news];
    /// Never returns a snapshot with a heartbeat.
    heartbeats_never_return_a_snapshot = NeverChanged => [news_comes_when_there_is_news];
    /// Keeps tombstones for only ten minutes.
    tombstones_are_swept_early = SweepsEarly => [
        expiries_are_counted,
        tombstones_are_kept,
    ];
    /// Does not count expiries.
    expiries_are_not_counted = CountsNothing => [expiries_are_counted];
    /// Ignores the case of group names.
    groups_fold_case = GroupsFold => [groups_do_not_see_each_other];
    /// Does not isolate namespaces.
    namespaces_are_not_isolated = OneNamespace => [
        connections_name_their_store,
        namespaces_do_not_see_each_other,
    ];
    /// Reports a different store ID for each connection.
    store_ids_differ_between_connections = StoresAreConnections => [connections_name_their_store];
    /// Never changes its store identity.
    data_loss_is_hidden = HidesLosses => [a_store_that_forgot_says_so];
    /// Skips the quarantine after losing its data.
    tombstones_skip_quarantine = NoQuarantine => [
        a_static_name_waits_for_the_end_of_the_quarantine,
        a_store_that_forgot_ends_nobody_at_first,
    ];
    /// Sanitizes malformed names instead of rejecting them.
    invalid_names_are_accepted = TakesAnyName => [
        a_malformed_name_is_rejected,
        groups_do_not_see_each_other,
    ];
    /// Clamps out-of-range TTLs instead of rejecting them.
    invalid_ttls_are_accepted = TakesAnyTtl => [a_ttl_out_of_bounds_is_rejected];
    /// Drops oversized metadata instead of rejecting it.
    oversized_metadata_is_accepted = TakesAnyMetadata => [too_much_metadata_is_rejected];
    /// Accepts joins when the group is full.
    a_full_group_accepts_joins = TakesEverybody => [a_full_group_takes_nobody_more];
    /// Increases the version on every call to `changed`.
    waiting_has_side_effects = HintsAreChanges => [hints_change_nothing];
    /// Treats a runtime shutdown as a process exit.
    a_membership_ends_on_runtime_shutdown = EndsWithRuntime => [a_life_outlives_the_runtime_of_its_member];
    /// Shortens the join TTL by 10%.
    joins_are_10_percent_short = Join10Short => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Shortens the join TTL by 15%.
    joins_are_15_percent_short = Join15Short => [
        a_member_is_listed_from_its_join,
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Rounds the join TTL down to a multiple of 100 ms.
    join_ttls_are_rounded_down = JoinInTenths => [
        a_member_lives_for_its_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Shortens the heartbeat TTL by 10%.
    heartbeats_are_10_percent_short = Heartbeat10Short => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Shortens the heartbeat TTL by 15%.
    heartbeats_are_15_percent_short = Heartbeat15Short => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        a_life_outlives_the_runtime_of_its_member,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Rounds the heartbeat TTL down to a multiple of 100 ms.
    heartbeat_ttls_are_rounded_down = HeartbeatInTenths => [
        a_heartbeat_prolongs_to_a_whole_ttl,
        an_evicted_member_is_refused_and_lives_out_its_ttl,
        random_calls_match_the_model,
    ];
    /// Uses a plain counter for incarnations.
    incarnations_ignore_the_clock = IncarnationsCount => [
        incarnations_exceed_the_floor,
        incarnations_follow_the_clock,
    ];
    /// Returns `Expired` to a member that is both evicted and expired.
    an_eviction_is_forgotten_when_due = DueHidesEviction => [
        an_evicted_member_is_refused_and_lives_out_its_ttl,
    ];
    /// Returns `Left` to an expired member.
    an_expired_member_can_leave = DueLeaves => [
        an_expired_member_is_never_revived,
        leaving_touches_only_its_own_life,
        random_calls_match_the_model,
    ];
    /// Reuses an expired incarnation when the same instance rejoins.
    an_expired_incarnation_is_reused = DueRejoins => [
        a_due_name_is_free_and_leaves_a_tombstone,
        an_expired_member_is_never_revived,
    ];
}

crate::in_real_time! {
    Join10Short => a_member_lives_for_its_whole_ttl, "members 1", "whole TTL";
    Join15Short => a_member_lives_for_its_whole_ttl, "members 1", "whole TTL";
    JoinInTenths => a_member_lives_for_its_whole_ttl, "members 1", "whole TTL";
    Heartbeat10Short => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole TTL";
    Heartbeat15Short => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole TTL";
    HeartbeatInTenths => a_heartbeat_prolongs_to_a_whole_ttl, "members 1", "whole TTL";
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
        TakesEverybody => a_full_group_takes_nobody_more, "members 11", "last slots";
    }
}
