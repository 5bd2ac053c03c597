//! Deterministic simulations of small groups with injected faults.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tests::{TTL, at, instance, published};
use super::*;

/// A simulated group. Messages reach every member after a short delay, unless a fault drops them.
struct Fleet {
    members: Vec<FailureDetector>,
    /// In-flight messages, ordered by arrival time and then by send order.
    wire: BTreeMap<(Moment, u64), (usize, HeartbeatMessage)>,
    sent: u64,
    random: StdRng,
    /// Members whose traffic is silently dropped in both directions.
    partitioned: BTreeSet<usize>,
    /// Paused members. Their messages queue up in `waiting`.
    stopped: BTreeSet<usize>,
    waiting: Vec<(usize, HeartbeatMessage)>,
    now: Moment,
    loss: f64,
    /// The member list most recently reported by each member.
    seen: Vec<Vec<String>>,
    /// Removals, as (time, observer, removed member).
    drops: Vec<(Moment, usize, String)>,
    beats: usize,
}

impl Fleet {
    fn new(size: u8, seed: u64) -> Self {
        let member = |number: u8| {
            let me = FailureDetectorConfig {
                group: "g".into(),
                id: format!("m{number:02}").into(),
                instance: instance(number + 1),
                fixed: true,
                ttl: TTL,
            };
            let random = StdRng::seed_from_u64(seed * 1_000 + u64::from(number));
            FailureDetector::new(me, Profile::new(), random, at(0))
        };
        let mut fleet = Self {
            members: (0..size).map(member).collect(),
            wire: BTreeMap::new(),
            sent: 0,
            random: StdRng::seed_from_u64(seed),
            partitioned: BTreeSet::new(),
            stopped: BTreeSet::new(),
            waiting: Vec::new(),
            now: at(0),
            loss: 0.0,
            seen: vec![Vec::new(); size.into()],
            drops: Vec::new(),
            beats: 0,
        };
        for index in 0..fleet.members.len() {
            fleet.feed(index, at(0), FailureDetectorEvent::Connected);
        }
        fleet
    }

    fn names(&self, of: usize, now: Moment) -> Vec<String> {
        let members = self.members[of].members(now);
        members.iter().map(|member| member.id.to_string()).collect()
    }

    fn feed(&mut self, index: usize, now: Moment, event: FailureDetectorEvent) {
        let actions = self.members[index].step(now, event);
        assert_eq!(self.members[index].check(now), Ok(()), "{index} at {now:?}");
        if actions.contains(&FailureDetectorAction::Changed) {
            let after = self.names(index, now);
            let before = std::mem::replace(&mut self.seen[index], after.clone());
            let gone = before.into_iter().filter(|name| !after.contains(name));
            self.drops.extend(gone.map(|name| (now, index, name)));
        }
        let Some(message) = published(&actions) else {
            return;
        };
        self.beats += 1;
        if self.partitioned.contains(&index) {
            return;
        }
        for to in 0..self.members.len() {
            self.sent += 1;
            let lost = self.random.random_bool(self.loss);
            if !lost && !self.partitioned.contains(&to) {
                let delay = Duration::from_millis(self.random.random_range(1..=50));
                let key = (now + delay, self.sent);
                self.wire.insert(key, (to, message.clone()));
            }
        }
    }

    fn run(&mut self, until: Moment) {
        while let Some((next, index)) = self.next().filter(|(next, _)| *next <= until) {
            // A member that was paused handles its deadline late.
            self.now = self.now.max(next);
            match index {
                Some(index) => self.feed(index, self.now, FailureDetectorEvent::Tick),
                None => self.deliver(),
            }
        }
        self.now = until;
    }

    /// Returns the time of the next event, along with the member's index if the event is a
    /// deadline.
    fn next(&self) -> Option<(Moment, Option<usize>)> {
        let running = (0..self.members.len()).filter(|index| !self.stopped.contains(index));
        let due = running.filter_map(|index| Some((self.members[index].deadline()?, Some(index))));
        let arrival = self.wire.first_key_value().map(|(key, _)| (key.0, None));
        due.chain(arrival).min()
    }

    fn deliver(&mut self) {
        let Some((_, (to, message))) = self.wire.pop_first() else {
            return;
        };
        if self.stopped.contains(&to) {
            self.waiting.push((to, message));
        } else {
            self.feed(to, self.now, FailureDetectorEvent::Heard(message));
        }
    }

    /// Clears all faults and delivers queued messages.
    fn heal(&mut self) {
        self.partitioned.clear();
        self.stopped.clear();
        for (to, message) in std::mem::take(&mut self.waiting) {
            self.feed(to, self.now, FailureDetectorEvent::Heard(message));
        }
    }

    /// Returns whether every healthy member lists exactly the healthy members.
    fn agrees(&self, now: Moment) -> bool {
        let up = |index: &usize| !self.partitioned.contains(index) && !self.stopped.contains(index);
        let there: Vec<_> = (0..self.members.len()).filter(up).collect();
        let wanted: Vec<_> = there.iter().map(|index| format!("m{index:02}")).collect();
        there.iter().all(|index| self.names(*index, now) == wanted)
    }
}

/// After a mass join, all members discover each other within a few heartbeats.
#[test]
fn a_mass_join_converges_quickly_with_bounded_traffic() {
    let mut fleet = Fleet::new(30, 1);
    fleet.run(at(1_200));
    assert!(fleet.agrees(at(1_200)));
    assert!(fleet.beats <= 30 * 3, "{} heartbeats", fleet.beats);
    let before = fleet.beats;
    fleet.run(at(21_200));
    let idle = fleet.beats - before;
    assert!((180..=234).contains(&idle), "{idle} heartbeats in two TTLs");
    assert_eq!(fleet.drops, []);
}

/// All members detect a crash within 1.1 TTLs plus bus latency, and only a few send a probe.
#[test]
fn a_crash_is_detected_soon_after_a_ttl_with_few_probes() {
    for seed in 0..20 {
        let mut fleet = Fleet::new(5, seed);
        fleet.run(at(20_000));
        fleet.stopped.insert(3);
        let before = fleet.beats;
        fleet.run(at(31_200));
        assert!(fleet.agrees(at(31_200)), "seed {seed}");
        assert!(fleet.beats - before <= 4 * 5 + 4, "seed {seed}");
        let premature = fleet.drops.iter().find(|(when, ..)| *when < at(26_600));
        assert_eq!(
            premature, None,
            "seed {seed}: removed less than a TTL after its last heartbeat"
        );
    }
}

/// G6, M7: injects random partitions, pauses, message loss and outages. A fault shorter than half a
/// TTL never causes a removal, and a faulty member never removes its peers. All member lists
/// converge within two TTLs of recovery.
#[test]
fn random_faults_never_remove_a_healthy_member() {
    for seed in 0..40 {
        let mut fleet = Fleet::new(6, seed);
        let mut random = StdRng::seed_from_u64(seed + 7_000);
        let mut now = at(15_000);
        fleet.run(now);
        for _ in 0..12 {
            let victim = random.random_range(0..6);
            let short = random.random_bool(0.5);
            let duration = random.random_range(if short { 1..4_000 } else { 12_000..60_000 });
            let (all, pause) = (random.random_bool(0.3), random.random_bool(0.5));
            let victims: Vec<usize> = if all { (0..6).collect() } else { vec![victim] };
            let set = if pause { &mut fleet.stopped } else { &mut fleet.partitioned };
            set.extend(&victims);
            fleet.drops.clear();
            now = now + Duration::from_millis(duration);
            fleet.run(now);
            fleet.heal();
            now = now + TTL * 2;
            fleet.run(now);
            let context = format!("seed {seed}: {victims:?} for {duration} ms, paused: {pause}");
            for (when, who, whom) in &fleet.drops {
                assert!(!short && !all, "{context}: m{who} dropped {whom} at {when:?}");
                assert_eq!(*whom, format!("m{victim:02}"), "{context}: by m{who} at {when:?}");
                assert_ne!(*who, victim, "{context}: the faulty member dropped {whom}");
            }
            assert!(fleet.agrees(now), "{context}");
        }
    }
}

/// The bus drops 10% of heartbeats. A member is only removed after at least three consecutive
/// heartbeats are lost.
#[test]
fn a_lossy_bus_rarely_causes_removals() {
    let mut fleet = Fleet::new(8, 3);
    fleet.loss = 0.1;
    fleet.run(at(600_000));
    // With 8·7 pairs and 200 heartbeats each, we expect about ten removals.
    assert!(fleet.drops.len() <= 30, "{}", fleet.drops.len());
}

#[test]
fn the_same_seed_produces_the_same_run() {
    let history = |seed| {
        let mut fleet = Fleet::new(5, seed);
        fleet.loss = 0.2;
        fleet.run(at(100_000));
        (format!("{:?}", fleet.members), fleet.drops, fleet.beats)
    };
    assert_eq!(history(5), history(5));
    assert_ne!(history(5).0, history(6).0);
}
