//! Checks the exact actions for individual events. `world` tests whole electorates under random
//! faults.

mod world;

use std::collections::BTreeSet;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::{
    Action, Body, ClockReading, Config, Electorate, Event, LeaderId, Message, Vote, VoterStatus,
};
use crate::names::MemberId;
use crate::numbers::Instance;
use crate::time::Moment;
use crate::trust::LeaseTiming;

const WINDOW: Duration = Duration::from_secs(1);
const WALL: u64 = 1_700_000_000_000;

fn at(millis: u64) -> ClockReading {
    let now = Moment::since_origin(Duration::from_millis(millis));
    ClockReading { now, steady: now, wall_millis: WALL + millis }
}

fn instance(name: &str) -> Instance {
    Instance::from_random(u128::from(name.as_bytes()[0]))
}

fn leader_id(name: &str, term: u64) -> LeaderId {
    LeaderId { instance: instance(name), term }
}

fn config(name: &str, voters: &[&str]) -> Config {
    Config {
        me: name.into(),
        instance: instance(name),
        electorate: Electorate::Fixed(voters.iter().map(|name| MemberId::from(*name)).collect()),
        trust: LeaseTiming::new(WINDOW).unwrap(),
        round_trip: Duration::from_millis(2),
    }
}

/// Creates voter `a` in an electorate of `a`, `b` and `c`. It starts at time 0 and abstains for 1
/// s.
fn voter() -> Vote {
    Vote::new(config("a", &["a", "b", "c"]), at(0), StdRng::seed_from_u64(1))
}

fn receive(vote: &mut Vote, millis: u64, from: &str, body: Body) -> Vec<Action> {
    let message = Message { from: from.into(), instance: instance(from), body };
    let actions = vote.step(at(millis), Event::Received(message));
    vote.check().unwrap();
    actions
}

fn heartbeat(term: u64, seq: u64) -> Body {
    Body::Heartbeat { term, seq, leads: false }
}

fn request(term: u64) -> Body {
    let release = None;
    Body::VoteRequest { term, release }
}

/// Returns whether the reply grants a vote or acks a heartbeat.
fn granted(actions: &[Action]) -> Option<bool> {
    actions.iter().find_map(|action| match action {
        Action::Send {
            body: Body::VoteReply { granted, .. } | Body::PreVoteReply { granted, .. },
            ..
        } => Some(*granted),
        Action::Send { body: Body::HeartbeatReply { acked, .. }, .. } => Some(*acked),
        _ => None,
    })
}

fn ask(vote: &mut Vote, millis: u64, from: &str, body: Body) -> Option<bool> {
    granted(&receive(vote, millis, from, body))
}

/// Elects the member with `b`'s vote. Returns the term and the time at which the vote request was
/// sent.
fn elect(vote: &mut Vote) -> (u64, u64) {
    drop(vote.step(at(1_000), Event::Stand { floor: None }));
    let due = vote.deadline().unwrap().as_duration().as_millis();
    let due = u64::try_from(due).unwrap() + 1;
    let actions = vote.step(at(due), Event::Tick);
    let [Action::Broadcast(Body::PreVote { term })] = actions[..] else {
        panic!("{actions:?}");
    };
    let pre_vote = Body::PreVoteReply { term, granted: true, highest: 0 };
    let actions = receive(vote, due, "b", pre_vote);
    assert_eq!(actions, [Action::Broadcast(request(term))]);
    let voted = Body::VoteReply { term, granted: true, highest: 0 };
    assert_eq!(receive(vote, due, "b", voted), [Action::Won { term }]);
    (term, due)
}

fn ack(term: u64, seq: u64) -> Body {
    Body::HeartbeatReply { term, seq, acked: true, highest: term }
}

/// V2: only heartbeat acks extend the trust window, which is measured from when the heartbeat was
/// sent.
#[test]
fn trust_is_measured_from_when_the_acked_heartbeat_was_sent() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    assert_eq!(vote.trusted_until(), None, "votes alone should not establish trust");
    let actions = vote.step(at(won + 10), Event::Confirm { request: 7 });
    assert_eq!(actions, [Action::Broadcast(heartbeat(term, 1))]);
    let actions = receive(&mut vote, won + 150, "b", ack(term, 1));
    let confirmed = Action::Confirmed { request: 7, term };
    assert_eq!(actions[0], confirmed);
    assert_eq!(vote.trusted_until(), Some(at(won + 10 + 900).now));
}

/// V2: acks are counted per heartbeat, and acks from non-voters are ignored.
#[test]
fn acks_of_different_heartbeats_do_not_add_up() {
    let mut vote =
        Vote::new(config("a", &["a", "b", "c", "d", "e"]), at(0), StdRng::seed_from_u64(1));
    drop(vote.step(at(1_000), Event::Stand { floor: None }));
    let due = vote.deadline().unwrap();
    let due = u64::try_from(due.as_duration().as_millis()).unwrap() + 1;
    let actions = vote.step(at(due), Event::Tick);
    let [Action::Broadcast(Body::PreVote { term })] = actions[..] else {
        panic!("{actions:?}");
    };
    for name in ["b", "c"] {
        let highest = 0;
        let granted = true;
        receive(&mut vote, due, name, Body::PreVoteReply { term, granted, highest });
    }
    for name in ["b", "c"] {
        let highest = 0;
        let granted = true;
        receive(&mut vote, due, name, Body::VoteReply { term, granted, highest });
    }
    drop(vote.step(at(due), Event::Confirm { request: 1 }));
    drop(vote.step(at(due + 170), Event::Tick));
    receive(&mut vote, due + 180, "b", ack(term, 1));
    receive(&mut vote, due + 180, "x", ack(term, 1));
    receive(&mut vote, due + 180, "c", ack(term, 2));
    assert_eq!(vote.trusted_until(), None);
    receive(&mut vote, due + 190, "b", ack(term, 2));
    assert_eq!(vote.trusted_until(), Some(at(due + 170 + 900).now));
}

/// V3, T2: even an in-flight ack can't revive an expired term.
#[test]
fn an_expired_term_is_never_revived() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    drop(vote.step(at(won), Event::Confirm { request: 1 }));
    receive(&mut vote, won + 10, "b", ack(term, 1));
    drop(vote.step(at(won + 600), Event::Confirm { request: 2 }));
    let actions = receive(&mut vote, won + 900, "b", ack(term, 3));
    let rejected = Action::Refused { request: 2 };
    assert_eq!(actions, [rejected, Action::Deposed { term }]);
    assert_eq!(vote.trusted_until(), None);
    assert_eq!(vote.status(at(won + 900)), VoterStatus::Following);
}

/// V3: the winner loses its term unless a heartbeat is confirmed within `T`.
#[test]
fn a_winner_that_is_not_confirmed_within_the_window_is_a_follower() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    assert_eq!(vote.deadline(), Some(at(won + 900).now));
    let actions = vote.step(at(won + 900), Event::Tick);
    assert_eq!(actions, [Action::Deposed { term }]);
}

/// V1: a promise is binding until it expires, even if a candidate has a higher term.
#[test]
fn a_promise_holds_for_one_window_even_against_higher_terms() {
    let mut vote = voter();
    assert_eq!(ask(&mut vote, 2_000, "b", heartbeat(5, 1)), Some(true));
    assert_eq!(ask(&mut vote, 2_999, "c", request(9)), Some(false));
    assert_eq!(ask(&mut vote, 2_999, "c", Body::PreVote { term: 9 }), Some(false));
    assert_eq!(ask(&mut vote, 2_999, "c", heartbeat(9, 1)), Some(false));
    assert_eq!(ask(&mut vote, 3_000, "c", request(9)), Some(true));
}

/// V1: promises are measured on the steady clock.
#[test]
fn a_clock_jump_does_not_shorten_promises_or_abstention() {
    let mut vote = voter();
    let jumped = |millis| ClockReading { now: at(60_000 + millis).now, ..at(millis) };
    let message =
        |body| Event::Received(Message { from: "c".into(), instance: instance("c"), body });
    assert_eq!(
        granted(&vote.step(jumped(900), message(request(9)))),
        Some(false),
        "the voter should still abstain"
    );
    assert_eq!(ask(&mut vote, 1_000, "b", heartbeat(5, 1)), Some(true));
    let actions = vote.step(jumped(1_900), message(request(9)));
    assert_eq!(granted(&actions), Some(false), "the promise should still hold");
    let actions = vote.step(jumped(2_000), message(request(9)));
    assert_eq!(granted(&actions), Some(true));
}

/// V4: a voter neither votes nor acks for one window after starting, because it may have forgotten
/// a promise.
#[test]
fn a_voter_that_has_just_started_abstains_and_listens() {
    let mut vote = voter();
    let left = Duration::from_millis(1);
    assert_eq!(vote.status(at(999)), VoterStatus::Abstaining { left });
    assert_eq!(ask(&mut vote, 999, "b", request(5)), Some(false));
    assert_eq!(receive(&mut vote, 999, "b", heartbeat(7, 1)), []);
    assert_eq!(ask(&mut vote, 1_000, "b", request(7)), Some(true));
    assert_eq!(ask(&mut vote, 1_000, "c", heartbeat(6, 1)), Some(false));
}

/// V6.
#[test]
fn a_voter_votes_once_per_term_and_repeats_its_vote_on_retry() {
    let mut vote = voter();
    assert_eq!(ask(&mut vote, 2_000, "b", request(5)), Some(true));
    assert_eq!(ask(&mut vote, 2_000, "c", request(5)), Some(false));
    assert_eq!(ask(&mut vote, 2_000, "c", request(4)), Some(false));
    assert_eq!(ask(&mut vote, 2_001, "b", request(5)), Some(true));
    assert_eq!(ask(&mut vote, 2_001, "c", Body::PreVote { term: 5 }), Some(false));
    assert_eq!(ask(&mut vote, 2_001, "c", request(6)), Some(true));
}

/// V5: a new term number is never lower than the wall-clock timestamp, and is higher than any term
/// or token seen so far.
#[test]
fn terms_follow_the_wall_clock_and_exceed_all_known_terms() {
    let (term, won) = elect(&mut voter());
    assert_eq!(term, WALL + won);
    let mut vote = voter();
    receive(&mut vote, 10, "b", request(WALL + 50_000));
    let (term, _) = elect(&mut vote);
    assert_eq!(term, WALL + 50_001);
    let mut vote = voter();
    let floor = Some(crate::numbers::FencingToken::new(WALL + 70_000));
    drop(vote.step(at(1), Event::Stand { floor }));
    let (term, _) = elect(&mut vote);
    assert_eq!(term, WALL + 70_001);
}

/// V7: a resignation cancels only the promises made to the resigning leader.
#[test]
fn a_resignation_cancels_only_promises_made_to_that_leader() {
    let mut vote = voter();
    assert_eq!(ask(&mut vote, 2_000, "b", heartbeat(5, 1)), Some(true));
    let resigned = |term| Body::Resigned { term, next: None };
    receive(&mut vote, 2_010, "b", resigned(4));
    receive(&mut vote, 2_010, "c", resigned(5));
    assert_eq!(ask(&mut vote, 2_011, "c", request(9)), Some(false));
    receive(&mut vote, 2_012, "b", resigned(5));
    assert_eq!(
        receive(&mut vote, 2_013, "b", heartbeat(5, 2)),
        [],
        "a delayed heartbeat should be ignored"
    );
    assert_eq!(ask(&mut vote, 2_014, "c", request(9)), Some(true));
}

/// V7: the successor's vote request includes the resignation, in case the original message was
/// lost.
#[test]
fn the_successor_campaigns_immediately_and_forwards_the_resignation() {
    let mut vote = voter();
    drop(vote.step(at(1_500), Event::Stand { floor: None }));
    assert_eq!(ask(&mut vote, 2_000, "b", heartbeat(5, 1)), Some(true));
    let next = Some("a".into());
    let actions = receive(&mut vote, 2_100, "b", Body::Resigned { term: 5, next });
    let release = Some(leader_id("b", 5));
    let term = WALL + 2_100;
    assert_eq!(actions, [Action::Broadcast(Body::VoteRequest { term, release })]);

    let mut other = voter();
    assert_eq!(ask(&mut other, 2_000, "b", heartbeat(5, 1)), Some(true));
    let body = Body::VoteRequest { term, release };
    assert_eq!(ask(&mut other, 2_101, "c", body), Some(true));
}

/// V7: a leader announces its resignation only once.
#[test]
fn a_leader_resigns_only_its_own_term_and_only_once() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    drop(vote.step(at(won), Event::Confirm { request: 1 }));
    receive(&mut vote, won + 10, "b", ack(term, 1));
    let resign = |term| Event::Resign { term, next: None };
    assert_eq!(vote.step(at(won + 20), resign(term - 1)), []);
    let actions = vote.step(at(won + 20), resign(term));
    let announcement = Action::Broadcast(Body::Resigned { term, next: None });
    assert_eq!(actions, [Action::Deposed { term }, Action::Changed, announcement]);
    assert_eq!(vote.step(at(won + 21), resign(term)), []);
    assert_eq!(ask(&mut vote, won + 22, "c", request(term + 1)), Some(true));
}

/// V8, E11: even with a much higher term, a new member can't depose the leader.
#[test]
fn a_newcomer_with_a_higher_term_does_not_depose_the_leader() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    drop(vote.step(at(won), Event::Confirm { request: 1 }));
    receive(&mut vote, won + 10, "b", ack(term, 1));
    assert_eq!(ask(&mut vote, won + 20, "c", request(term + 99)), Some(false));
    assert_eq!(vote.status(at(won + 20)), VoterStatus::Reigning { term });
    // A rejected heartbeat doesn't depose the leader either, even if the reply has a higher term.
    let acked = false;
    let highest = term + 200;
    let seq = 1;
    receive(&mut vote, won + 30, "c", Body::HeartbeatReply { term, seq, acked, highest });
    assert_eq!(vote.status(at(won + 30)), VoterStatus::Reigning { term });
}

/// V9: members outside the voter list only observe.
#[test]
fn non_voters_are_ignored_and_only_observe() {
    let mut vote = voter();
    assert_eq!(receive(&mut vote, 2_000, "x", request(5)), []);
    let mut observer = Vote::new(config("x", &["a", "b"]), at(0), StdRng::seed_from_u64(1));
    drop(observer.step(at(2_000), Event::Stand { floor: None }));
    assert_eq!(observer.status(at(2_000)), VoterStatus::Observing);
    assert_eq!(receive(&mut observer, 2_000, "a", request(5)), []);
    let leads = Body::Heartbeat { term: 5, seq: 2, leads: true };
    assert_eq!(receive(&mut observer, 2_001, "a", leads), [Action::Changed]);
    assert_eq!(observer.leader(at(2_002).now).unwrap().member, "a".into());
    assert_eq!(
        observer.deadline(),
        Some(at(3_001).now),
        "E17: an observer should notice when the leader expires"
    );
    assert_eq!(observer.step(at(3_001), Event::Tick), [Action::Changed]);
}

/// V11: a single voter forms a quorum on its own.
#[test]
fn a_single_voter_elects_itself() {
    let mut vote = Vote::new(config("a", &["a"]), at(0), StdRng::seed_from_u64(1));
    drop(vote.step(at(1_000), Event::Stand { floor: None }));
    let due = vote.deadline().unwrap();
    let due = u64::try_from(due.as_duration().as_millis()).unwrap() + 1;
    let actions = vote.step(at(due), Event::Tick);
    let Some(Action::Won { term }) = actions.last().cloned() else {
        panic!("{actions:?}");
    };
    let actions = vote.step(at(due), Event::Confirm { request: 1 });
    assert!(actions.contains(&Action::Confirmed { request: 1, term }));
    assert_eq!(vote.trusted_until(), Some(at(due + 900).now));
}

/// A member campaigns only while it wants to lead.
#[test]
fn only_candidates_campaign_and_standing_down_resigns_an_unconfirmed_term() {
    let mut vote = voter();
    assert_eq!(vote.step(at(60_000), Event::Tick), []);
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    let actions = vote.step(at(won + 1), Event::StandDown);
    let announcement = Action::Broadcast(Body::Resigned { term, next: None });
    assert_eq!(actions, [Action::Deposed { term }, announcement]);
}

/// In an `Electorate::Seen`, only visible members count toward votes and the quorum size.
#[test]
fn a_dynamic_quorum_is_a_majority_of_visible_members() {
    let names = |names: &[&str]| -> BTreeSet<MemberId> {
        names.iter().map(|name| MemberId::from(*name)).collect()
    };
    let mut config = config("a", &[]);
    config.electorate = Electorate::Seen(BTreeSet::new());
    let mut vote = Vote::new(config, at(0), StdRng::seed_from_u64(1));
    assert_eq!(vote.quorum(), 1);
    for (seen, quorum) in [(vec!["a"], 1), (vec!["b"], 2), (vec!["a", "b", "c", "d"], 3)] {
        drop(vote.step(at(1), Event::Seen(names(&seen))));
        assert_eq!(vote.quorum(), quorum, "with {seen:?} visible");
    }
}

/// V2: a retried heartbeat gets a new sequence number, so an ack for the original still uses the
/// original send time.
#[test]
fn a_heartbeat_is_retried_while_a_confirmation_is_pending() {
    let mut vote = voter();
    let (term, won) = elect(&mut vote);
    drop(vote.step(at(won), Event::Confirm { request: 1 }));
    let again = vote.deadline().unwrap();
    assert_eq!(again, at(won).now + WINDOW / 6);
    let actions = vote.step(at(won + 167), Event::Tick);
    assert_eq!(actions, [Action::Broadcast(heartbeat(term, 2))]);
    let actions = receive(&mut vote, won + 200, "b", ack(term, 1));
    assert_eq!(actions[0], Action::Confirmed { request: 1, term });
    assert_eq!(vote.trusted_until(), Some(at(won + 900).now));
}
