//! Simulates small groups on one thread, from one seed, with faults.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::tests::{TTL, at, instance, published};
use super::*;

/// A small group on one thread. Messages are delivered to all members a little later, unless a
/// fault prevents it.
struct Fleet {
    members: Vec<FailureDetector>,
    /// Messages under way, by arrival time, then by number.
    wire: BTreeMap<(Moment, u64), (usize, HeartbeatMessage)>,
    sent: u64,
    random: StdRng,
    /// Members that neither send nor receive, and are not told so.
    cut: BTreeSet<usize>,
    /// Members that do not run, and the messages that wait for them.
    stopped: BTreeSet<usize>,
    waiting: Vec<(usize, HeartbeatMessage)>,
    now: Moment,
    loss: f64,
    /// The last list of members that each member reported.
    seen: Vec<Vec<String>>,
    /// Removals: when, by which member, and which name.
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
            cut: BTreeSet::new(),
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
        if self.cut.contains(&index) {
            return;
        }
        for to in 0..self.members.len() {
            self.sent += 1;
            let lost = self.random.random_bool(self.loss);
            if !lost && !self.cut.contains(&to) {
                let delay = Duration::from_millis(self.random.random_range(1..=50));
                let key = (now + delay, self.sent);
                self.wire.insert(key, (to, message.clone()));
            }
        }
    }

    fn run(&mut self, until: Moment) {
        while let Some((next, index)) = self.next().filter(|(next, _)| *next <= until) {
            // A member that was stopped runs late.
            self.now = self.now.max(next);
            match index {
                Some(index) => self.feed(index, self.now, FailureDetectorEvent::Tick),
                None => self.deliver(),
            }
        }
        self.now = until;
    }

    /// The time of the next event: a deadline of this member, or an arrival.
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

    /// Lets all members run again, and read the messages that arrived meanwhile.
    fn heal(&mut self) {
        self.cut.clear();
        self.stopped.clear();
        for (to, message) in std::mem::take(&mut self.waiting) {
            self.feed(to, self.now, FailureDetectorEvent::Heard(message));
        }
    }

    /// Whether all members that run and are connected list exactly each other.
    fn agrees(&self, now: Moment) -> bool {
        let up = |index: &usize| !self.cut.contains(index) && !self.stopped.contains(index);
        let there: Vec<_> = (0..self.members.len()).filter(up).collect();
        let wanted: Vec<_> = there.iter().map(|index| format!("m{index:02}")).collect();
        there.iter().all(|index| self.names(*index, now) == wanted)
    }
}

/// A mass join: all members know each other within a few heartbeats, and the traffic is bounded.
#[test]
fn thirty_that_start_at_once_know_each_other_soon_and_at_a_bounded_price() {
    let mut fleet = Fleet::new(30, 1);
    fleet.run(at(1_200));
    assert!(fleet.agrees(at(1_200)));
    assert!(fleet.beats <= 30 * 3, "{} beats", fleet.beats);
    let before = fleet.beats;
    fleet.run(at(21_200));
    let idle = fleet.beats - before;
    assert!((180..=234).contains(&idle), "{idle} beats in two ttl");
    assert_eq!(fleet.drops, []);
}

/// All members notice a death within 1.1 ttl, plus the delays of the bus. Few of them send a
/// heartbeat to test their connection.
#[test]
fn a_death_is_seen_by_all_soon_after_a_ttl_and_costs_few_tests() {
    for seed in 0..20 {
        let mut fleet = Fleet::new(5, seed);
        fleet.run(at(20_000));
        fleet.stopped.insert(3);
        let before = fleet.beats;
        fleet.run(at(31_200));
        assert!(fleet.agrees(at(31_200)), "seed {seed}");
        assert!(fleet.beats - before <= 4 * 5 + 4, "seed {seed}");
        let hasty = fleet.drops.iter().find(|(when, ..)| *when < at(26_600));
        assert_eq!(
            hasty, None,
            "seed {seed}: before its last beat was a ttl ago"
        );
    }
}

/// G6, M7: random partitions, pauses, losses and outages. A member that was partitioned or paused
/// for less than half a ttl is removed by nobody. A member that does not run or is partitioned
/// removes nobody. After the faults, all agree within two ttl.
#[test]
fn random_faults_never_cost_a_healthy_member_its_place() {
    for seed in 0..40 {
        let mut fleet = Fleet::new(6, seed);
        let mut random = StdRng::seed_from_u64(seed + 7_000);
        let mut now = at(15_000);
        fleet.run(now);
        for _ in 0..12 {
            let victim = random.random_range(0..6);
            let short = random.random_bool(0.5);
            let span = random.random_range(if short { 1..4_000 } else { 12_000..60_000 });
            let (all, pause) = (random.random_bool(0.3), random.random_bool(0.5));
            let victims: Vec<usize> = if all { (0..6).collect() } else { vec![victim] };
            let set = if pause {
                &mut fleet.stopped
            } else {
                &mut fleet.cut
            };
            set.extend(&victims);
            fleet.drops.clear();
            now = now + Duration::from_millis(span);
            fleet.run(now);
            fleet.heal();
            now = now + TTL * 2;
            fleet.run(now);
            let context = format!("seed {seed}: {victims:?} for {span} ms, paused: {pause}");
            for (when, who, whom) in &fleet.drops {
                assert!(
                    !short && !all,
                    "{context}: m{who} dropped {whom} at {when:?}"
                );
                assert_eq!(
                    *whom,
                    format!("m{victim:02}"),
                    "{context}: by m{who} at {when:?}"
                );
                assert_ne!(*who, victim, "{context}: it dropped {whom}");
            }
            assert!(fleet.agrees(now), "{context}");
        }
    }
}

/// One heartbeat in ten is lost. A member is removed only if three in a row are.
#[test]
fn a_lossy_bus_costs_no_more_than_chance_does() {
    let mut fleet = Fleet::new(8, 3);
    fleet.loss = 0.1;
    fleet.run(at(600_000));
    // 8·7 pairs, 200 heartbeats each, and three of four in a row lost: about ten are expected.
    assert!(fleet.drops.len() <= 30, "{}", fleet.drops.len());
}

/// The same seed gives the same run.
#[test]
fn a_run_repeats_bit_by_bit() {
    let history = |seed| {
        let mut fleet = Fleet::new(5, seed);
        fleet.loss = 0.2;
        fleet.run(at(100_000));
        (format!("{:?}", fleet.members), fleet.drops, fleet.beats)
    };
    assert_eq!(history(5), history(5));
    assert_ne!(history(5).0, history(6).0);
}
