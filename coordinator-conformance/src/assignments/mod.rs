//! Checks for an [`AssignmentStore`](coordinator_core::AssignmentStore) and its associated
//! membership store.

mod client;
mod documents;
mod ends;
mod epochs;
mod loss;
mod model;
mod swaps;

use crate::fixture::Planning;

/// Lists each check's name, coverage and description. The table and the tests are generated from
/// this list.
#[doc(hidden)]
#[macro_export]
macro_rules! __assignments_checks {
    ($then:path, $($head:tt)*) => {
        $then! { $($head)*;
            swaps::a_swap_replaces_only_what_is_expected ["assignments 1", "S2", "H9"]
                "A swap succeeds only if the stored epoch is the expected one.";
            swaps::of_many_swaps_at_once_one_is_stored ["assignments 1", "S2"]
                "When swaps race on the same epoch, one succeeds and the others conflict.";
            swaps::a_lower_planner_is_fenced ["assignments 1", "assignments 4"]
                "Calling `lead` or `swap` fences out planners with lower tokens.";
            ends::a_life_that_lasts_is_not_ended ["assignments 1", "S2", "G1"]
                "A swap that declares a live member ended fails and leaves all members \
                 unchanged.";
            ends::a_due_life_becomes_a_tombstone ["assignments 1", "G1"]
                "A swap can declare an expired incarnation ended, which turns it into a \
                 tombstone.";
            ends::a_life_that_left_has_ended ["assignments 1", "H3"]
                "A swap can declare an incarnation ended if it has left or already has a \
                 tombstone.";
            ends::an_evicted_life_ends_with_its_ttl ["assignments 1", "S4"]
                "An evicted member cannot be declared ended until its TTL expires.";
            ends::a_swap_is_all_or_nothing ["assignments 1"]
                "A failed swap creates no tombstones.";
            ends::a_life_without_a_record_is_not_ended ["assignments 2", "G7", "M3"]
                "A swap that declares an unknown incarnation ended fails.";
            epochs::epochs_rise ["assignments 3", "K1"]
                "Every successful swap increases the epoch.";
            epochs::epochs_follow_the_clock ["assignments 3", "K1"]
                "Epochs advance with the store's clock.";
            epochs::two_processes_share_their_documents ["assignments 1", "assignments 3"]
                "After a second process swaps, the first process's next swap conflicts.";
            epochs::epochs_exceed_the_floor ["assignments 3", "K1", "K2"]
                "An epoch is higher than the planner's floor, unless the floor is far ahead of the store's clock.";
            epochs::epochs_rise_over_a_restart ["assignments 3", "assignments 5", "K4", "E20"]
                "Documents survive a store restart, and epochs keep increasing.";
            epochs::leading_reads_and_makes_no_epoch ["assignments 4"]
                "`lead` returns the newest document unchanged.";
            documents::a_document_is_kept_byte_for_byte ["assignments 5", "B4"]
                "Documents round-trip byte for byte.";
            documents::keyspaces_and_groups_do_not_touch_each_other ["assignments 6", "M6"]
                "Keyspaces and groups with similar names have separate documents and planner \
                 tokens.";
            documents::lives_of_other_groups_are_unknown ["assignments 6", "assignments 2", "M6"]
                "An incarnation that ended in another group has not ended in this one.";
            documents::namespaces_do_not_touch_each_other ["assignments 6", "M6"]
                "Keyspaces are isolated between namespaces.";
            loss::a_store_that_forgot_refuses_swaps_at_first ["assignments 7", "I2", "E20"]
                "After data loss, swaps fail until the quarantine ends.";
            loss::epochs_rise_over_a_loss_of_memory ["assignments 3", "assignments 7", "K4", "E20"]
                "Epochs keep increasing after data loss.";
            documents::too_large_a_document_is_rejected ["assignments 8", "S10"]
                "A document at the size limit is accepted, and a larger one is rejected.";
            documents::hints_change_nothing ["assignments 9"]
                "Starting and canceling a wait for changes has no side effects.";
            documents::reloading_reuses_only_an_equal_epoch ["assignments 10", "S12"]
                "`reload` returns the stored document, or nothing, unless the caller's copy has \
                 the same epoch.";
            documents::members_and_assignments_are_one_store ["assignments store"]
                "Both traits report the same store ID on every connection to a namespace.";
            model::random_calls_match_the_model ["assignments 1", "assignments 3", "assignments 4", "assignments 5", "assignments 6"]
                "A random sequence of calls returns the same results as a reference model.";
        }
    };
}

__assignments_checks! { crate::macros::table, assignments, Planning }
