//! Sabotaged lock backends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use coordinator_conformance::lock::CHECKS;
use coordinator_conformance::{Fixture, Skip};
use coordinator_core::trust::{MAX_TTL, MIN_TTL};
use coordinator_core::{
    Acquisition, Claim, ClaimId, FencingToken, Holder, Key, LockBackend, LockCapabilities,
    LockError, MemberId, Release, Renewal, StoreId, async_trait,
};
use tokio::time::{Instant, sleep};

use crate::harness::{LazyExpiry, Overlap, percent, whole_tenths};
use crate::support::{Defects, Stores};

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

fn sabotaged(flaw: Flaw) -> (Fixture<dyn LockBackend>, Stores) {
    let stores = Stores::defective(Defects {
        trusts_empty: flaw == Flaw::NoQuarantine,
        forgets_in_restarts: flaw == Flaw::RestartForgets,
        one_namespace: flaw == Flaw::OneNamespace,
    });
    let (connections, notes) = (stores.clone(), Mutex::new(BTreeMap::new()));
    let fixture: Fixture<dyn LockBackend> = Fixture::shared(async move |namespace: &str| {
        let mut notes = notes.lock().unwrap();
        let notes: &Arc<Notes> = notes.entry(namespace.to_owned()).or_default();
        let locks: Arc<dyn LockBackend> = Arc::new(Saboteur {
            flaw,
            inner: connections.connect(namespace).locks?,
            aside: connections.connect_aside(namespace).locks?,
            stores: connections.clone(),
            namespace: namespace.to_owned(),
            number: notes.connections.fetch_add(1, Ordering::SeqCst),
            notes: Arc::clone(notes),
        });
        Some(locks)
    });
    // This skip must excuse no flaw except slowness itself.
    let too_slow = (flaw != Flaw::RenewsOneByOne).then_some(Skip::TooSlow);
    (fixture.expect_skips(too_slow), stores)
}

/// The state that the saboteurs of one namespace share.
#[derive(Debug, Default)]
struct Notes {
    connections: AtomicU64,
    overlap: Overlap,
    keys: Mutex<BTreeMap<Key, Note>>,
    stuck: Mutex<BTreeSet<Key>>,
    /// Grants whose runtime has ended.
    ended: Mutex<BTreeMap<Key, (Claim, FencingToken)>>,
    renewing: tokio::sync::Mutex<()>,
    renewals: AtomicU64,
    expiry: LazyExpiry,
}

/// The saboteurs' state of one key.
#[derive(Debug, Default, Clone)]
struct Note {
    /// The last grant: its claim, and its real token.
    grant: Option<(Claim, FencingToken)>,
    /// The token that was reported for it.
    reported: Option<FencingToken>,
    released: bool,
    losses: usize,
    kept: Option<(MemberId, Instant)>,
    waiting: Option<Claim>,
    /// The claim that was woken last, and when.
    turn: Option<(Claim, Instant)>,
}

struct Saboteur {
    flaw: Flaw,
    inner: Arc<dyn LockBackend>,
    aside: Arc<dyn LockBackend>,
    stores: Stores,
    namespace: String,
    number: u64,
    notes: Arc<Notes>,
}

/// Records the shutdown of the runtime that a grant was made on.
struct Ends {
    notes: Arc<Notes>,
    claim: Claim,
    token: FencingToken,
}

impl Drop for Ends {
    fn drop(&mut self) {
        let grant = (self.claim.clone(), self.token);
        let mut ended = self.notes.ended.lock().unwrap();
        ended.insert(self.claim.key.clone(), grant);
    }
}

/// Leaves the key locked if the call is dropped.
struct LockLeak<'a>(&'a Saboteur, Option<Key>);

impl Drop for LockLeak<'_> {
    fn drop(&mut self) {
        if let Some(key) = self.1.take() {
            self.0.notes.stuck.lock().unwrap().insert(key);
        }
    }
}

impl Saboteur {
    fn keys(&self) -> MutexGuard<'_, BTreeMap<Key, Note>> {
        self.notes
            .keys
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, key: &Key) -> Note {
        self.keys().get(key).cloned().unwrap_or_default()
    }

    fn change(&self, key: &Key, change: impl FnOnce(&mut Note)) {
        change(self.keys().entry(key.clone()).or_default());
    }

    /// Alters the request before it is forwarded.
    fn distort(&self, claim: &Claim) -> Claim {
        let mut claim = claim.clone();
        let allowed = (MIN_TTL..=MAX_TTL).contains(&claim.ttl);
        match self.flaw {
            Flaw::EndsEarly => claim.ttl = claim.ttl * 7 / 10,
            Flaw::TtlIgnored if allowed => claim.ttl = MAX_TTL,
            Flaw::TakesAnyTtl => claim.ttl = claim.ttl.clamp(MIN_TTL, MAX_TTL),
            Flaw::FloorIgnored => claim.floor = None,
            _ => {}
        }
        claim.key = self.distort_key(&claim.key);
        claim
    }

    fn distort_key(&self, key: &Key) -> Key {
        match self.flaw {
            Flaw::KeysFold => Key::new(key.as_str().to_lowercase()),
            Flaw::TakesAnyKey => {
                let start: String = key.as_str().chars().take(3_000).collect();
                Key::new(if start.is_empty() {
                    "none".into()
                } else {
                    start
                })
            }
            _ => key.clone(),
        }
    }

    /// Converts a real token to the reported one.
    fn report(&self, claim: &Claim, token: FencingToken) -> FencingToken {
        let losses = self.stores.losses(&self.namespace);
        let before = self.note(&claim.key);
        let same = before
            .grant
            .as_ref()
            .is_some_and(|(_, known)| *known == token);
        let repeats = match self.flaw {
            Flaw::RepeatsAfterRelease => before.released,
            Flaw::RepeatsAfterExpiry => !before.released && losses == before.losses,
            Flaw::RepeatsAfterLoss => losses > before.losses,
            _ => false,
        };
        let floor = claim.floor.filter(|_| self.flaw == Flaw::FloorBelieved);
        let reported = match before.reported {
            Some(reported) if same || repeats => reported,
            last if self.flaw == Flaw::TokensCount => {
                let floor = claim.floor.filter(|floor| *floor < token);
                FencingToken::new(last.max(floor).map_or(0, FencingToken::get) + 1)
            }
            _ => floor.map_or(token, |floor| token.max(FencingToken::new(floor.get() | 1))),
        };
        self.change(&claim.key, |note| {
            note.grant = Some((claim.clone(), token));
            note.reported = Some(reported);
            note.released = false;
            note.losses = losses;
        });
        reported
    }

    /// Converts a reported token to the real one.
    fn truth(&self, key: &Key, reported: FencingToken) -> FencingToken {
        let note = self.note(key);
        match note.grant {
            Some((_, token)) if note.reported == Some(reported) => token,
            _ => reported,
        }
    }

    fn report_holder(&self, key: &Key, mut holder: Holder) -> Holder {
        let note = self.note(key);
        if let (Some((_, token)), Some(reported)) = (note.grant, note.reported)
            && token == holder.token
        {
            holder.token = reported;
        }
        if self.flaw == Flaw::FreeInTooLong {
            holder.free_in = holder.free_in.map(|span| span * 2);
        }
        holder
    }

    /// Whether this is the key's last grant, and has expired unnoticed a moment ago.
    fn is_in_grace(&self, key: &Key, token: FencingToken) -> bool {
        let note = self.note(key);
        note.reported == Some(token)
            && !note.released
            && self.notes.expiry.is_in_grace(key.as_str())
    }

    /// Copies the claim with a different claim id.
    fn anew(claim: &Claim) -> Claim {
        let mut claim = claim.clone();
        claim.id = ClaimId::new(claim.id.get() + 1_000_000 + u64::from(claim.ttl.subsec_nanos()));
        claim
    }

    /// Alters the answer to a claim that the store refused.
    async fn distort_refusal(&self, claim: &Claim, holder: Holder, raced: bool) -> Acquisition {
        let own = holder.instance == claim.instance;
        let note = self.note(&claim.key);
        let first = note.grant.map(|(first, _)| (first.owner, first.id));
        let next = FencingToken::new(holder.token.get() + 1);
        match self.flaw {
            Flaw::GrantsInARace if raced => Acquisition::Granted(next),
            Flaw::OwnClaimsAreOne if own => Acquisition::Granted(holder.token),
            Flaw::TwoHolders if !own => Acquisition::Granted(next),
            Flaw::ForgetsInstance if first == Some((claim.owner.clone(), claim.id)) => {
                Acquisition::Granted(holder.token)
            }
            Flaw::AcquireWaits => {
                sleep(holder.free_in.unwrap_or_default() * 9 / 10).await;
                Acquisition::HeldBy(holder)
            }
            _ => Acquisition::HeldBy(self.report_holder(&claim.key, holder)),
        }
    }

    async fn distort_grant(&self, claim: &Claim, token: FencingToken) -> FencingToken {
        let known = self
            .note(&claim.key)
            .grant
            .is_some_and(|(_, known)| known == token);
        if !known {
            self.notes
                .expiry
                .extend(claim.key.as_str().into(), claim.ttl);
        }
        match self.flaw {
            Flaw::RetryProlongs if known => {
                let _renewed = self.inner.renew(claim, token).await;
            }
            Flaw::RetryIsNew if known => {
                let _released = self.inner.release(claim, token, None).await;
                let again = self.inner.acquire(&Self::anew(claim)).await;
                if let Ok(Acquisition::Granted(token)) = again {
                    return self.report(claim, token);
                }
            }
            _ => {}
        }
        self.report(claim, token)
    }

    async fn distort_loss(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        let holder = self.inner.holder(&claim.key).await?;
        let note = self.note(&claim.key);
        let forgot = self.stores.losses(&self.namespace) > 0;
        let yes = match (self.flaw, &holder) {
            (Flaw::RenewsAnyToken, Some(holder)) => holder.instance == claim.instance,
            (Flaw::RenewRevives, None) => {
                !note.released && note.grant.is_some_and(|(_, last)| last == token)
            }
            (Flaw::RenewsInGrace, None) => self.is_in_grace(&claim.key, token),
            (Flaw::RenewsSuperseded, Some(holder)) => holder.instance != claim.instance,
            (Flaw::RegistersAnyone, _) => forgot,
            _ => false,
        };
        Ok(if yes { Renewal::Renewed } else { Renewal::Lost })
    }
}

#[async_trait]
impl LockBackend for Saboteur {
    async fn acquire(&self, claim: &Claim) -> Result<Acquisition, LockError> {
        let mut claim = self.distort(claim);
        match self.flaw {
            Flaw::Grant10Short => claim.ttl = percent(claim.ttl, 90),
            Flaw::Grant15Short => claim.ttl = percent(claim.ttl, 85),
            Flaw::GrantInTenths => claim.ttl = whole_tenths(claim.ttl),
            _ => {}
        }
        let claim = &claim;
        let note = self.note(&claim.key);
        if let Some((last, token)) = &note.grant
            && self.flaw == Flaw::RegrantsInGrace
            && last == claim
            && self.is_in_grace(&claim.key, *token)
        {
            return Ok(Acquisition::Granted(*token));
        }
        if let Some((next, since)) = note.kept {
            let refuses = match self.flaw {
                Flaw::KeptForEver => claim.owner != next,
                Flaw::SuccessorRefused => since.elapsed() < Duration::from_secs(1),
                _ => false,
            };
            if refuses {
                let holder = Holder::new(next, claim.instance, FencingToken::new(1));
                return Ok(Acquisition::HeldBy(holder));
            }
        }
        if self.notes.stuck.lock().unwrap().contains(&claim.key) {
            let holder = Holder::new("nobody".into(), claim.instance, FencingToken::new(1));
            return Ok(Acquisition::HeldBy(holder));
        }
        let turn = note.turn.filter(|(called, since)| {
            (called.instance, called.id) != (claim.instance, claim.id)
                && since.elapsed() < called.ttl
        });
        if let Some((called, _)) = turn.filter(|_| self.flaw == Flaw::TurnsLast) {
            let holder = Holder::new(called.owner, called.instance, FencingToken::new(1));
            return Ok(Acquisition::HeldBy(holder));
        }
        self.change(&claim.key, |note| note.turn = None);
        let ended = self.notes.ended.lock().unwrap().remove(&claim.key);
        if let Some((dead, token)) = ended {
            self.inner.release(&dead, token, None).await?;
        }
        let mut leak = LockLeak(self, None);
        if self.flaw == Flaw::StrandsDropped {
            leak.1 = Some(claim.key.clone());
        }
        let (answer, raced) = self.notes.overlap.race(self.inner.acquire(claim)).await;
        leak.1 = None;
        match answer {
            Ok(Acquisition::Granted(token)) => {
                if self.flaw == Flaw::EndsWithRuntime {
                    let (notes, claim) = (Arc::clone(&self.notes), claim.clone());
                    let ends = Ends {
                        notes,
                        claim,
                        token,
                    };
                    tokio::spawn(async move {
                        let _ends = ends;
                        std::future::pending::<()>().await;
                    });
                }
                Ok(Acquisition::Granted(self.distort_grant(claim, token).await))
            }
            Ok(Acquisition::HeldBy(holder)) => Ok(self.distort_refusal(claim, holder, raced).await),
            Err(LockError::Rejected { .. }) if self.flaw == Flaw::ReleasedComesBack => {
                self.inner.acquire(&Self::anew(claim)).await
            }
            Err(LockError::Unavailable {
                operation,
                key,
                source,
            }) if self.flaw == Flaw::DoesTheUnavailable => {
                let _done = self.aside.acquire(claim).await;
                Err(LockError::Unavailable {
                    operation,
                    key,
                    source,
                })
            }
            Err(error) => Err(error),
        }
    }

    async fn renew(&self, claim: &Claim, token: FencingToken) -> Result<Renewal, LockError> {
        let mut claim = self.distort(claim);
        let token = self.truth(&claim.key, token);
        let count = self.notes.renewals.fetch_add(1, Ordering::SeqCst) + 1;
        match self.flaw {
            Flaw::LosesOneLease if count == 2_000 => return Ok(Renewal::Lost),
            Flaw::LosesLeases if count.is_multiple_of(2_000) => return Ok(Renewal::Lost),
            Flaw::Renewal10Short => claim.ttl = percent(claim.ttl, 90),
            Flaw::Renewal15Short => claim.ttl = percent(claim.ttl, 85),
            Flaw::RenewalInTenths => claim.ttl = whole_tenths(claim.ttl),
            Flaw::RenewsForLess => claim.ttl = claim.ttl * 7 / 10,
            Flaw::EndsEarly => claim.ttl = claim.ttl * 10 / 7,
            Flaw::RenewsOneByOne => {
                let _renewing = self.notes.renewing.lock().await;
                sleep(Duration::from_millis(3)).await;
            }
            Flaw::RegistersUntrusted => claim.trusted = true,
            Flaw::NoRegistration if self.stores.losses(&self.namespace) > 0 => {
                return Ok(Renewal::Lost);
            }
            _ => {}
        }
        match self.inner.renew(&claim, token).await? {
            Renewal::Renewed => {
                self.notes
                    .expiry
                    .extend(claim.key.as_str().into(), claim.ttl);
                Ok(Renewal::Renewed)
            }
            Renewal::Lost => self.distort_loss(&claim, token).await,
        }
    }

    async fn release(
        &self,
        claim: &Claim,
        token: FencingToken,
        next: Option<&MemberId>,
    ) -> Result<Release, LockError> {
        let claim = self.distort(claim);
        let token = self.truth(&claim.key, token);
        if self.flaw == Flaw::LostRelease {
            let held = self.inner.holder(&claim.key).await?;
            let holds = held.is_some_and(|holder| holder.token == token);
            return Ok(if holds {
                Release::Released
            } else {
                Release::NotHeld
            });
        }
        let released = self.inner.release(&claim, token, next).await?;
        match released {
            Release::Released => {
                self.change(&claim.key, |note| {
                    note.released = true;
                    note.kept = next.map(|next| (next.clone(), Instant::now()));
                });
                let waiting = self.note(&claim.key).waiting;
                if let Some(waiting) = waiting.filter(|_| self.flaw == Flaw::WaitTakes) {
                    let _taken = self.inner.acquire(&Self::anew(&waiting)).await;
                }
                Ok(Release::Released)
            }
            Release::NotHeld if self.flaw == Flaw::LateReleaseFails => Err(LockError::rejected(
                "release",
                claim.key,
                "the lease is gone",
            )),
            Release::NotHeld if self.flaw == Flaw::AnyReleaseFrees => {
                if let Some(holder) = self.inner.holder(&claim.key).await? {
                    let mut forged = claim.clone();
                    forged.instance = holder.instance;
                    self.inner.release(&forged, holder.token, None).await?;
                }
                Ok(Release::NotHeld)
            }
            Release::NotHeld
                if self.flaw == Flaw::ReleasesInGrace && self.is_in_grace(&claim.key, token) =>
            {
                Ok(Release::Released)
            }
            Release::NotHeld => Ok(Release::NotHeld),
        }
    }

    async fn holder(&self, key: &Key) -> Result<Option<Holder>, LockError> {
        let key = &self.distort_key(key);
        let holder = self.inner.holder(key).await?;
        self.notes.expiry.read();
        if self.flaw == Flaw::GuessesHolder && self.note(key).grant.is_none() {
            let instance = coordinator_core::Instance::from_random(7);
            return Ok(Some(Holder::new(
                "nobody".into(),
                instance,
                FencingToken::new(1),
            )));
        }
        Ok(holder.map(|holder| self.report_holder(key, holder)))
    }

    async fn wait_turn(&self, claim: &Claim) -> Result<(), LockError> {
        let claim = self.distort(claim);
        match self.flaw {
            Flaw::NeverWakes => std::future::pending().await,
            Flaw::LatestFirst => {
                // Later connections poll sooner.
                let late = u32::try_from(self.number).unwrap_or(u32::MAX).min(20);
                sleep(Duration::from_millis(100) / (1 + late * late)).await;
                Ok(())
            }
            Flaw::WaitTakes => {
                self.change(&claim.key, |note| note.waiting = Some(claim.clone()));
                self.inner.wait_turn(&claim).await
            }
            Flaw::TurnsLast => {
                self.inner.wait_turn(&claim).await?;
                self.change(&claim.key, |note| {
                    note.turn.get_or_insert((claim.clone(), Instant::now()));
                });
                Ok(())
            }
            _ => self.inner.wait_turn(&claim).await,
        }
    }

    async fn changed(&self, key: &Key) -> Result<(), LockError> {
        self.inner.changed(&self.distort_key(key)).await
    }

    fn capabilities(&self) -> LockCapabilities {
        self.inner.capabilities()
    }

    fn store(&self) -> StoreId {
        match self.flaw {
            Flaw::StoresAreConnections => StoreId::new(format!("connection-{}", self.number)),
            _ => self.inner.store(),
        }
    }
}
