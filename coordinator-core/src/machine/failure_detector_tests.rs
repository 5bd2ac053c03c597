//! Single events, and the exact actions that follow.

use rand::SeedableRng;

use super::*;
use crate::member::MAX_MEMBERS;

pub(super) const TTL: Duration = Duration::from_secs(10);

pub(super) fn at(millis: u64) -> Moment {
    Moment::since_origin(Duration::from_millis(millis))
}

pub(super) fn instance(of: u8) -> Instance {
    Instance::from_bytes([of; 16])
}

/// A detector of member `a`, instance 1, with a ttl of 10 s. Not connected.
fn stranger() -> FailureDetector {
    let me = FailureDetectorConfig {
        group: "g".into(),
        id: "a".into(),
        instance: instance(1),
        fixed: true,
        ttl: TTL,
    };
    FailureDetector::new(me, Profile::new(), StdRng::seed_from_u64(1), at(0))
}

/// Connected at 0. The first heartbeat is sent, and has come back.
fn listener() -> FailureDetector {
    let mut detector = stranger();
    let first = step(&mut detector, 0, FailureDetectorEvent::Connected);
    assert_eq!(words(&first), ["a beats, and asks"]);
    let echo = published(&first).expect("it beats");
    assert_eq!(
        step(&mut detector, 5, FailureDetectorEvent::Heard(echo)),
        []
    );
    detector
}

fn step(
    detector: &mut FailureDetector,
    millis: u64,
    event: FailureDetectorEvent,
) -> Vec<FailureDetectorAction> {
    let out = detector.step(at(millis), event);
    assert_eq!(detector.check(at(millis)), Ok(()), "at {millis} ms");
    out
}

/// Delivers ticks at their deadlines until this moment, and returns the actions with their times.
/// With `echo`, published messages come back at once.
fn run(detector: &mut FailureDetector, until: u64, echo: bool) -> Vec<(u64, String)> {
    let mut done = Vec::new();
    while let Some(due) = detector.deadline().filter(|due| *due <= at(until)) {
        let mut out = detector.step(due, FailureDetectorEvent::Tick);
        assert_eq!(detector.check(due), Ok(()));
        if let Some(message) = published(&out).filter(|_| echo) {
            out.extend(detector.step(due, FailureDetectorEvent::Heard(message)));
            assert_eq!(detector.check(due), Ok(()));
        }
        let millis = u64::try_from(due.as_duration().as_millis()).unwrap();
        done.extend(words(&out).into_iter().map(|word| (millis, word)));
    }
    done
}

pub(super) fn published(actions: &[FailureDetectorAction]) -> Option<HeartbeatMessage> {
    actions.iter().find_map(|action| match action {
        FailureDetectorAction::Publish(message) => Some(message.clone()),
        _ => None,
    })
}

fn words(actions: &[FailureDetectorAction]) -> Vec<String> {
    let word = |action: &FailureDetectorAction| match action {
        FailureDetectorAction::Publish(message) => match &message.word {
            MessageKind::Beat(beat) if beat.asks => format!("{} beats, and asks", message.id),
            MessageKind::Beat(_) => format!("{} beats", message.id),
            MessageKind::Goodbye => format!("{} says goodbye", message.id),
        },
        FailureDetectorAction::Changed => "changed".into(),
        FailureDetectorAction::Isolated => "isolated".into(),
        FailureDetectorAction::Rejoined => "rejoined".into(),
        FailureDetectorAction::Duplicate { id, .. } => format!("{id} is there twice"),
        FailureDetectorAction::Crowded { id } => format!("no room for {id}"),
    };
    actions.iter().map(word).collect()
}

/// A heartbeat of another member: its instance, its number, and for how many seconds it has run.
fn beat(id: &str, of: u8, number: u64, age: u64) -> FailureDetectorEvent {
    FailureDetectorEvent::Heard(message(id, of, number, age, Profile::new(), false))
}

fn message(
    id: &str,
    of: u8,
    number: u64,
    age: u64,
    profile: Profile,
    asks: bool,
) -> HeartbeatMessage {
    HeartbeatMessage {
        group: "g".into(),
        id: id.into(),
        instance: instance(of),
        beat: number,
        age: Duration::from_secs(age),
        word: MessageKind::Beat(HeartbeatBody {
            ttl: TTL,
            asks,
            fixed: true,
            profile,
        }),
    }
}

fn goodbye(id: &str, of: u8, number: u64) -> FailureDetectorEvent {
    let mut message = message(id, of, number, 0, Profile::new(), false);
    message.word = MessageKind::Goodbye;
    FailureDetectorEvent::Heard(message)
}

fn names(detector: &FailureDetector, millis: u64) -> Vec<String> {
    let members = detector.members(at(millis));
    members.iter().map(|member| member.id.to_string()).collect()
}

/// G6: a member sends nothing while the bus is disconnected, a heartbeat at once when it connects,
/// and then three per ttl. It asks the others until its own question has come back.
#[test]
fn it_beats_when_it_can_be_heard_and_every_third_of_the_ttl_from_then_on() {
    let mut detector = stranger();
    assert_eq!(detector.deadline(), None);
    assert_eq!(names(&detector, 0), ["a"]);
    let first = step(&mut detector, 0, FailureDetectorEvent::Connected);
    assert_eq!(words(&first), ["a beats, and asks"]);
    let second = run(&mut detector, 3_400, true);
    assert_eq!(second.len(), 1);
    assert!((2_666..=3_334).contains(&second[0].0), "{second:?}");
    assert_eq!(second[0].1, "a beats, and asks", "the first was lost");
    let later = run(&mut detector, 60_000, true);
    assert!((17..=22).contains(&later.len()), "{later:?}");
    assert!(later.iter().all(|(_, word)| word == "a beats"));
}

/// G6: a bus that was never reached is reported like one that was lost, and once.
#[test]
fn who_never_reached_the_bus_suspects_itself_until_it_is_heard() {
    let mut detector = stranger();
    let refused = step(&mut detector, 0, FailureDetectorEvent::Disconnected);
    assert_eq!(refused, [FailureDetectorAction::Isolated]);
    assert_eq!(
        step(&mut detector, 1_000, FailureDetectorEvent::Disconnected),
        []
    );
    let first = step(&mut detector, 2_000, FailureDetectorEvent::Connected);
    assert_eq!(words(&first), ["a beats, and asks"]);
    let echo = published(&first).expect("it beats");
    let heard = step(&mut detector, 2_005, FailureDetectorEvent::Heard(echo));
    assert_eq!(heard, [FailureDetectorAction::Rejoined]);
}

/// M1: a member that sends heartbeats is listed, and one that says goodbye is not. A delayed
/// message does not bring it back.
#[test]
fn who_beats_is_there_and_who_says_goodbye_is_gone_at_once() {
    let mut detector = listener();
    let heard = step(&mut detector, 100, beat("b", 2, 1, 0));
    assert_eq!(heard, [FailureDetectorAction::Changed]);
    assert_eq!(names(&detector, 100), ["a", "b"]);
    assert_eq!(step(&mut detector, 200, beat("b", 2, 2, 0)), []);
    let left = step(&mut detector, 300, goodbye("b", 2, 4));
    assert_eq!(left, [FailureDetectorAction::Changed]);
    assert_eq!(step(&mut detector, 400, beat("b", 2, 3, 0)), []);
    assert_eq!(names(&detector, 400), ["a"]);
    let again = step(&mut detector, 500, beat("b", 3, 1, 0));
    assert_eq!(
        again,
        [FailureDetectorAction::Changed],
        "another start is welcome"
    );
}

/// G6, M5: two lost heartbeats cost nothing. After a ttl of silence, a message of another member is
/// needed to remove the silent one.
#[test]
fn a_silent_member_is_suspected_after_a_ttl_and_gone_with_the_next_sign() {
    let mut detector = listener();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    assert_eq!(step(&mut detector, 2_000, beat("b", 2, 2, 1)), []);
    let quiet = run(&mut detector, 11_999, true);
    assert!(quiet.iter().all(|(_, word)| word == "a beats"), "{quiet:?}");
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Live));
    assert_eq!(step(&mut detector, 12_000, FailureDetectorEvent::Tick), []);
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Suspect));
    let test = run(&mut detector, 13_001, true);
    let words: Vec<_> = test.iter().map(|(_, word)| word.as_str()).collect();
    assert_eq!(words, ["a beats", "changed"], "it hears itself: {test:?}");
    assert_eq!(detector.peer_status(&"b".into()), None);
    assert_eq!(names(&detector, 13_001), ["a"]);
}

/// A message of a third member also shows that our connection works, so no test is needed.
#[test]
fn what_another_member_says_clears_the_doubt_without_a_test() {
    let mut detector = listener();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let _joined = step(&mut detector, 2_000, beat("c", 3, 1, 0));
    let _quiet = run(&mut detector, 10_990, true);
    let _heard = step(&mut detector, 10_995, beat("c", 3, 2, 9));
    let _suspected = step(&mut detector, 11_000, FailureDetectorEvent::Tick);
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Suspect));
    let heard = step(&mut detector, 11_001, beat("c", 3, 3, 9));
    assert_eq!(heard, [FailureDetectorAction::Changed]);
    assert_eq!(names(&detector, 11_001), ["a", "c"]);
}

/// G6, M7: if nothing arrives, not even our own heartbeats, nobody is removed, and afterwards all
/// have a fresh ttl.
#[test]
fn a_member_that_hears_nobody_suspects_itself_first() {
    let mut detector = listener();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let deaf = run(&mut detector, 60_000, false);
    let isolated: Vec<_> = deaf
        .iter()
        .filter(|(_, word)| word != "a beats")
        .map(|(millis, word)| (*millis, word.as_str()))
        .collect();
    assert_eq!(isolated, [(11_000, "isolated")]);
    assert!(detector.is_isolated());
    assert_eq!(names(&detector, 60_000), ["a", "b"]);
    let back = step(&mut detector, 60_001, beat("c", 3, 1, 0));
    assert_eq!(words(&back), ["rejoined", "changed"]);
    let before = run(&mut detector, 70_000, true);
    assert!(before.iter().all(|(_, word)| word == "a beats"));
    assert_eq!(names(&detector, 70_000), ["a", "b", "c"]);
    let after = run(&mut detector, 71_500, true);
    assert!(after.iter().any(|(_, word)| word == "changed"), "{after:?}");
    assert_eq!(names(&detector, 71_500), ["a"]);
}

/// M7: the same if the bus reports the disconnect. The heartbeat after it is sent at a random time.
#[test]
fn after_a_disconnection_everybody_has_a_fresh_ttl_and_the_beats_are_spread() {
    let returns = |seed: u64| {
        let mut detector = listener();
        detector.random = StdRng::seed_from_u64(seed);
        let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
        let cut = step(&mut detector, 2_000, FailureDetectorEvent::Disconnected);
        assert_eq!(cut, [FailureDetectorAction::Isolated]);
        assert_eq!(detector.deadline(), None, "nothing is sent, nobody judged");
        assert_eq!(
            step(&mut detector, 60_000, FailureDetectorEvent::Connected),
            []
        );
        let out = run(&mut detector, 61_000, true);
        let words: Vec<_> = out.iter().map(|(_, word)| word.as_str()).collect();
        assert_eq!(words, ["a beats", "rejoined"]);
        assert_eq!(names(&detector, 61_000), ["a", "b"]);
        out[0].0
    };
    let beats: BTreeSet<u64> = (0..20).map(returns).collect();
    assert!(beats.len() > 15, "{beats:?}");
    assert!(
        beats
            .iter()
            .all(|millis| (60_000..=61_000).contains(millis))
    );
}

/// M4, M5: time in which the process did not run is not counted against others, after a pause and
/// after a clock jump.
#[test]
fn a_stall_is_not_counted_against_others() {
    let mut detector = listener();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let hour = 3_600_000;
    let woken = step(&mut detector, hour, FailureDetectorEvent::Tick);
    assert_eq!(words(&woken), ["a beats, and asks"].map(|_| "a beats"));
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Live));
    let echo = published(&woken).expect("it beats");
    assert_eq!(
        step(&mut detector, hour + 5, FailureDetectorEvent::Heard(echo)),
        []
    );
    let later = run(&mut detector, hour + 9_000, true);
    assert!(later.iter().all(|(_, word)| word == "a beats"), "{later:?}");
    let gone = run(&mut detector, hour + 12_000, true);
    assert!(gone.iter().any(|(_, word)| word == "changed"), "{gone:?}");
}

/// Messages that queued up while the process was paused are read one by one. Reading the first must
/// not remove the sender of the last.
#[test]
fn signs_that_waited_through_a_pause_are_all_heard() {
    let mut detector = listener();
    for (id, of) in [("b", 2), ("c", 3), ("d", 4)] {
        let _joined = step(&mut detector, 1_000, beat(id, of, 1, 0));
    }
    for (id, of) in [("b", 2), ("c", 3), ("d", 4)] {
        let heard = words(&step(&mut detector, 90_000, beat(id, of, 2, 4)));
        assert!(!heard.contains(&"changed".into()), "{heard:?}");
    }
    assert_eq!(names(&detector, 90_000), ["a", "b", "c", "d"]);
}

/// A changed profile is sent at once. Changes in quick succession are sent together.
#[test]
fn an_announcement_is_told_at_once_but_not_without_end() {
    let mut detector = listener();
    let announce = |port: u64| {
        let mut profile = Profile::new();
        profile.metadata.insert("port".into(), port.to_string());
        FailureDetectorEvent::Announce(profile)
    };
    let told = step(&mut detector, 1_000, announce(0));
    assert_eq!(words(&told), ["changed", "a beats"]);
    assert_eq!(step(&mut detector, 1_000, announce(0)), [], "nothing new");
    let mut beats = 0;
    for millis in 1_001..=2_000 {
        let told = words(&step(&mut detector, millis, announce(millis)));
        beats += told.iter().filter(|word| *word == "a beats").count();
    }
    assert!((2..=3).contains(&beats), "{beats}");
    let last = run(&mut detector, 2_500, true);
    assert!(last.len() <= 1, "the last one: {last:?}");
    let seen = step(&mut detector, 2_500, beat("b", 2, 1, 0));
    assert_eq!(words(&seen), ["changed"]);
    let mut profile = Profile::new();
    profile.zone = Some("eu".into());
    let update = FailureDetectorEvent::Heard(message("b", 2, 2, 1, profile, false));
    assert_eq!(words(&step(&mut detector, 2_600, update)), ["changed"]);
    let late = beat("b", 2, 1, 0);
    assert_eq!(
        step(&mut detector, 2_700, late),
        [],
        "an older one changes nothing"
    );
}

/// One heartbeat soon answers all newcomers.
#[test]
fn many_newcomers_get_one_answer() {
    let mut detector = listener();
    let _quiet = run(&mut detector, 4_000, true);
    for newcomer in 0..200_u8 {
        let id = format!("n{newcomer}");
        let asks = message(&id, newcomer.wrapping_add(10), 1, 0, Profile::new(), true);
        let _heard = step(&mut detector, 4_001, FailureDetectorEvent::Heard(asks));
    }
    let answers = run(&mut detector, 5_001, true);
    let words: Vec<_> = answers.iter().map(|(_, word)| word.as_str()).collect();
    assert_eq!(words, ["a beats"]);
}

/// The newer instance of a name replaces the older one, in whichever order they are heard.
#[test]
fn a_newer_start_replaces_an_older_one_of_its_name() {
    let mut detector = listener();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 90, 500));
    let before = detector.members(at(1_000))[1].incarnation;
    assert_eq!(
        words(&step(&mut detector, 2_000, beat("b", 3, 1, 0))),
        ["changed"]
    );
    let after = &detector.members(at(2_000))[1];
    assert_eq!(after.instance, instance(3));
    assert!(after.incarnation > before);
    let late = step(&mut detector, 3_000, beat("b", 2, 91, 501));
    assert_eq!(late, [], "it may have been under way");

    let mut other = listener();
    let _joined = step(&mut other, 2_000, beat("b", 3, 1, 0));
    assert_eq!(step(&mut other, 2_001, beat("b", 2, 91, 501)), []);
    assert_eq!(other.members(at(2_001))[1].instance, instance(3));
}

/// Two live instances of a name are reported once. When the newer one ends, the older one is
/// listed.
#[test]
fn a_duplicate_name_is_told_once() {
    let mut detector = listener();
    let mut told = Vec::new();
    for second in 1..=40_u64 {
        let millis = second * 1_000;
        let _ticks = run(&mut detector, millis, true);
        let _older = step(&mut detector, millis, beat("b", 2, second, 500 + second));
        if second >= 3 {
            let newer = step(&mut detector, millis + 1, beat("b", 3, second, second - 3));
            assert!(second == 3 || newer.is_empty(), "{newer:?}");
        }
        told.extend(words(&step(
            &mut detector,
            millis + 2,
            beat("b", 2, second * 10, 500 + second),
        )));
    }
    told.retain(|word| word != "changed");
    assert_eq!(told, ["b is there twice"]);
    assert_eq!(detector.members(at(40_002))[1].instance, instance(3));
    let left = step(&mut detector, 41_000, goodbye("b", 3, 1_000));
    assert_eq!(words(&left), ["changed"]);
    let shown = step(&mut detector, 41_001, beat("b", 2, 1_000, 541));
    assert_eq!(words(&shown), ["changed"]);
}

/// Another process uses our own name. It is reported at once if it started after us, and after a
/// ttl if it is older, because its last messages may be delayed.
#[test]
fn another_process_under_our_own_name_is_told_once() {
    let mut detector = listener();
    assert_eq!(step(&mut detector, 3_000, beat("a", 7, 50, 900)), []);
    let _ticks = run(&mut detector, 10_000, true);
    let older = step(&mut detector, 10_000, beat("a", 7, 51, 907));
    assert_eq!(words(&older), ["a is there twice"]);
    assert_eq!(step(&mut detector, 10_100, beat("a", 7, 52, 907)), []);
    let newer = step(&mut detector, 10_200, beat("a", 8, 1, 0));
    assert_eq!(words(&newer), ["a is there twice"]);
    assert_eq!(names(&detector, 10_200), ["a"]);
}

/// BOUNDED.
#[test]
fn there_is_room_for_so_many_members_and_no_more() {
    let mut detector = listener();
    for number in 1..MAX_MEMBERS {
        let mut other = message(&format!("m{number}"), 0, 1, 0, Profile::new(), false);
        other.instance = Instance::from_random(number as u128 + 1_000);
        let _joined = detector.step(at(100), FailureDetectorEvent::Heard(other));
    }
    assert_eq!(detector.members(at(100)).len(), MAX_MEMBERS);
    let crowded = step(&mut detector, 101, beat("z", 9, 1, 0));
    assert_eq!(words(&crowded), ["no room for z"]);
    assert_eq!(detector.check(at(101)), Ok(()));
}

/// After its goodbye, a member sends and handles nothing.
#[test]
fn who_has_left_is_silent() {
    let mut detector = listener();
    let left = step(&mut detector, 1_000, FailureDetectorEvent::Leave);
    assert_eq!(words(&left), ["a says goodbye"]);
    assert_eq!(detector.deadline(), None);
    for event in [
        FailureDetectorEvent::Leave,
        FailureDetectorEvent::Connected,
        beat("b", 2, 1, 0),
    ] {
        assert_eq!(step(&mut detector, 2_000, event), []);
    }
    let mut unheard = stranger();
    assert_eq!(step(&mut unheard, 0, FailureDetectorEvent::Leave), []);
}

#[test]
fn a_beat_is_never_heavier_than_it_was_weighed() {
    let mut detector = listener();
    let mut profile = Profile::new();
    profile.metadata.insert("k".into(), "v".repeat(500));
    let weight = detector.config.max_message_bytes(&profile);
    let told = step(
        &mut detector,
        1_000,
        FailureDetectorEvent::Announce(profile),
    );
    let given = published(&told).expect("it is told").to_bytes().len();
    assert!(
        given <= weight && weight < given + 40,
        "{given} of {weight}"
    );
}
