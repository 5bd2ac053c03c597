//! Checks for a [`CheckpointStore`].

mod claims;
mod client;
mod deletion;
mod listing;
mod model;
mod positions;
mod saves;
mod time;

use coordinator_core::CheckpointStore;

/// Lists each check's name, coverage and description. The table and the tests are generated from
/// this list.
#[doc(hidden)]
#[macro_export]
macro_rules! __checkpoints_checks {
    ($then:path, $($head:tt)*) => {
        $then! { $($head)*;
            claims::a_saved_position_is_loaded ["checkpoints 1", "C1", "H14"]
                "A new shard has no position. After a save, every owner loads the latest one.";
            claims::loading_shuts_out_older_owners ["checkpoints 1", "checkpoints 2", "C1", "H8", "H14"]
                "Once a newer owner has loaded, an older one can neither save nor load.";
            claims::of_many_claims_the_highest_stays ["checkpoints 1", "checkpoints ordering"]
                "When claims race, the highest token wins.";
            claims::two_processes_share_their_fences ["checkpoints 1", "checkpoints 2"]
                "A second process loads the first one's position and fences it out.";
            saves::a_refused_save_changes_nothing ["checkpoints 2", "H14"]
                "A fenced save does not change the position.";
            saves::a_late_duplicate_moves_nothing_back ["checkpoints 3", "H14"]
                "A save whose number has not increased is superseded, but an exact retry \
                 succeeds.";
            saves::each_token_counts_anew ["checkpoints 3"]
                "Save numbers start over for each new owner.";
            saves::loading_again_does_not_count_anew ["checkpoints 3"]
                "A late duplicate does not move the position back, even after its owner \
                 loads again.";
            saves::a_save_above_the_fence_claims ["checkpoints 4", "C2"]
                "Saving with a higher token fences out lower tokens.";
            saves::a_save_without_any_claim_is_refused ["checkpoints 4"]
                "Saving to a shard that was never claimed fails and does not claim it.";
            claims::a_store_that_forgot_refuses_its_old_owners ["checkpoints 4", "E20"]
                "After data loss, an owner must load again before it can save.";
            positions::shards_do_not_touch_each_other ["checkpoints 5", "M6"]
                "Shards, keyspaces and groups with similar names do not collide.";
            positions::namespaces_do_not_touch_each_other ["checkpoints 5", "M6"]
                "Checkpoints are isolated between namespaces.";
            positions::positions_outlast_leases ["checkpoints 6"]
                "Positions and fences are retained after all leases expire.";
            positions::positions_survive_a_restart ["checkpoints 6", "E20"]
                "Positions and fences survive a store restart.";
            positions::too_long_a_position_is_rejected ["checkpoints 7", "B5"]
                "A position at the size limit is accepted, and a longer one is rejected.";
            positions::a_position_is_kept_as_it_is ["checkpoints 1", "B4"]
                "A position is loaded exactly as it was saved.";
            positions::connections_name_their_store ["checkpoints store"]
                "The store ID is the same for all connections to a namespace, and differs \
                 between namespaces.";
            deletion::a_deletion_spares_newer_claims ["checkpoints 9", "N5"]
                "If the store deletes checkpoints, it keeps one that a higher token has claimed, and \
                 treats a deleted one as never claimed.";
            listing::every_claimed_keyspace_is_listed ["checkpoints 10"]
                "If the store lists checkpoint keyspaces, it includes all of the group's under \
                 their exact names, and none of another group's.";
            time::connections_share_a_clock ["checkpoints 8"]
                "If the store reports its time, all connections read the same advancing clock, in \
                 Unix milliseconds.";
            time::intact_since_is_stable ["checkpoints 8"]
                "If the store reports its time, writes and new connections do not change \
                 `intact_since`.";
            time::intact_since_covers_lost_writes ["checkpoints 8", "I1"]
                "If the store reports its time, data loss moves `intact_since` past the lost writes.";
            model::random_calls_match_the_model ["checkpoints 1", "checkpoints 2", "checkpoints 3", "checkpoints 4", "checkpoints 5"]
                "A random sequence of calls returns the same results as a reference model.";
        }
    };
}

__checkpoints_checks! { crate::macros::table, checkpoints, dyn CheckpointStore }
