//! Checks for a [`MembershipStore`].

pub(crate) mod client;
mod ends;
mod heartbeats;
mod joins;
mod limits;
mod liveness;
mod loss;
mod model;
mod processes;
mod versions;

use coordinator_core::MembershipStore;

pub(crate) use joins::require_tombstone;

/// Lists each check's name, coverage and description. The table and the tests are generated from
/// this list.
#[doc(hidden)]
#[macro_export]
macro_rules! __members_checks {
    ($then:path, $($head:tt)*) => {
        $then! { $($head)*;
            liveness::a_member_is_listed_from_its_join ["members 1", "M1"]
                "After joining, a member appears in every snapshot with its full profile.";
            liveness::a_member_lives_for_its_whole_ttl ["members 1"]
                "A member is live until its TTL has passed.";
            liveness::a_heartbeat_prolongs_to_a_whole_ttl ["members 1", "M5"]
                "A heartbeat extends a membership to a full TTL.";
            liveness::a_life_outlives_the_runtime_of_its_member ["members 1"]
                "A membership survives a shutdown of the async runtime as long as its store \
                 handle has not been dropped.";
            processes::two_processes_share_their_members ["members 1", "members 3"]
                "Two processes share the same members and clock.";
            liveness::a_silent_member_is_live_no_longer ["members 1", "M1"]
                "A member becomes `Due` after a TTL without heartbeats.";
            liveness::an_expired_member_is_never_revived ["members 1", "G1", "M2"]
                "A late heartbeat returns `Expired` and has no effect, even right after \
                 expiry.";
            joins::incarnations_rise ["members 2", "K1", "M2"]
                "The incarnation increases each time a member rejoins.";
            joins::incarnations_follow_the_clock ["members 2", "K1"]
                "Incarnations advance with the store's clock.";
            joins::incarnations_exceed_the_floor ["members 2", "K1", "K2"]
                "An incarnation is higher than the caller's floor, unless the floor is far ahead of the store's clock.";
            loss::incarnations_rise_over_a_restart ["members 2", "K4", "E20"]
                "Members survive a store restart, and incarnations keep increasing.";
            loss::incarnations_rise_over_a_loss_of_memory ["members 2", "members 10", "K4"]
                "Incarnations keep increasing after data loss.";
            joins::joining_twice_is_one_life ["members 3"]
                "An instance that joins again while it is live keeps its incarnation.";
            joins::of_many_that_join_under_one_name_one_does ["members 3", "members ordering"]
                "When instances race to join under the same name, exactly one succeeds.";
            joins::a_live_name_is_taken ["members 3", "G2"]
                "Joining under a live member's name returns the incumbent and has no effect.";
            joins::a_due_name_is_free_and_leaves_a_tombstone ["members 3", "members 8", "M2"]
                "Joining under an expired member's name starts a new incarnation and leaves \
                 a tombstone for the old one.";
            heartbeats::an_old_heartbeat_changes_nothing ["members 4", "G1"]
                "A stale or duplicate heartbeat does not extend the TTL or update the report.";
            heartbeats::seen_never_goes_back ["members 4", "S3", "H9"]
                "A lower `seen` in a newer heartbeat does not replace the higher one.";
            heartbeats::draining_is_taken_from_the_newest_heartbeat ["members 4", "S3"]
                "A late heartbeat does not bring drained shards back.";
            ends::leaving_ends_a_life_at_once ["members 5", "M1"]
                "Leaving immediately creates a tombstone, and later heartbeats fail.";
            ends::leaving_touches_only_its_own_life ["members 5"]
                "Leaving twice, or with an old incarnation, has no effect.";
            ends::an_evicted_member_is_refused_and_lives_out_its_ttl ["members 6", "S4"]
                "An evicted member's heartbeats return `Evicted`, but it stays live until \
                 its TTL expires.";
            ends::a_missing_record_is_entered_as_evicted ["members 6", "G7", "M3"]
                "Evicting an unknown incarnation creates a record that expires after \
                 `max_ttl`.";
            ends::evicting_the_ended_changes_nothing ["members 6"]
                "Evicting an incarnation that has already ended returns `Ended`.";
            versions::versions_grow_with_each_change ["members 7", "G3"]
                "Joins, leaves, tombstones, evictions and profile changes increase the \
                 membership version.";
            versions::versions_rest_without_changes ["members 7", "G3"]
                "Plain heartbeats, rejected heartbeats and TTL expiry leave the versions \
                 unchanged.";
            versions::reports_have_a_version_of_their_own ["members 7", "G3"]
                "A changed report increases only the report version.";
            versions::news_comes_when_there_is_news ["members 7"]
                "A heartbeat returns a snapshot if and only if the caller's versions are out \
                 of date.";
            ends::tombstones_are_kept ["members 8", "S5"]
                "Tombstones are retained and report how long ago the incarnation ended.";
            ends::expiries_are_counted ["members 8", "S7"]
                "A tombstone reports how many times the member expired recently.";
            limits::groups_do_not_see_each_other ["members 9", "M6"]
                "Groups and members with similar names do not collide.";
            limits::namespaces_do_not_see_each_other ["members 9", "M6"]
                "Groups are isolated between namespaces.";
            limits::connections_name_their_store ["members store"]
                "The store ID is the same for all connections to a namespace, and differs \
                 between namespaces.";
            loss::a_store_that_forgot_says_so ["members 10", "I1", "S12", "M3"]
                "After data loss, the store identity changes and heartbeats from unknown \
                 members return `Expired`.";
            loss::a_store_that_forgot_ends_nobody_at_first ["members 10", "I2"]
                "During quarantine, expired members do not become tombstones.";
            loss::a_static_name_waits_for_the_end_of_the_quarantine ["members 10", "members 2", "K1"]
                "During quarantine, a process can join under a static name only if it \
                 provides its last incarnation.";
            limits::a_malformed_name_is_rejected ["members 11"]
                "Empty and oversized group and member names are rejected.";
            limits::a_ttl_out_of_bounds_is_rejected ["members 11", "I4"]
                "A TTL of zero or above the namespace's maximum is rejected.";
            limits::too_much_metadata_is_rejected ["members 11"]
                "Metadata at the size limit is accepted, and joins and heartbeats with more \
                 are rejected.";
            limits::a_full_group_takes_nobody_more ["members 11", "S10"]
                "A full group rejects new members but keeps working.";
            versions::hints_change_nothing ["members 12"]
                "Starting and canceling a wait for changes has no side effects.";
            model::random_calls_match_the_model ["members 1", "members 2", "members 3", "members 4", "members 5"]
                "A random sequence of calls returns the same results as a reference model.";
        }
    };
}

__members_checks! { crate::macros::table, members, dyn MembershipStore }
