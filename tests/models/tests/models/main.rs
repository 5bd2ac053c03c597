//! Checks the models exhaustively in a small scope, and checks that every planted defect is found.

#![allow(clippy::panic, reason = "tests panic on failure")]

mod clockless;
mod due_run;
mod file_lock;
mod late_acquire;
mod max_ttl;
mod quarantine;
mod releaser;
mod restart;

use coordinator_models::lease::{Defect, Election, Faults};
use coordinator_models::takeover::{self, Closes, Policy, Takeover};
use coordinator_models::{Model, explore, handoff, vote};

/// A state limit that none of these models reaches.
const MAX_STATES: usize = 2_000_000;

fn assert_holds(model: &impl Model) {
    if let Err(counterexample) = explore(model, MAX_STATES) {
        panic!("{counterexample}");
    }
}

/// Asserts that a defective model violates `property` within `max` actions.
fn assert_violates(model: &impl Model, property: &str, max: usize) {
    let Err(counterexample) = explore(model, MAX_STATES) else {
        panic!("the defect was not detected");
    };
    assert!(
        counterexample.property.starts_with(property) && counterexample.trace.len() <= max,
        "unexpected counterexample: {counterexample}"
    );
}

fn by_lease(defect: Defect, faults: Faults) -> Election {
    Election { members: 3, faults, defect: Some(defect), backed: false }
}

fn by_vote(defect: vote::Defect, faults: vote::Faults) -> vote::Election {
    vote::Election { faults, defect: Some(defect) }
}

/// T1, T2, T6, I2, I6, K1, K4, W1.
#[test]
fn an_election_by_lease_never_has_two_leaders_and_always_gets_one() {
    for faults in [
        Faults::NONE.crashes(1).losses(1),
        Faults::NONE.crashes(1).data_losses(1),
        Faults::NONE.delays(1).data_losses(1),
        Faults::NONE.resigns(1).delays(1),
    ] {
        assert_holds(&Election { members: 3, faults, defect: None, backed: true });
    }
}

/// T1.
#[test]
fn detects_a_lease_that_expires_early() {
    assert_violates(&by_lease(Defect::ShortLease, Faults::NONE).backed(), "T1", 8);
    let faults = Faults::NONE.losses(1).crashes(1);
    assert_violates(&by_lease(Defect::ShortLease, faults), "ONE-LEADER", 20);
}

/// T1.
#[test]
fn detects_a_trust_window_that_starts_at_the_reply() {
    assert_violates(&by_lease(Defect::TrustFromReply, Faults::NONE.delays(1)).backed(), "T1", 8);
}

/// T7.
#[test]
fn detects_a_reply_that_is_credited_to_a_repeated_renewal() {
    let faults = Faults::NONE.delays(2);
    let model = by_lease(Defect::TrustFromRepeat, faults).backed();
    assert_violates(&model, "T1", 20);
}

/// I2.
#[test]
fn detects_a_missing_quarantine() {
    assert_violates(&by_lease(Defect::NoQuarantine, Faults::NONE.data_losses(1)).backed(), "T1", 8);
    assert_violates(&by_lease(Defect::NoQuarantine, Faults::NONE.data_losses(1)), "ONE-LEADER", 16);
}

/// K1.
#[test]
fn detects_tokens_that_reset() {
    let faults = Faults::NONE.data_losses(1).crashes(1);
    assert_violates(&by_lease(Defect::TokensReset, faults), "TOKENS-RISE", 20);
}

/// T6.
#[test]
fn detects_a_lease_that_never_expires() {
    let faults = Faults::NONE.crashes(1);
    assert_violates(&by_lease(Defect::NeverExpires, faults), "livelock", 30);
}

/// V1 to V8.
#[test]
fn an_election_by_vote_never_has_two_leaders_and_always_gets_one() {
    let none = vote::Faults::NONE;
    for faults in [
        none.crashes(1),
        none.sleeps(1),
        none.delays(1),
        none.copies(1),
        none.jumps(1),
        none.resigns(1),
    ] {
        let defect = None;
        assert_holds(&vote::Election { faults, defect });
    }
}

/// V1, V9.
#[test]
fn detects_a_voter_with_short_promises() {
    let faults = vote::Faults::NONE.losses(1).cuts(1);
    let model = by_vote(vote::Defect::ShortPromise, faults);
    assert_violates(&model, "ONE-LEADER", 40);
}

/// V1.
#[test]
fn detects_promises_timed_by_a_jumping_clock() {
    let faults = vote::Faults::NONE.jumps(1).cuts(1);
    let model = by_vote(vote::Defect::PromiseByJumpyClock, faults);
    assert_violates(&model, "ONE-LEADER", 40);
}

/// V5.
#[test]
fn detects_terms_that_restart_at_one() {
    let faults = vote::Faults::NONE.crashes(2);
    let model = by_vote(vote::Defect::TermsFromOne, faults);
    assert_violates(&model, "TOKENS-RISE", 60);
}

/// V1.
#[test]
fn detects_permanent_quorum_loss() {
    let faults = vote::Faults::NONE.crashes(2);
    let model = by_vote(vote::Defect::NoReturn, faults);
    assert_violates(&model, "livelock", 60);
}

fn by_handoff(defect: handoff::Defect, faults: handoff::Faults) -> handoff::Handoff {
    handoff::Handoff { faults, defect: Some(defect) }
}

/// S1, S2, S3, T1.
#[test]
fn shards_never_have_two_owners_and_always_get_one() {
    let none = handoff::Faults::NONE;
    for faults in [none, none.delays(1)] {
        let defect = None;
        assert_holds(&handoff::Handoff { faults, defect });
    }
}

/// S2.
#[test]
fn detects_an_unconditional_swap() {
    let faults = handoff::Faults::NONE.delays(1);
    assert_violates(&by_handoff(handoff::Defect::UncheckedSwap, faults), "S2", 20);
}

/// S3.
#[test]
fn detects_an_ack_without_an_epoch() {
    let faults = handoff::Faults::NONE.losses(2);
    assert_violates(&by_handoff(handoff::Defect::UntiedAck, faults), "ONE-OWNER", 40);
}

const NO_FAULTS: takeover::Faults = takeover::Faults::NONE;

/// Returns a model of two processes with these faults and this defect.
fn with_defect(defect: takeover::Defect, faults: takeover::Faults) -> Takeover {
    Takeover::of(2).faults(faults).defect(defect)
}

/// A-CLOSE, T1, T3, under both process faults and server faults.
#[test]
fn a_takeover_always_produces_exactly_one_leader() {
    for faults in [
        NO_FAULTS.kills(1).closes(1),
        NO_FAULTS.closes(2).double_closes(1),
        NO_FAULTS.closes(1).delays(1),
        NO_FAULTS.freezes(1).resigns(1),
        NO_FAULTS.exits(1).closes(1),
        NO_FAULTS.cuts(1).closes(1),
        NO_FAULTS.restarts(1).double_closes(1),
        NO_FAULTS.crashes(1).closes(1),
    ] {
        assert_holds(&Takeover::of(2).faults(faults));
    }
    assert_holds(&Takeover::of(3).faults(NO_FAULTS.kills(1).resigns(1)));
}

/// F1 to F3, FENCED: covers back-to-back short transactions as well as long ones.
#[test]
fn transactions_neither_starve_a_takeover_nor_commit_after_it() {
    for max in [1, 4] {
        assert_holds(&Takeover::of(2).writes(max).faults(NO_FAULTS.kills(1)));
        assert_holds(&Takeover::of(2).writes(max).faults(NO_FAULTS.resigns(1)));
    }
}

/// A-CLOSE: shows the remaining risk with the default policy. `WaitOut` is safe even if holders
/// never pause.
#[test]
fn silently_closing_both_sessions_is_unsafe_only_with_the_evidence_policy() {
    for faults in [NO_FAULTS.double_closes(1), NO_FAULTS.closes(2)] {
        let model = Takeover::of(2).faults(faults);
        assert_violates(&model.policy(Policy::Evidence, Closes::Any), "ONE-LEADER", 9);
        let waits = model.policy(Policy::WaitOut, Closes::Any);
        assert_holds(&waits);
        assert_holds(&waits.defect(takeover::Defect::NeverPauses));
    }
}

/// T8, P14, P18: replacing silent sessions never looks like a crash, and doesn't pause the holder.
#[test]
fn a_takeover_is_safe_while_silent_sessions_are_replaced() {
    let silence = NO_FAULTS.silences(1);
    for faults in [silence.silences(2), silence.delays(1), silence.cuts(1), silence.closes(1)] {
        assert_holds(&Takeover::of(2).faults(faults));
    }
}

/// T8, P14, P18.
#[test]
fn detects_a_takeover_caused_by_replacing_silent_sessions() {
    use takeover::Defect;

    let silence = NO_FAULTS.silences(1);
    for (defect, faults, property) in [
        (Defect::ClosesSilentSession, silence, "ONE-LEADER"),
        (Defect::ShortClientTimeout, silence, "ONE-LEADER"),
        (Defect::RenewsBeforeReport, silence.delays(1), "ONE-LEADER"),
        (Defect::PausesOnReplacement, silence.silences(2), "STEADY"),
    ] {
        assert_violates(&with_defect(defect, faults), property, 20);
    }
}

/// P17: a holder may skip the pause only if the takeover skips its lease. The other process
/// takes over as version 0.1.2 does, because both versions call the same SQL functions.
#[test]
fn a_lease_that_survives_restarts_is_safe_from_takeover_without_pausing() {
    let faults = NO_FAULTS.double_closes(1).restarts(1);
    let model = Takeover::of(2).survivor().faults(faults);
    assert_holds(&model);
    let defective = model.defect(takeover::Defect::SurvivorKeepsProof);
    assert_violates(&defective, "ONE-LEADER", 9);
}

/// P12.
#[test]
fn detects_a_liveness_lock_held_by_only_one_session() {
    let model = with_defect(takeover::Defect::ControlAloneProves, NO_FAULTS.closes(1));
    assert_violates(&model, "ONE-LEADER", 8);
}

/// P14.
#[test]
fn detects_a_liveness_lock_released_before_the_store_replies() {
    let model = with_defect(takeover::Defect::UnlocksEarly, NO_FAULTS.closes(1));
    assert_violates(&model, "ONE-LEADER", 9);
}

/// P13.
#[test]
fn detects_a_late_report_overwriting_a_newer_one() {
    let model = with_defect(takeover::Defect::IgnoresVersions, NO_FAULTS.delays(1));
    assert_violates(&model, "ONE-LEADER", 11);
}

/// P15.
#[test]
fn detects_marking_a_process_dead_from_a_stale_row() {
    let model = with_defect(takeover::Defect::MarksDeadFromStaleRow, NO_FAULTS.closes(1));
    assert_violates(&model, "ONE-LEADER", 10);
}

/// P15.
#[test]
fn detects_ending_leases_early_under_the_wait_out_policy() {
    let faults = NO_FAULTS.double_closes(1);
    let model = with_defect(takeover::Defect::MarkingDeadEndsLeases, faults);
    let waits = model.policy(Policy::WaitOut, Closes::Any);
    assert_violates(&waits, "ONE-LEADER", 8);
}

/// P16, P14.
#[test]
fn detects_sessions_closing_while_a_guard_is_held() {
    let exits = with_defect(takeover::Defect::ClosesWithRuntime, NO_FAULTS.exits(1));
    assert_violates(&exits, "ONE-LEADER", 8);
    let faults = NO_FAULTS.closes(1).delays(1);
    let silent = with_defect(takeover::Defect::ClosesSilentSession, faults);
    assert_violates(&silent, "ONE-LEADER", 11);
}

/// P18: the holder is partitioned but still trusts its lease.
#[test]
fn detects_a_liveness_proof_for_a_ttl_above_the_server_timeout() {
    let model = with_defect(takeover::Defect::ShortServerTimeout, NO_FAULTS.cuts(1));
    assert_violates(&model, "ONE-LEADER", 12);
}

/// P17.
#[test]
fn detects_a_disconnected_holder_resuming_before_it_renews() {
    for defect in [
        takeover::Defect::NeverPauses,
        takeover::Defect::ActsBeforeRenewal,
        takeover::Defect::RenewsBeforeReport,
    ] {
        assert_violates(&with_defect(defect, NO_FAULTS.double_closes(1)), "ONE-LEADER", 9);
    }
}

/// P17.
#[test]
fn detects_a_holder_resuming_after_a_later_failed_connect() {
    let faults = NO_FAULTS.double_closes(1).restarts(1);
    let model = with_defect(takeover::Defect::ResumesOnAnyFailedConnect, faults);
    assert_violates(&model, "ONE-LEADER", 9);
}

/// I1, I3.
#[test]
fn detects_a_liveness_proof_trusted_after_a_restart() {
    let model = with_defect(takeover::Defect::ProofOutlivesServer, NO_FAULTS.restarts(1));
    assert_violates(&model, "ONE-LEADER", 9);
}

/// P2.
#[test]
fn detects_a_reservation_that_never_expires() {
    let faults = NO_FAULTS.kills(1).resigns(1);
    let model = with_defect(takeover::Defect::ReservationNeverExpires, faults);
    assert_violates(&model, "livelock", 22);
}

/// P19.
#[test]
fn detects_enqueuing_without_rechecking_the_lease() {
    let faults = NO_FAULTS.kills(1).resigns(1);
    let model = with_defect(takeover::Defect::EnqueuesBlindly, faults);
    assert_violates(&model, "IDLE", 10);
}

/// F3, P20.
#[test]
fn detects_a_statement_blocking_on_a_transaction() {
    let model = with_defect(takeover::Defect::WaitsForFence, NO_FAULTS.kills(1));
    assert_violates(&model.writes(4), "STEADY", 16);
}

/// F2.
#[test]
fn detects_short_transactions_starving_a_takeover() {
    let model = with_defect(takeover::Defect::NeverAnnounces, NO_FAULTS.freezes(1));
    assert_violates(&model.writes(1), "livelock", 40);
}

/// F1.
#[test]
fn detects_a_fence_read_without_a_lock_or_raised_too_late() {
    for defect in [takeover::Defect::ReadsFenceUnlocked, takeover::Defect::ActsUnfenced] {
        let model = with_defect(defect, NO_FAULTS.resigns(1));
        assert_violates(&model.writes(1), "FENCED", 16);
    }
}

/// T1.
#[test]
fn detects_a_renewal_timed_from_its_reply() {
    let model = with_defect(takeover::Defect::TrustFromReply, NO_FAULTS.delays(1));
    assert_violates(&model, "ONE-LEADER", 12);
}

/// P25: the other tests try the single-claim path first, so this one skips it.
#[test]
fn batched_claims_also_produce_exactly_one_leader() {
    let batched = Takeover::of(2).batched();
    assert_holds(&batched.faults(NO_FAULTS.closes(1).delays(1)));
    assert_holds(&batched.writes(1).faults(NO_FAULTS.kills(1).resigns(1)));
}

/// P25, F1.
#[test]
fn detects_a_single_claim_that_skips_the_fence_lock() {
    let model = with_defect(takeover::Defect::SingleClaimSkipsFence, NO_FAULTS.resigns(1));
    assert_violates(&model.writes(1), "FENCED", 16);
}

/// P25, P15.
#[test]
fn detects_a_single_claim_that_ignores_the_wait_out_policy() {
    let faults = NO_FAULTS.double_closes(1);
    let model = with_defect(takeover::Defect::SingleClaimIgnoresPolicy, faults);
    let waits = model.policy(Policy::WaitOut, Closes::Any);
    assert_violates(&waits, "ONE-LEADER", 8);
}

/// P25, P19.
#[test]
fn detects_a_single_release_that_reads_the_queue_before_locking() {
    let faults = NO_FAULTS.kills(1).resigns(1);
    let model = with_defect(takeover::Defect::SingleReleaseReadsQueueFirst, faults);
    assert_violates(&model, "IDLE", 12);
}
