//! Lock backend flaws and the checks that must catch them.

mod saboteur;

use coordinator_conformance::lock::CHECKS;

use self::saboteur::sabotaged;

crate::saboteurs! {
    "lock":
    /// The control case, which shows that the wrapper itself causes no failures.
    a_correct_wrapper_passes = Nothing => [];
    /// Checks and acquires the key non-atomically.
    concurrent_claims_both_win = GrantsInARace => [of_many_claims_at_once_one_is_granted];
    /// Treats the holder's second claim as a retry of its first.
    a_holder_gets_a_second_grant = OwnClaimsAreOne => [
        a_rival_is_refused_and_told_who_holds,
        a_turn_is_for_one_claim,
        random_calls_match_the_model,
        tokens_rise_over_expiry,
        who_asks_with_another_claim_is_served,
    ];
    /// Grants a held key to any client.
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
    /// Expires leases early.
    grants_end_early = EndsEarly => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        a_ttl_out_of_bounds_is_rejected,
        asking_again_prolongs_nothing,
        random_calls_match_the_model,
    ];
    /// Extends a lease by less than its TTL on renewal.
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
        a_release_with_the_identity_hands_off,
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
        a_release_with_the_identity_hands_off,
        tokens_rise_over_a_loss_of_memory,
        tokens_rise_over_lost_writes,
    ];
    /// Ignores the floor.
    the_floor_is_ignored = FloorIgnored => [tokens_exceed_the_floor];
    /// Accepts any floor.
    any_floor_is_accepted = FloorBelieved => [a_floor_from_far_ahead_is_ignored];
    /// Loses its leases when it restarts.
    a_restart_loses_data = RestartForgets => [tokens_rise_over_a_restart];
    /// Issues a new grant when a claim is retried.
    a_retry_is_a_second_grant = RetryIsNew => [
        asking_again_is_the_same_grant,
        asking_again_prolongs_nothing,
        random_calls_match_the_model,
    ];
    /// Extends the grant on a retry.
    a_retry_extends_the_lease = RetryProlongs => [asking_again_prolongs_nothing];
    /// Allows a released claim to be reused.
    a_released_claim_comes_back = ReleasedComesBack => [
        a_released_claim_is_never_granted_again,
        random_calls_match_the_model,
    ];
    /// Identifies a claim by owner and number, ignoring the instance.
    a_restart_is_taken_for_a_retry = ForgetsInstance => [
        a_new_process_under_an_old_name_claims_anew,
        random_calls_match_the_model,
    ];
    /// Leaves the key locked when a call is canceled.
    a_dropped_call_strands_the_key = StrandsDropped => [a_dropped_acquire_can_be_withdrawn];
    /// Ignores the token when renewing.
    any_token_renews = RenewsAnyToken => [
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
    ];
    /// Revives an expired lease if the key is free.
    a_late_renewal_revives = RenewRevives => [an_expired_grant_is_not_renewed];
    /// Accepts a renewal that is up to 0.4 s late, unless a read has already observed the expiry.
    a_renewal_in_a_grace_period_revives = RenewsInGrace => [an_expired_grant_is_not_renewed];
    /// Returns `Released` for a release that arrives up to 0.4 s after expiry.
    a_release_in_a_grace_period_succeeds = ReleasesInGrace => [an_expired_grant_is_not_renewed];
    /// Returns the expired grant for a retry that arrives up to 0.4 s after expiry.
    a_retry_in_a_grace_period_revives = RegrantsInGrace => [an_expired_grant_is_not_renewed];
    /// Returns `Renewed` to a superseded holder.
    a_superseded_holder_renews = RenewsSuperseded => [
        a_new_process_under_an_old_name_claims_anew,
        a_superseded_grant_is_not_renewed,
        an_older_holder_does_not_register_over_a_newer,
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
    ];
    /// Ignores the token when releasing.
    a_stale_release_frees = AnyReleaseFrees => [
        a_stale_token_releases_nothing,
        random_calls_match_the_model,
    ];
    /// Blocks in `acquire` until the holder's lease has almost expired.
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
    /// Returns `Released` but keeps the lease.
    a_release_is_lost = LostRelease => [
        a_dropped_acquire_can_be_withdrawn,
        a_floor_from_far_ahead_is_ignored,
        a_handoff_ends_with_its_identity,
        a_holder_registers_again_after_a_loss_of_memory,
        a_lease_is_not_kept_for_long,
        a_lease_kept_for_a_successor_is_its,
        a_new_process_under_an_old_name_claims_anew,
        a_release_after_a_loss_is_answered,
        a_release_frees_at_once,
        a_release_with_the_identity_hands_off,
        a_release_without_the_identity_ends_no_quarantine,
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
    /// Returns an error when a lost lease is released.
    a_late_release_is_an_error = LateReleaseFails => [
        a_release_after_a_loss_is_answered,
        a_stale_token_releases_nothing,
        an_expired_grant_is_not_renewed,
        random_calls_match_the_model,
    ];
    /// Doesn't let the successor acquire the lease that was reserved for it.
    a_successor_is_refused = SuccessorRefused => [a_lease_kept_for_a_successor_is_its];
    /// Reserves a lease forever for a successor that never claims it.
    a_reservation_never_expires = KeptForEver => [a_lease_is_not_kept_for_long];
    /// Reports holders that never existed.
    a_holder_is_guessed = GuessesHolder => [
        a_cut_client_is_not_answered,
        a_ttl_out_of_bounds_is_rejected,
        namespaces_do_not_touch_each_other,
        only_the_grant_itself_is_renewed,
        random_calls_match_the_model,
        the_holder_is_told_truly,
    ];
    /// Overstates the time remaining on a lease.
    free_in_is_too_long = FreeInTooLong => [a_lease_is_said_to_last_no_longer_than_its_ttl];
    /// Advertises the `wakes` capability, but never wakes waiters.
    waiters_are_never_woken = NeverWakes => [
        a_turn_that_is_not_taken_passes_on,
        a_waiter_is_woken_by_a_release,
        many_waiters_are_served_in_order,
        waiters_are_served_in_order,
        who_asks_with_another_claim_is_served,
    ];
    /// Keeps the lease reserved for a full TTL if a woken waiter never acquires it.
    a_turn_lasts_a_ttl = TurnsLast => [
        a_turn_that_is_not_taken_passes_on,
        who_asks_with_another_claim_is_served,
    ];
    /// Renews leases sequentially.
    renewals_wait_for_each_other = RenewsOneByOne => [thousands_of_leases_are_kept];
    /// Drops a single lease under load, so retrying the check would hide the bug.
    one_lease_of_thousands_is_lost_once = LosesOneLease => [thousands_of_leases_are_kept];
    /// Keeps losing leases under load, in a fixture that expects `Skip::TooSlow`.
    lost_leases_are_not_excused_as_slowness = LosesLeases => [thousands_of_leases_are_kept];
    /// Treats a runtime shutdown as a process exit.
    a_lease_ends_with_a_runtime = EndsWithRuntime => [a_lease_outlives_the_runtime_of_its_holder];
    /// Wakes the latest waiter first.
    the_latest_waiter_is_served_first = LatestFirst => [
        a_turn_is_for_one_claim,
        many_waiters_are_served_in_order,
        waiters_are_served_in_order,
    ];
    /// Acquires the lease on behalf of a client that is only waiting for it.
    a_wait_takes_the_lease = WaitTakes => [
        a_waiter_is_woken_by_a_release,
        hints_grant_nothing,
    ];
    /// Skips the quarantine after losing its data.
    grants_skip_quarantine = NoQuarantine => [
        a_holder_registers_again_after_a_loss_of_memory,
        a_release_without_the_identity_ends_no_quarantine,
        a_store_that_forgot_grants_nothing_at_first,
        an_older_holder_does_not_register_over_a_newer,
        tokens_rise_over_lost_writes,
    ];
    /// Returns no identity from renewals, like a backend that keeps the default methods.
    a_backend_without_handoffs_passes = NoHandoffs => [];
    /// Ends a key's quarantine on any release that follows a renewal.
    any_release_hands_off = AnyReleaseHandsOff => [a_release_without_the_identity_ends_no_quarantine];
    /// Accepts an identity from before the latest data loss.
    an_earlier_identity_hands_off = EarlierIdentityHandsOff => [
        a_release_without_the_identity_ends_no_quarantine,
    ];
    /// Returns an identity from renewals, but ignores it in releases.
    the_identity_is_ignored = IdentityIgnored => [a_release_with_the_identity_hands_off];
    /// Ends the quarantine of every key when one is handed off.
    a_handoff_frees_other_keys = HandoffFreesOthers => [a_release_with_the_identity_hands_off];
    /// Exempts a key from later quarantines too.
    a_handoff_outlives_its_identity = HandoffLasts => [a_handoff_ends_with_its_identity];
    /// Never lets holders restore their leases.
    a_holder_cannot_register_again = NoRegistration => [
        a_holder_registers_again_after_a_loss_of_memory,
        an_older_holder_does_not_register_over_a_newer,
    ];
    /// Lets any previous holder restore its lease.
    any_old_holder_registers = RegistersAnyone => [an_older_holder_does_not_register_over_a_newer];
    /// Lets a holder restore a lease outside its trust window.
    untrusted_leases_are_restored = RegistersUntrusted => [a_grant_without_trust_does_not_register];
    /// Returns `Unavailable` but executes the request.
    unavailable_requests_take_effect = DoesTheUnavailable => [a_cut_client_is_not_answered];
    /// Treats keys as case-insensitive.
    keys_fold_case = KeysFold => [keys_do_not_touch_each_other];
    /// Does not isolate namespaces.
    namespaces_are_not_isolated = OneNamespace => [
        connections_name_their_store,
        namespaces_do_not_touch_each_other,
    ];
    /// Reports a different store ID for each connection.
    store_ids_differ_between_connections = StoresAreConnections => [connections_name_their_store];
    /// Sanitizes malformed keys instead of rejecting them.
    invalid_keys_are_accepted = TakesAnyKey => [
        a_malformed_key_is_rejected,
        keys_do_not_touch_each_other,
    ];
    /// Clamps out-of-range TTLs instead of rejecting them.
    invalid_ttls_are_accepted = TakesAnyTtl => [a_ttl_out_of_bounds_is_rejected];
    /// Shortens the initial TTL by 10%.
    grants_are_10_percent_short = Grant10Short => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        random_calls_match_the_model,
    ];
    /// Shortens the initial TTL by 15%.
    grants_are_15_percent_short = Grant15Short => [
        a_grant_lasts_its_whole_ttl,
        a_lease_outlives_the_runtime_of_its_holder,
        random_calls_match_the_model,
    ];
    /// Rounds the initial TTL down to a multiple of 100 ms.
    grant_ttls_are_rounded_down = GrantInTenths => [
        a_grant_lasts_its_whole_ttl,
        asking_again_prolongs_nothing,
    ];
    /// Shortens the renewal TTL by 10%.
    renewals_are_10_percent_short = Renewal10Short => [a_renewal_lasts_a_whole_ttl];
    /// Shortens the renewal TTL by 15%.
    renewals_are_15_percent_short = Renewal15Short => [a_renewal_lasts_a_whole_ttl];
    /// Rounds the renewal TTL down to a multiple of 100 ms.
    renewal_ttls_are_rounded_down = RenewalInTenths => [a_renewal_lasts_a_whole_ttl];
    /// Uses a plain counter for tokens.
    tokens_ignore_the_clock = TokensCount => [tokens_follow_the_clock];
    /// Reports the holders of a batch in reverse order.
    a_batch_is_reordered = ReversesBatches => [a_batch_reports_each_holder];
    /// Only watches the first of several keys.
    one_of_several_keys_is_watched = WatchesFirstKey => [a_release_ends_a_wait_for_several_keys];
    /// Reports every key as vacated, without checking or changing any.
    vacating_does_nothing = VacatesNothing => [
        a_vacated_key_is_not_restored,
        nothing_is_vacated_during_a_quarantine,
        vacating_spares_held_keys,
    ];
}

crate::in_real_time! {
    Grant10Short => a_grant_lasts_its_whole_ttl, "lock 2", "whole TTL";
    Grant15Short => a_grant_lasts_its_whole_ttl, "lock 2", "whole TTL";
    GrantInTenths => a_grant_lasts_its_whole_ttl, "lock 2", "whole TTL";
    Renewal10Short => a_renewal_lasts_a_whole_ttl, "lock 2", "whole TTL";
    Renewal15Short => a_renewal_lasts_a_whole_ttl, "lock 2", "whole TTL";
    RenewalInTenths => a_renewal_lasts_a_whole_ttl, "lock 2", "whole TTL";
    TokensCount => tokens_follow_the_clock, "lock 3", "store's clock";
    RepeatsAfterExpiry => tokens_rise_over_expiry, "lock 3", "a token above";
    FloorIgnored => tokens_exceed_the_floor, "lock 3", "passing a floor";
    RenewRevives => an_expired_grant_is_not_renewed, "lock 5", "`renew` of";
    RenewsInGrace => an_expired_grant_is_not_renewed, "lock 5", "`renew` of";
    ReleasesInGrace => an_expired_grant_is_not_renewed, "lock 5", "`release` of";
    RegrantsInGrace => an_expired_grant_is_not_renewed, "lock 5", "a token above";
    RenewsAnyToken => only_the_grant_itself_is_renewed, "lock 5", "`renew` of";
    GrantsInARace => of_many_claims_at_once_one_is_granted, "lock 1", "one grant";
}
