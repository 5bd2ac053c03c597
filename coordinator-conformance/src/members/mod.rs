//! The checks of a [`MembershipStore`].

mod beats;
pub(crate) mod client;
mod ends;
mod joins;
mod limits;
mod lives;
mod loss;
mod model;
mod processes;
mod versions;

use coordinator_core::MembershipStore;

pub(crate) use joins::is_tombstone;

/// Lists each check's name, coverage and description. The table and the tests are generated from it.
#[doc(hidden)]
#[macro_export]
macro_rules! __members_checks {
    ($then:path, $($head:tt)*) => {
        $then! { $($head)*;
            lives::a_member_is_listed_from_its_join ["members 1", "M1"]
                "A member that has joined is in every later snapshot, with all the data that it gave.";
            lives::a_member_lives_for_its_whole_ttl ["members 1"]
                "A member is live until its TTL has passed.";
            lives::a_heartbeat_prolongs_to_a_whole_ttl ["members 1", "M5"]
                "A heartbeat extends a membership to a whole TTL from that moment.";
            lives::a_life_outlives_the_runtime_of_its_member ["members 1"]
                "While a member's store object exists, the end of its async runtime does not end its membership.";
            processes::two_processes_share_their_members ["members 1", "members 3"]
                "A second process has the same members and the same clock.";
            lives::a_silent_member_is_live_no_longer ["members 1", "M1"]
                "A member that sends no heartbeat for its TTL is due.";
            lives::an_expired_member_is_never_revived ["members 1", "G1", "M2"]
                "A heartbeat of a due incarnation is `Expired` and changes nothing, even just after its TTL.";
            joins::incarnations_rise ["members 2", "K1", "M2"]
                "Each join of a name gets a higher incarnation than the one before.";
            joins::incarnations_follow_the_clock ["members 2", "K1"]
                "Incarnations grow with the store's clock.";
            joins::incarnations_exceed_the_floor ["members 2", "K1", "K2"]
                "An incarnation is higher than the caller's floor, unless the floor is far ahead of the store's clock.";
            loss::incarnations_rise_over_a_restart ["members 2", "K4", "E20"]
                "A restart of the store repeats no incarnation, and ends no member.";
            loss::incarnations_rise_over_a_loss_of_memory ["members 2", "members 10", "K4"]
                "After a loss of data incarnations still rise.";
            joins::joining_twice_is_one_life ["members 3"]
                "An instance that joins again while it is live keeps its incarnation.";
            joins::of_many_that_join_under_one_name_one_does ["members 3", "members ordering"]
                "Of many instances that join at once under one name, one becomes the member.";
            joins::a_live_name_is_taken ["members 3", "G2"]
                "Another instance that joins under a live name learns the incumbent, and changes nothing.";
            joins::a_due_name_is_free_and_leaves_a_tombstone ["members 3", "members 8", "M2"]
                "A join under a due name begins a new incarnation, and the old one becomes a tombstone.";
            beats::an_old_heartbeat_changes_nothing ["members 4", "G1"]
                "A heartbeat with a number no higher than the last extends nothing, and its report is ignored.";
            beats::seen_never_goes_back ["members 4", "S3", "H9"]
                "A lower `seen` in a newer heartbeat does not replace the higher one.";
            beats::draining_is_taken_from_the_newest_heartbeat ["members 4", "S3"]
                "A late heartbeat does not bring drained shards back.";
            ends::leaving_ends_a_life_at_once ["members 5", "M1"]
                "A member that has left is a tombstone from then on, and its heartbeats are refused.";
            ends::leaving_touches_only_its_own_life ["members 5"]
                "A second leave, and a leave of an older incarnation, end nothing.";
            ends::an_evicted_member_is_refused_and_lives_out_its_ttl ["members 6", "S4"]
                "After an eviction heartbeats are `Evicted`, and the incarnation ends with its last TTL, not before.";
            ends::a_missing_record_is_entered_as_evicted ["members 6", "G7", "M3"]
                "An unknown incarnation has not ended: `evict` creates its record, which is due after the longest TTL.";
            ends::evicting_the_ended_changes_nothing ["members 6"]
                "An eviction of an incarnation that has ended is `Ended`.";
            versions::versions_grow_with_each_change ["members 7", "G3"]
                "Join, leave, tombstone, eviction and change of profile each make a new version of the members.";
            versions::versions_rest_without_changes ["members 7", "G3"]
                "Plain heartbeats, refused ones, and the passing of a TTL make no new version.";
            versions::reports_have_a_version_of_their_own ["members 7", "G3"]
                "A change of a report makes a new version of the reports, and of nothing else.";
            versions::news_comes_when_there_is_news ["members 7"]
                "An answer holds a snapshot if, and only if, the caller's versions are not the newest.";
            ends::tombstones_are_kept ["members 8", "S5"]
                "A tombstone stays, and reports how long ago the incarnation ended.";
            ends::expiries_are_counted ["members 8", "S7"]
                "A tombstone reports how many incarnations of the name expired recently.";
            limits::groups_do_not_see_each_other ["members 9", "M6"]
                "Groups and names that look alike are kept apart.";
            limits::namespaces_do_not_see_each_other ["members 9", "M6"]
                "A group of one namespace is empty in another.";
            limits::connections_name_their_store ["members store"]
                "Connections to one namespace report the same store id, and those to another namespace a different one.";
            loss::a_store_that_forgot_says_so ["members 10", "I1", "S12", "M3"]
                "After a loss of data the store identity differs, and the heartbeat of an unknown member is `Expired`.";
            loss::a_store_that_forgot_ends_nobody_at_first ["members 10", "I2"]
                "During its quarantine a store makes no tombstones of silent members.";
            loss::a_static_name_waits_for_the_end_of_the_quarantine ["members 10", "members 2", "K1"]
                "In the quarantine a new process cannot join under a static name, but one that knows its last incarnation can.";
            limits::a_malformed_name_is_rejected ["members 11"]
                "Empty and over-long names of groups and members are rejected.";
            limits::a_ttl_out_of_bounds_is_rejected ["members 11", "I4"]
                "A TTL of zero, or above the namespace's maximum, is rejected.";
            limits::too_much_metadata_is_rejected ["members 11"]
                "Metadata over its limit is rejected at join and heartbeat; at the limit it is kept.";
            limits::a_full_group_takes_nobody_more ["members 11", "S10"]
                "A full group rejects a join, and keeps working.";
            versions::hints_change_nothing ["members 12"]
                "Waiting for a change and dropping the wait leave nothing behind.";
            model::random_calls_match_the_model ["members 1", "members 2", "members 3", "members 4", "members 5"]
                "A random sequence of calls gets the same answers as from a simple model of members.";
        }
    };
}

__members_checks! { crate::macros::table, members, dyn MembershipStore }
