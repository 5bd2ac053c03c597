//! The flaws of a lock backend, each with the checks that must catch it.

mod saboteur;

use coordinator_conformance::lock::CHECKS;

use self::saboteur::sabotaged;

crate::saboteurs! {
    "lock":
    /// Has no flaw. Shows that the others fail because of their flaws, not because of the wrapper.
    an_honest_go_between_is_not_rejected = Nothing => [];
    /// Checks whether the key is free first, and takes it later.
    two_claims_at_once_both_win = GrantsInARace => [of_many_claims_at_once_one_is_granted];
    /// Treats the holder's second claim as its first.
    a_holder_gets_a_second_grant = OwnClaimsAreOne => [
        a_rival_is_refused_and_told_who_holds,
        a_turn_is_for_one_claim,
        random_calls_match_the_model,
        tokens_rise_over_expiry,
        who_asks_with_another_claim_is_served,
    ];
    /// Grants a held key to whoever asks for it.
    a_held_key_is_granted_again = TwoHolders => [
        a_grant_lasts_its_whole_ttl,
        a_holder_registers_again_after_a_loss_of_memory,
        a_lease_is_said_to_last_no_longer_than_its_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        a_new_process_under_an_old_name_claims_anew,
        a_renewal_lasts_a_whole_ttl,
        a_rival_is_refused_and_told_who_holds,
        a_stale_token_releases_nothing,
        a_superseded_grant_is_not_renewed,
        acquire_waits_for_no_holder,
        keys_do_not_touch_each_other,
        of_many_claims_at_once_one_is_granted,
        random_calls_match_the_model,
        tokens_rise_over_a_restart,
        tokens_rise_over_expiry,
    ];
    /// Lets a grant end before its TTL.
    grants_end_early = EndsEarly => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        a_ttl_out_of_bounds_is_rejected,
        asking_again_prolongs_nothing,
        random_calls_match_the_model,
    ];
    /// Renews for less than a TTL.
    renewals_end_early = RenewsForLess => [
        a_renewal_lasts_a_whole_ttl,
        random_calls_match_the_model,
    ];
    /// Gives every lease the maximum TTL.
    the_ttl_is_ignored = TtlIgnored => [
        a_lease_is_said_to_last_no_longer_than_its_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        a_release_after_a_loss_is_answered,
        a_silent_holder_loses_its_lease,
        a_stale_token_releases_nothing,
        a_superseded_grant_is_not_renewed,
        an_expired_grant_is_not_renewed,
        random_calls_match_the_model,
        the_holder_is_told_truly,
        tokens_rise_over_expiry,
    ];
    /// Reuses the token of a released grant.
    tokens_repeat_after_a_release = RepeatsAfterRelease => [
        a_floor_from_far_ahead_is_ignored,
        a_holder_registers_again_after_a_loss_of_memory,
        a_lease_is_not_kept_for_long,
        a_lease_kept_for_a_successor_is_its,
        a_new_process_under_an_old_name_claims_anew,
        a_released_claim_is_never_granted_again,
        random_calls_match_the_model,
        tokens_exceed_the_floor,
        tokens_follow_the_clock,
        tokens_rise_over_a_loss_of_memory,
        tokens_rise_over_a_restart,
        tokens_rise_over_releases,
    ];
    /// Reuses the token of an expired grant.
    tokens_repeat_after_an_expiry = RepeatsAfterExpiry => [
        a_stale_token_releases_nothing,
        an_expired_grant_is_not_renewed,
        random_calls_match_the_model,
        tokens_rise_over_expiry,
    ];
    /// Reuses the token of a grant that the store lost.
    tokens_repeat_after_a_loss = RepeatsAfterLoss => [
        a_holder_registers_again_after_a_loss_of_memory,
        tokens_rise_over_a_loss_of_memory,
        tokens_rise_over_lost_writes,
    ];
    /// Ignores the floor.
    the_floor_is_ignored = FloorIgnored => [tokens_exceed_the_floor];
    /// Accepts any floor.
    any_floor_is_believed = FloorBelieved => [a_floor_from_far_ahead_is_ignored];
    /// Loses its leases when it restarts.
    a_restart_forgets = RestartForgets => [tokens_rise_over_a_restart];
    /// Makes a new grant on a retry.
    a_retry_is_a_second_grant = RetryIsNew => [
        asking_again_is_the_same_grant,
        asking_again_prolongs_nothing,
        random_calls_match_the_model,
    ];
    /// Extends the grant on a retry.
    a_retry_prolongs = RetryProlongs => [asking_again_prolongs_nothing];
    /// Grants a claim again that was released.
    a_released_claim_comes_back = ReleasedComesBack => [
        a_released_claim_is_never_granted_again,
        random_calls_match_the_model,
    ];
    /// Identifies a claim by owner and number, ignoring the instance.
    a_restart_is_taken_for_a_retry = ForgetsInstance => [
        a_new_process_under_an_old_name_claims_anew,
        random_calls_match_the_model,
    ];
    /// Leaves a key behind, locked, when a call is dropped.
    a_dropped_call_strands_the_key = StrandsDropped => [a_dropped_acquire_can_be_withdrawn];
    /// Renews whatever token it is given.
    any_token_renews = RenewsAnyToken => [
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
    ];
    /// Revives an expired grant, if nobody has the key.
    a_late_renewal_revives = RenewRevives => [an_expired_grant_is_not_renewed];
    /// Accepts a renewal that is up to 0.4 s late, unless the expiry has been read.
    a_renewal_in_a_grace_period_revives = RenewsInGrace => [an_expired_grant_is_not_renewed];
    /// Likewise answers `Released` to a late release.
    a_release_in_a_grace_period_succeeds = ReleasesInGrace => [an_expired_grant_is_not_renewed];
    /// Likewise returns the expired grant to a late retry of its claim.
    a_retry_in_a_grace_period_revives = RegrantsInGrace => [an_expired_grant_is_not_renewed];
    /// Answers `Renewed` to a superseded holder.
    a_superseded_holder_renews = RenewsSuperseded => [
        a_new_process_under_an_old_name_claims_anew,
        a_superseded_grant_is_not_renewed,
        an_older_holder_does_not_register_over_a_newer,
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
    ];
    /// Frees the key, whatever token is given.
    a_stale_release_frees = AnyReleaseFrees => [
        a_stale_token_releases_nothing,
        random_calls_match_the_model,
    ];
    /// Answers only when the holder is done, or nearly.
    a_claim_waits = AcquireWaits => [
        a_holder_registers_again_after_a_loss_of_memory,
        a_lease_is_said_to_last_no_longer_than_its_ttl,
        a_new_process_under_an_old_name_claims_anew,
        a_rival_is_refused_and_told_who_holds,
        acquire_waits_for_no_holder,
        keys_do_not_touch_each_other,
        of_many_claims_at_once_one_is_granted,
        tokens_rise_over_a_restart,
    ];
    /// Answers `Released`, but keeps the lease.
    a_release_is_lost = LostRelease => [
        a_dropped_acquire_can_be_withdrawn,
        a_floor_from_far_ahead_is_ignored,
        a_holder_registers_again_after_a_loss_of_memory,
        a_lease_is_not_kept_for_long,
        a_lease_kept_for_a_successor_is_its,
        a_new_process_under_an_old_name_claims_anew,
        a_release_after_a_loss_is_answered,
        a_release_frees_at_once,
        a_released_claim_is_never_granted_again,
        a_stale_token_releases_nothing,
        a_turn_is_for_one_claim,
        a_turn_that_is_not_taken_passes_on,
        a_waiter_is_woken_by_a_release,
        an_older_holder_does_not_register_over_a_newer,
        hints_grant_nothing,
        keys_do_not_touch_each_other,
        many_waiters_are_served_in_order,
        namespaces_do_not_touch_each_other,
        random_calls_match_the_model,
        the_holder_is_told_truly,
        tokens_exceed_the_floor,
        tokens_follow_the_clock,
        tokens_rise_over_a_restart,
        tokens_rise_over_lost_writes,
        tokens_rise_over_releases,
        waiters_are_served_in_order,
        who_asks_with_another_claim_is_served,
    ];
    /// Refuses a release that comes after a loss.
    a_late_release_is_an_error = LateReleaseFails => [
        a_release_after_a_loss_is_answered,
        a_stale_token_releases_nothing,
        an_expired_grant_is_not_renewed,
        random_calls_match_the_model,
    ];
    /// Refuses a reserved lease to the successor that it is reserved for.
    a_successor_is_refused = SuccessorRefused => [a_lease_kept_for_a_successor_is_its];
    /// Reserves a lease forever for a successor that never claims it.
    a_lease_is_kept_for_ever = KeptForEver => [a_lease_is_not_kept_for_long];
    /// Reports holders that never existed.
    a_holder_is_guessed = GuessesHolder => [
        a_cut_client_is_not_answered,
        a_ttl_out_of_bounds_is_rejected,
        namespaces_do_not_touch_each_other,
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
        the_holder_is_told_truly,
    ];
    /// Says that leases last longer than they do.
    free_in_is_too_long = FreeInTooLong => [a_lease_is_said_to_last_no_longer_than_its_ttl];
    /// Declares that it wakes waiters, but does not.
    nobody_is_woken = NeverWakes => [
        a_turn_that_is_not_taken_passes_on,
        a_waiter_is_woken_by_a_release,
        many_waiters_are_served_in_order,
        waiters_are_served_in_order,
        who_asks_with_another_claim_is_served,
    ];
    /// Keeps an unused turn for as long as a lease.
    a_turn_lasts_a_ttl = TurnsLast => [
        a_turn_that_is_not_taken_passes_on,
        who_asks_with_another_claim_is_served,
    ];
    /// Renews leases sequentially.
    renewals_wait_for_each_other = RenewsOneByOne => [thousands_of_leases_are_kept];
    /// Loses one of thousands of leases, once. A second attempt would pass.
    one_lease_of_thousands_is_lost_once = LosesOneLease => [thousands_of_leases_are_kept];
    /// Keeps losing leases under load, in a fixture that expects `Skip::TooSlow`.
    lost_leases_are_not_excused_as_slowness = LosesLeases => [thousands_of_leases_are_kept];
    /// Treats the shutdown of the holder's async runtime as the end of its process.
    a_lease_ends_with_a_runtime = EndsWithRuntime => [a_lease_outlives_the_runtime_of_its_holder];
    /// Wakes the latest waiter first.
    the_latest_waiter_is_served_first = LatestFirst => [
        a_turn_is_for_one_claim,
        many_waiters_are_served_in_order,
        waiters_are_served_in_order,
    ];
    /// Acquires the lease for a client that only waits.
    a_wait_takes_the_lease = WaitTakes => [
        a_waiter_is_woken_by_a_release,
        hints_grant_nothing,
    ];
    /// Skips the quarantine after losing its data.
    a_store_that_forgot_grants = NoQuarantine => [
        a_holder_registers_again_after_a_loss_of_memory,
        a_store_that_forgot_grants_nothing_at_first,
        an_older_holder_does_not_register_over_a_newer,
        tokens_rise_over_lost_writes,
    ];
    /// Lets no holder register again.
    a_holder_cannot_register_again = NoRegistration => [
        a_holder_registers_again_after_a_loss_of_memory,
        an_older_holder_does_not_register_over_a_newer,
    ];
    /// Registers any old holder again.
    any_old_holder_registers = RegistersAnyone => [an_older_holder_does_not_register_over_a_newer];
    /// Also registers a holder that does not trust its grant.
    trust_is_not_asked_for = RegistersUntrusted => [a_grant_without_trust_does_not_register];
    /// Answers `Unavailable`, but executes the request.
    what_was_unavailable_happened = DoesTheUnavailable => [a_cut_client_is_not_answered];
    /// Ignores the case of keys.
    keys_fold_case = KeysFold => [keys_do_not_touch_each_other];
    /// Does not isolate namespaces.
    namespaces_are_one = OneNamespace => [
        connections_name_their_store,
        namespaces_do_not_touch_each_other,
    ];
    /// Reports a different store id for each connection.
    each_connection_is_a_store = StoresAreConnections => [connections_name_their_store];
    /// Repairs malformed keys instead of rejecting them.
    any_key_is_taken = TakesAnyKey => [
        a_malformed_key_is_rejected,
        keys_do_not_touch_each_other,
    ];
    /// Repairs invalid TTLs instead of rejecting them.
    any_ttl_is_taken = TakesAnyTtl => [a_ttl_out_of_bounds_is_rejected];
    /// Takes 10 % off the TTL of a grant.
    grants_are_10_percent_short = Grant10Short => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        random_calls_match_the_model,
    ];
    /// Takes 15 % off the TTL of a grant.
    grants_are_15_percent_short = Grant15Short => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        random_calls_match_the_model,
    ];
    /// Cuts the TTL of a grant to whole tenths of a second.
    grants_are_cut_to_tenths = GrantInTenths => [
        a_grant_lasts_its_whole_ttl,
        asking_again_prolongs_nothing,
    ];
    /// Takes 10 % off the TTL of a renewal.
    renewals_are_10_percent_short = Renewal10Short => [a_renewal_lasts_a_whole_ttl];
    /// Takes 15 % off the TTL of a renewal.
    renewals_are_15_percent_short = Renewal15Short => [a_renewal_lasts_a_whole_ttl];
    /// Cuts the TTL of a renewal to whole tenths of a second.
    renewals_are_cut_to_tenths = RenewalInTenths => [a_renewal_lasts_a_whole_ttl];
    /// Counts the tokens of a key from 1, without the clock.
    tokens_only_count = TokensCount => [tokens_follow_the_clock];
}

crate::in_real_time! {
    Grant10Short => a_grant_lasts_its_whole_ttl, "lock 2", "whole ttl";
    Grant15Short => a_grant_lasts_its_whole_ttl, "lock 2", "whole ttl";
    GrantInTenths => a_grant_lasts_its_whole_ttl, "lock 2", "whole ttl";
    Renewal10Short => a_renewal_lasts_a_whole_ttl, "lock 2", "whole ttl";
    Renewal15Short => a_renewal_lasts_a_whole_ttl, "lock 2", "whole ttl";
    RenewalInTenths => a_renewal_lasts_a_whole_ttl, "lock 2", "whole ttl";
    TokensCount => tokens_follow_the_clock, "lock 3", "store's clock";
    RepeatsAfterExpiry => tokens_rise_over_expiry, "lock 3", "a token above";
    FloorIgnored => tokens_exceed_the_floor, "lock 3", "floor that the caller";
    RenewRevives => an_expired_grant_is_not_renewed, "lock 5", "`renew` of";
    RenewsInGrace => an_expired_grant_is_not_renewed, "lock 5", "`renew` of";
    ReleasesInGrace => an_expired_grant_is_not_renewed, "lock 5", "`release` of";
    RegrantsInGrace => an_expired_grant_is_not_renewed, "lock 5", "a token above";
    RenewsAnyToken => only_the_grant_itself_is_renewed, "lock 5", "`renew` of";
    GrantsInARace => of_many_claims_at_once_one_is_granted, "lock 1", "one grant";
}
