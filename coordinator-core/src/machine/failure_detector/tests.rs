//! Checks the exact actions produced by individual events.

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

/// Creates a disconnected detector for member `a`, instance 1, with a 10 s TTL.
fn disconnected_detector() -> FailureDetector {
    let me = FailureDetectorConfig {
        group: "g".into(),
        id: "a".into(),
        instance: instance(1),
        fixed: true,
        ttl: TTL,
    };
    FailureDetector::new(me, Profile::new(), StdRng::seed_from_u64(1), at(0))
}

/// Creates a detector that connected at time 0 and has received its own first heartbeat.
fn connected_detector() -> FailureDetector {
    let mut detector = disconnected_detector();
    let first = step(&mut detector, 0, FailureDetectorEvent::Connected);
    assert_eq!(labels(&first), ["hello from a"]);
    let echo = published(&first).expect("a heartbeat should be sent");
    assert_eq!(step(&mut detector, 5, FailureDetectorEvent::Heard(echo)), []);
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

/// Ticks at every deadline up to `until`, and returns the timestamped actions. If `echo` is set,
/// the detector immediately receives every message it publishes.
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
        done.extend(labels(&out).into_iter().map(|label| (millis, label)));
    }
    done
}

pub(super) fn published(actions: &[FailureDetectorAction]) -> Option<HeartbeatMessage> {
    actions.iter().find_map(|action| match action {
        FailureDetectorAction::Publish(message) => Some(message.clone()),
        _ => None,
    })
}

fn labels(actions: &[FailureDetectorAction]) -> Vec<String> {
    let label = |action: &FailureDetectorAction| match action {
        FailureDetectorAction::Publish(message) => match &message.word {
            MessageKind::Beat(beat) if beat.asks => format!("hello from {}", message.id),
            MessageKind::Beat(_) => format!("heartbeat from {}", message.id),
            MessageKind::Goodbye => format!("goodbye from {}", message.id),
        },
        FailureDetectorAction::Changed => "changed".into(),
        FailureDetectorAction::Isolated => "isolated".into(),
        FailureDetectorAction::Rejoined => "rejoined".into(),
        FailureDetectorAction::Duplicate { id, .. } => format!("duplicate {id}"),
        FailureDetectorAction::Crowded { id } => format!("no room for {id}"),
    };
    actions.iter().map(label).collect()
}

/// Builds a peer's heartbeat from its name, instance, sequence number and uptime in seconds.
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
        word: MessageKind::Beat(HeartbeatBody { ttl: TTL, asks, fixed: true, profile }),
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

/// G6: a member sends its first heartbeat as soon as it connects, and three per TTL after that. It
/// keeps requesting replies until the bus echoes its request.
#[test]
fn heartbeats_start_on_connect_and_repeat_three_times_per_ttl() {
    let mut detector = disconnected_detector();
    assert_eq!(detector.deadline(), None);
    assert_eq!(names(&detector, 0), ["a"]);
    let first = step(&mut detector, 0, FailureDetectorEvent::Connected);
    assert_eq!(labels(&first), ["hello from a"]);
    let second = run(&mut detector, 3_400, true);
    assert_eq!(second.len(), 1);
    assert!((2_666..=3_334).contains(&second[0].0), "{second:?}");
    assert_eq!(second[0].1, "hello from a", "the first was lost");
    let later = run(&mut detector, 60_000, true);
    assert!((17..=22).contains(&later.len()), "{later:?}");
    assert!(later.iter().all(|(_, label)| label == "heartbeat from a"));
}

/// G6: a failed first connection is reported once, like a disconnect.
#[test]
fn a_member_that_never_connected_is_isolated_until_its_heartbeat_is_echoed() {
    let mut detector = disconnected_detector();
    let rejected = step(&mut detector, 0, FailureDetectorEvent::Disconnected);
    assert_eq!(rejected, [FailureDetectorAction::Isolated]);
    assert_eq!(step(&mut detector, 1_000, FailureDetectorEvent::Disconnected), []);
    let first = step(&mut detector, 2_000, FailureDetectorEvent::Connected);
    assert_eq!(labels(&first), ["hello from a"]);
    let echo = published(&first).expect("a heartbeat should be sent");
    let actions = step(&mut detector, 2_005, FailureDetectorEvent::Heard(echo));
    assert_eq!(actions, [FailureDetectorAction::Rejoined]);
}

/// M1: a heartbeat adds a member and a goodbye removes it. A delayed heartbeat doesn't add the
/// member back.
#[test]
fn a_heartbeat_adds_a_member_and_a_goodbye_removes_it() {
    let mut detector = connected_detector();
    let actions = step(&mut detector, 100, beat("b", 2, 1, 0));
    assert_eq!(actions, [FailureDetectorAction::Changed]);
    assert_eq!(names(&detector, 100), ["a", "b"]);
    assert_eq!(step(&mut detector, 200, beat("b", 2, 2, 0)), []);
    let left = step(&mut detector, 300, goodbye("b", 2, 4));
    assert_eq!(left, [FailureDetectorAction::Changed]);
    assert_eq!(step(&mut detector, 400, beat("b", 2, 3, 0)), []);
    assert_eq!(names(&detector, 400), ["a"]);
    let again = step(&mut detector, 500, beat("b", 3, 1, 0));
    assert_eq!(again, [FailureDetectorAction::Changed], "a new instance should be accepted");
}

/// G6, M5: two lost heartbeats are tolerated. After a TTL of silence, the peer is removed as soon
/// as any other message arrives.
#[test]
fn a_silent_member_is_suspected_after_a_ttl_and_removed_on_the_next_message() {
    let mut detector = connected_detector();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    assert_eq!(step(&mut detector, 2_000, beat("b", 2, 2, 1)), []);
    let quiet = run(&mut detector, 11_999, true);
    assert!(quiet.iter().all(|(_, label)| label == "heartbeat from a"), "{quiet:?}");
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Live));
    assert_eq!(step(&mut detector, 12_000, FailureDetectorEvent::Tick), []);
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Suspect));
    let test = run(&mut detector, 13_001, true);
    let labels: Vec<_> = test.iter().map(|(_, label)| label.as_str()).collect();
    assert_eq!(labels, ["heartbeat from a", "changed"], "the probe should be echoed: {test:?}");
    assert_eq!(detector.peer_status(&"b".into()), None);
    assert_eq!(names(&detector, 13_001), ["a"]);
}

/// A message from a third member also proves that our connection works.
#[test]
fn a_message_from_another_peer_makes_the_probe_unnecessary() {
    let mut detector = connected_detector();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let _joined = step(&mut detector, 2_000, beat("c", 3, 1, 0));
    let _quiet = run(&mut detector, 10_990, true);
    let _heard = step(&mut detector, 10_995, beat("c", 3, 2, 9));
    let _suspected = step(&mut detector, 11_000, FailureDetectorEvent::Tick);
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Suspect));
    let actions = step(&mut detector, 11_001, beat("c", 3, 3, 9));
    assert_eq!(actions, [FailureDetectorAction::Changed]);
    assert_eq!(names(&detector, 11_001), ["a", "c"]);
}

/// G6, M7: a member doesn't remove peers while it isn't receiving its own heartbeats. When it
/// recovers, it resets every peer's timeout.
#[test]
fn a_member_that_receives_nothing_suspects_itself_first() {
    let mut detector = connected_detector();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let unanswered = run(&mut detector, 60_000, false);
    let isolated: Vec<_> = unanswered
        .iter()
        .filter(|(_, label)| label != "heartbeat from a")
        .map(|(millis, label)| (*millis, label.as_str()))
        .collect();
    assert_eq!(isolated, [(11_000, "isolated")]);
    assert!(detector.is_isolated());
    assert_eq!(names(&detector, 60_000), ["a", "b"]);
    let back = step(&mut detector, 60_001, beat("c", 3, 1, 0));
    assert_eq!(labels(&back), ["rejoined", "changed"]);
    let before = run(&mut detector, 70_000, true);
    assert!(before.iter().all(|(_, label)| label == "heartbeat from a"));
    assert_eq!(names(&detector, 70_000), ["a", "b", "c"]);
    let after = run(&mut detector, 71_500, true);
    assert!(after.iter().any(|(_, label)| label == "changed"), "{after:?}");
    assert_eq!(names(&detector, 71_500), ["a"]);
}

/// M7: a member doesn't remove peers while the bus is disconnected. Its first heartbeat after
/// reconnecting is jittered.
#[test]
fn reconnecting_resets_timeouts_and_jitters_the_next_heartbeat() {
    let returns = |seed: u64| {
        let mut detector = connected_detector();
        detector.random = StdRng::seed_from_u64(seed);
        let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
        let disconnected = step(&mut detector, 2_000, FailureDetectorEvent::Disconnected);
        assert_eq!(disconnected, [FailureDetectorAction::Isolated]);
        assert_eq!(detector.deadline(), None, "no timers should run while disconnected");
        assert_eq!(step(&mut detector, 60_000, FailureDetectorEvent::Connected), []);
        let out = run(&mut detector, 61_000, true);
        let labels: Vec<_> = out.iter().map(|(_, label)| label.as_str()).collect();
        assert_eq!(labels, ["heartbeat from a", "rejoined"]);
        assert_eq!(names(&detector, 61_000), ["a", "b"]);
        out[0].0
    };
    let beats: BTreeSet<u64> = (0..20).map(returns).collect();
    assert!(beats.len() > 15, "{beats:?}");
    assert!(beats.iter().all(|millis| (60_000..=61_000).contains(millis)));
}

/// M4, M5: process pauses and clock jumps don't count toward a peer's timeout.
#[test]
fn a_stall_is_not_counted_against_others() {
    let mut detector = connected_detector();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 1, 0));
    let hour = 3_600_000;
    let woken = step(&mut detector, hour, FailureDetectorEvent::Tick);
    assert_eq!(labels(&woken), ["heartbeat from a"]);
    assert_eq!(detector.peer_status(&"b".into()), Some(PeerStatus::Live));
    let echo = published(&woken).expect("a heartbeat should be sent");
    assert_eq!(step(&mut detector, hour + 5, FailureDetectorEvent::Heard(echo)), []);
    let later = run(&mut detector, hour + 9_000, true);
    assert!(later.iter().all(|(_, label)| label == "heartbeat from a"), "{later:?}");
    let gone = run(&mut detector, hour + 12_000, true);
    assert!(gone.iter().any(|(_, label)| label == "changed"), "{gone:?}");
}

/// Messages that were queued while the process was paused are handled one at a time. Handling the
/// first one must not remove peers whose messages are still in the queue.
#[test]
fn messages_queued_during_a_pause_keep_their_senders_alive() {
    let mut detector = connected_detector();
    for (id, of) in [("b", 2), ("c", 3), ("d", 4)] {
        let _joined = step(&mut detector, 1_000, beat(id, of, 1, 0));
    }
    for (id, of) in [("b", 2), ("c", 3), ("d", 4)] {
        let actions = labels(&step(&mut detector, 90_000, beat(id, of, 2, 4)));
        assert!(!actions.contains(&"changed".into()), "{actions:?}");
    }
    assert_eq!(names(&detector, 90_000), ["a", "b", "c", "d"]);
}

/// A profile change is sent immediately, but rapid changes are coalesced.
#[test]
fn profile_changes_are_sent_immediately_but_rate_limited() {
    let mut detector = connected_detector();
    let announce = |port: u64| {
        let mut profile = Profile::new();
        profile.metadata.insert("port".into(), port.to_string());
        FailureDetectorEvent::Announce(profile)
    };
    let actions = step(&mut detector, 1_000, announce(0));
    assert_eq!(labels(&actions), ["changed", "heartbeat from a"]);
    assert_eq!(step(&mut detector, 1_000, announce(0)), [], "the profile is unchanged");
    let mut beats = 0;
    for millis in 1_001..=2_000 {
        let actions = labels(&step(&mut detector, millis, announce(millis)));
        beats += actions.iter().filter(|label| *label == "heartbeat from a").count();
    }
    assert!((2..=3).contains(&beats), "{beats}");
    let last = run(&mut detector, 2_500, true);
    assert!(last.len() <= 1, "only the last change should be pending: {last:?}");
    let seen = step(&mut detector, 2_500, beat("b", 2, 1, 0));
    assert_eq!(labels(&seen), ["changed"]);
    let mut profile = Profile::new();
    profile.zone = Some("eu".into());
    let update = FailureDetectorEvent::Heard(message("b", 2, 2, 1, profile, false));
    assert_eq!(labels(&step(&mut detector, 2_600, update)), ["changed"]);
    let late = beat("b", 2, 1, 0);
    assert_eq!(step(&mut detector, 2_700, late), [], "an older heartbeat should be ignored");
}

#[test]
fn concurrent_newcomers_share_one_reply() {
    let mut detector = connected_detector();
    let _quiet = run(&mut detector, 4_000, true);
    for newcomer in 0..200_u8 {
        let id = format!("n{newcomer}");
        let asks = message(&id, newcomer.wrapping_add(10), 1, 0, Profile::new(), true);
        let _heard = step(&mut detector, 4_001, FailureDetectorEvent::Heard(asks));
    }
    let answers = run(&mut detector, 5_001, true);
    let labels: Vec<_> = answers.iter().map(|(_, label)| label.as_str()).collect();
    assert_eq!(labels, ["heartbeat from a"]);
}

/// The newer instance wins, regardless of the order in which their messages arrive.
#[test]
fn a_newer_instance_replaces_an_older_one_with_the_same_name() {
    let mut detector = connected_detector();
    let _joined = step(&mut detector, 1_000, beat("b", 2, 90, 500));
    let before = detector.members(at(1_000))[1].incarnation;
    assert_eq!(labels(&step(&mut detector, 2_000, beat("b", 3, 1, 0))), ["changed"]);
    let after = &detector.members(at(2_000))[1];
    assert_eq!(after.instance, instance(3));
    assert!(after.incarnation > before);
    let late = step(&mut detector, 3_000, beat("b", 2, 91, 501));
    assert_eq!(late, [], "the message may have been in flight");

    let mut other = connected_detector();
    let _joined = step(&mut other, 2_000, beat("b", 3, 1, 0));
    assert_eq!(step(&mut other, 2_001, beat("b", 2, 91, 501)), []);
    assert_eq!(other.members(at(2_001))[1].instance, instance(3));
}

/// A duplicate name is reported once. When the newer instance leaves, the older one takes its place
/// in the member list.
#[test]
fn a_duplicate_name_is_reported_once() {
    let mut detector = connected_detector();
    let mut actions = Vec::new();
    for second in 1..=40_u64 {
        let millis = second * 1_000;
        let _ticks = run(&mut detector, millis, true);
        let _older = step(&mut detector, millis, beat("b", 2, second, 500 + second));
        if second >= 3 {
            let newer = step(&mut detector, millis + 1, beat("b", 3, second, second - 3));
            assert!(second == 3 || newer.is_empty(), "{newer:?}");
        }
        actions.extend(labels(&step(
            &mut detector,
            millis + 2,
            beat("b", 2, second * 10, 500 + second),
        )));
    }
    actions.retain(|label| label != "changed");
    assert_eq!(actions, ["duplicate b"]);
    assert_eq!(detector.members(at(40_002))[1].instance, instance(3));
    let left = step(&mut detector, 41_000, goodbye("b", 3, 1_000));
    assert_eq!(labels(&left), ["changed"]);
    let shown = step(&mut detector, 41_001, beat("b", 2, 1_000, 541));
    assert_eq!(labels(&shown), ["changed"]);
}

/// A newer process that uses our name is reported immediately. An older process is reported only
/// after one TTL, because its final messages may have been delayed.
#[test]
fn a_duplicate_of_our_own_name_is_reported_once() {
    let mut detector = connected_detector();
    assert_eq!(step(&mut detector, 3_000, beat("a", 7, 50, 900)), []);
    let _ticks = run(&mut detector, 10_000, true);
    let older = step(&mut detector, 10_000, beat("a", 7, 51, 907));
    assert_eq!(labels(&older), ["duplicate a"]);
    assert_eq!(step(&mut detector, 10_100, beat("a", 7, 52, 907)), []);
    let newer = step(&mut detector, 10_200, beat("a", 8, 1, 0));
    assert_eq!(labels(&newer), ["duplicate a"]);
    assert_eq!(names(&detector, 10_200), ["a"]);
}

/// BOUNDED.
#[test]
fn the_member_limit_is_enforced() {
    let mut detector = connected_detector();
    for number in 1..MAX_MEMBERS {
        let mut other = message(&format!("m{number}"), 0, 1, 0, Profile::new(), false);
        other.instance = Instance::from_random(number as u128 + 1_000);
        let _joined = detector.step(at(100), FailureDetectorEvent::Heard(other));
    }
    assert_eq!(detector.members(at(100)).len(), MAX_MEMBERS);
    let crowded = step(&mut detector, 101, beat("z", 9, 1, 0));
    assert_eq!(labels(&crowded), ["no room for z"]);
    assert_eq!(detector.check(at(101)), Ok(()));
}

#[test]
fn a_member_ignores_all_events_after_leaving() {
    let mut detector = connected_detector();
    let left = step(&mut detector, 1_000, FailureDetectorEvent::Leave);
    assert_eq!(labels(&left), ["goodbye from a"]);
    assert_eq!(detector.deadline(), None);
    for event in [FailureDetectorEvent::Leave, FailureDetectorEvent::Connected, beat("b", 2, 1, 0)]
    {
        assert_eq!(step(&mut detector, 2_000, event), []);
    }
    let mut never_connected = disconnected_detector();
    assert_eq!(step(&mut never_connected, 0, FailureDetectorEvent::Leave), []);
}

#[test]
fn a_heartbeat_never_exceeds_its_size_estimate() {
    let mut detector = connected_detector();
    let mut profile = Profile::new();
    profile.metadata.insert("k".into(), "v".repeat(500));
    let estimate = detector.config.max_message_bytes(&profile);
    let actions = step(&mut detector, 1_000, FailureDetectorEvent::Announce(profile));
    let given = published(&actions).expect("a heartbeat should be sent").to_bytes().len();
    assert!(
        given <= estimate && estimate < given + 40,
        "{given} bytes, but the estimate was {estimate}"
    );
}
