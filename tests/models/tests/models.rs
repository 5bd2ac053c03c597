//! Checks the models exhaustively in a small scope, and checks that every planted defect is found.

#![allow(clippy::panic, reason = "a failed check is a failed test")]

use coordinator_models::lease::{Defect, Election, Faults};
use coordinator_models::takeover::{self, Closes, Policy, TakeOver};
use coordinator_models::{Model, explore, handoff, vote};

/// A state limit that none of these models reaches.
const MOST: usize = 2_000_000;

fn shows(model: &impl Model) {
    if let Err(counterexample) = explore(model, MOST) {
        panic!("{counterexample}");
    }
}

/// Asserts that a model with a defect has a counterexample to this property, no longer than `most`.
fn finds(model: &impl Model, property: &str, most: usize) {
    let Err(counterexample) = explore(model, MOST) else {
        panic!("the defect goes unnoticed");
    };
    assert!(
        counterexample.property.starts_with(property) && counterexample.trace.len() <= most,
        "it shows otherwise: {counterexample}"
    );
}

fn by_lease(defect: Defect, faults: Faults) -> Election {
    Election {
        members: 3,
        faults,
        defect: Some(defect),
        backed: false,
    }
}

fn by_vote(defect: vote::Defect, faults: vote::Faults) -> vote::Election {
    vote::Election {
        faults,
        defect: Some(defect),
    }
}

/// T1, T2, T6, I2, I6, K1, K4, W1.
#[test]
fn an_election_by_lease_never_has_two_leaders_and_always_gets_one() {
    for faults in [
        Faults::NONE.crashes(1).losses(1),
        Faults::NONE.crashes(1).forgets(1),
        Faults::NONE.delays(1).forgets(1),
        Faults::NONE.resigns(1).delays(1),
    ] {
        shows(&Election {
            members: 3,
            faults,
            defect: None,
            backed: true,
        });
    }
}

/// T1.
#[test]
fn a_lease_that_the_store_counts_shorter_is_found() {
    finds(
        &by_lease(Defect::ShortLease, Faults::NONE).backed(),
        "T1",
        8,
    );
    let faults = Faults::NONE.losses(1).crashes(1);
    finds(&by_lease(Defect::ShortLease, faults), "ONE-LEADER", 20);
}

/// T1.
#[test]
fn trust_that_is_counted_from_the_answer_is_found() {
    finds(
        &by_lease(Defect::TrustFromReply, Faults::NONE.delays(1)).backed(),
        "T1",
        8,
    );
}

/// I2.
#[test]
fn a_store_that_grants_at_once_after_a_loss_of_memory_is_found() {
    finds(
        &by_lease(Defect::NoQuarantine, Faults::NONE.forgets(1)).backed(),
        "T1",
        8,
    );
    finds(
        &by_lease(Defect::NoQuarantine, Faults::NONE.forgets(1)),
        "ONE-LEADER",
        16,
    );
}

/// K1.
#[test]
fn tokens_that_start_anew_are_found() {
    let faults = Faults::NONE.forgets(1).crashes(1);
    finds(
        &by_lease(Defect::TokensFromMemory, faults),
        "TOKENS-RISE",
        20,
    );
}

/// T6.
#[test]
fn a_lease_that_never_ends_by_itself_is_found() {
    let faults = Faults::NONE.crashes(1);
    finds(
        &by_lease(Defect::NeverExpires, faults),
        "it can go on for ever",
        30,
    );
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
        shows(&vote::Election { faults, defect });
    }
}

/// V1, V9.
#[test]
fn a_voter_whose_promises_are_shorter_is_found() {
    let faults = vote::Faults::NONE.losses(1).cuts(1);
    let model = by_vote(vote::Defect::ShortPromise, faults);
    finds(&model, "ONE-LEADER", 40);
}

/// V1.
#[test]
fn promises_judged_by_a_clock_that_jumps_are_found() {
    let faults = vote::Faults::NONE.jumps(1).cuts(1);
    let model = by_vote(vote::Defect::PromiseByJumpyClock, faults);
    finds(&model, "ONE-LEADER", 40);
}

/// V5.
#[test]
fn terms_that_count_from_one_are_found() {
    let faults = vote::Faults::NONE.crashes(2);
    let model = by_vote(vote::Defect::TermsFromOne, faults);
    finds(&model, "TOKENS-RISE", 60);
}

/// V1.
#[test]
fn a_quorum_that_never_comes_back_is_found() {
    let faults = vote::Faults::NONE.crashes(2);
    let model = by_vote(vote::Defect::NoReturn, faults);
    finds(&model, "it can go on for ever", 60);
}

fn by_handoff(defect: handoff::Defect, faults: handoff::Faults) -> handoff::Handoff {
    handoff::Handoff {
        faults,
        defect: Some(defect),
    }
}

/// S1, S2, S3, T1.
#[test]
fn shards_never_have_two_owners_and_always_get_one() {
    let none = handoff::Faults::NONE;
    for faults in [none, none.delays(1)] {
        let defect = None;
        shows(&handoff::Handoff { faults, defect });
    }
}

/// S2.
#[test]
fn a_swap_that_is_stored_whatever_it_was_made_from_is_found() {
    let faults = handoff::Faults::NONE.delays(1);
    finds(
        &by_handoff(handoff::Defect::UncheckedSwap, faults),
        "S2",
        20,
    );
}

/// S3.
#[test]
fn an_ack_that_is_tied_to_no_epoch_is_found() {
    let faults = handoff::Faults::NONE.losses(2);
    finds(
        &by_handoff(handoff::Defect::UntiedAck, faults),
        "ONE-OWNER",
        40,
    );
}

const NO_FAULTS: takeover::Faults = takeover::Faults::NONE;

/// A model of two processes with these faults and this defect.
fn take_over(defect: takeover::Defect, faults: takeover::Faults) -> TakeOver {
    TakeOver::of(2).faults(faults).defect(defect)
}

/// A-CLOSE, T1, T3, whatever happens to one of two processes, or to the server.
#[test]
fn a_take_over_never_makes_two_leaders_and_always_makes_one() {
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
        shows(&TakeOver::of(2).faults(faults));
    }
    shows(&TakeOver::of(3).faults(NO_FAULTS.kills(1).resigns(1)));
}

/// F1 to F3, FENCED: short transactions that follow each other, and long ones.
#[test]
fn transactions_hold_no_take_over_off_and_commit_nothing_late() {
    for most in [1, 4] {
        shows(&TakeOver::of(2).writes(most).faults(NO_FAULTS.kills(1)));
        shows(&TakeOver::of(2).writes(most).faults(NO_FAULTS.resigns(1)));
    }
}

/// A-CLOSE: the residual risk of the default policy. `WaitOut` does not have it, even if holders never pause.
#[test]
fn closing_both_sessions_of_a_holder_unnoticed_makes_two_leaders_by_evidence_alone() {
    for faults in [NO_FAULTS.double_closes(1), NO_FAULTS.closes(2)] {
        let model = TakeOver::of(2).faults(faults);
        finds(
            &model.policy(Policy::Evidence, Closes::Any),
            "ONE-LEADER",
            9,
        );
        let waits = model.policy(Policy::WaitOut, Closes::Any);
        shows(&waits);
        shows(&waits.defect(takeover::Defect::NeverPauses));
    }
}

/// P12.
#[test]
fn a_proof_of_life_that_one_session_holds_alone_is_found() {
    let model = take_over(takeover::Defect::ControlAloneProves, NO_FAULTS.closes(1));
    finds(&model, "ONE-LEADER", 8);
}

/// P14.
#[test]
fn a_lock_that_is_given_back_before_the_store_has_answered_is_found() {
    let model = take_over(takeover::Defect::UnlocksEarly, NO_FAULTS.closes(1));
    finds(&model, "ONE-LEADER", 9);
}

/// P13.
#[test]
fn a_late_report_that_overwrites_a_newer_one_is_found() {
    let model = take_over(takeover::Defect::IgnoresVersions, NO_FAULTS.delays(1));
    finds(&model, "ONE-LEADER", 11);
}

/// P15.
#[test]
fn a_judgement_by_what_was_read_before_the_wait_is_found() {
    let model = take_over(takeover::Defect::JudgesBySnapshot, NO_FAULTS.closes(1));
    finds(&model, "ONE-LEADER", 10);
}

/// P15.
#[test]
fn a_judgement_that_ends_leases_is_found_by_those_who_wait_them_out() {
    let faults = NO_FAULTS.double_closes(1);
    let model = take_over(takeover::Defect::JudgementEndsLeases, faults);
    let waits = model.policy(Policy::WaitOut, Closes::Any);
    finds(&waits, "ONE-LEADER", 8);
}

/// P16, P14.
#[test]
fn sessions_that_close_while_a_guard_lives_are_found() {
    let exits = take_over(takeover::Defect::ClosesWithRuntime, NO_FAULTS.exits(1));
    finds(&exits, "ONE-LEADER", 8);
    let faults = NO_FAULTS.closes(1).delays(1);
    let silent = take_over(takeover::Defect::ClosesSilentSession, faults);
    finds(&silent, "ONE-LEADER", 11);
}

/// P18: the holder is cut off, and still trusts its lease.
#[test]
fn a_proof_of_life_for_a_ttl_above_the_silence_that_is_borne_is_found() {
    let model = take_over(takeover::Defect::ShortSilence, NO_FAULTS.cuts(1));
    finds(&model, "ONE-LEADER", 12);
}

/// P17.
#[test]
fn a_holder_that_acts_without_sessions_before_a_renewal_is_found() {
    for defect in [
        takeover::Defect::NeverPauses,
        takeover::Defect::ActsBeforeRenewal,
        takeover::Defect::RenewsBeforeReport,
    ] {
        finds(
            &take_over(defect, NO_FAULTS.double_closes(1)),
            "ONE-LEADER",
            9,
        );
    }
}

/// P17.
#[test]
fn a_holder_that_acts_because_a_later_dial_finds_the_server_down_is_found() {
    let faults = NO_FAULTS.double_closes(1).restarts(1);
    let model = take_over(takeover::Defect::TrustsAnyDial, faults);
    finds(&model, "ONE-LEADER", 9);
}

/// I1, I3.
#[test]
fn a_proof_of_life_that_is_believed_after_a_restart_is_found() {
    let model = take_over(takeover::Defect::ProofOutlivesServer, NO_FAULTS.restarts(1));
    finds(&model, "ONE-LEADER", 9);
}

/// P2.
#[test]
fn a_turn_that_binds_after_its_end_is_found() {
    let faults = NO_FAULTS.kills(1).resigns(1);
    let model = take_over(takeover::Defect::TurnBinds, faults);
    finds(&model, "it can go on for ever", 22);
}

/// P19.
#[test]
fn a_waiter_that_enters_the_queue_without_a_look_at_the_lease_is_found() {
    let faults = NO_FAULTS.kills(1).resigns(1);
    let model = take_over(takeover::Defect::EnqueuesBlindly, faults);
    finds(&model, "IDLE", 10);
}

/// F3, P20.
#[test]
fn a_statement_that_waits_for_a_transaction_is_found() {
    let model = take_over(takeover::Defect::WaitsForFence, NO_FAULTS.kills(1));
    finds(&model.writes(4), "STEADY", 16);
}

/// F2.
#[test]
fn a_take_over_that_short_transactions_starve_is_found() {
    let model = take_over(takeover::Defect::NeverAnnounces, NO_FAULTS.freezes(1));
    finds(&model.writes(1), "it can go on for ever", 40);
}

/// F1.
#[test]
fn a_fence_that_is_read_without_a_lock_or_raised_too_late_is_found() {
    for defect in [
        takeover::Defect::ReadsFenceUnlocked,
        takeover::Defect::ActsUnfenced,
    ] {
        let model = take_over(defect, NO_FAULTS.resigns(1));
        finds(&model.writes(1), "FENCED", 16);
    }
}

/// T1.
#[test]
fn trust_in_a_renewal_that_is_counted_from_its_answer_is_found() {
    let model = take_over(takeover::Defect::TrustFromReply, NO_FAULTS.delays(1));
    finds(&model, "ONE-LEADER", 12);
}
