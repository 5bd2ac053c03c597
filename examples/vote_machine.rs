//! Elects a leader among three voters with `coordinator-core` alone: no store, no async runtime and
//! no real time. A partition then cuts the leader off, and the other two voters replace it.
//!
//! `cargo run --example vote_machine`
#![allow(clippy::print_stdout, reason = "examples print their results")]

use std::time::Duration;

use anyhow::{Context, ensure};
use coordinator_core::machine::vote::{
    Action, ClockReading, Config, ElectionFingerprint, Electorate, Event, Message, Vote,
};
use coordinator_core::trust::LeaseTiming;
use coordinator_core::{Bytes, Instance, Key, MemberId, Moment};
use rand::SeedableRng;
use rand::rngs::StdRng;

const NAMES: [&str; 3] = ["a", "b", "c"];
/// How long a packet takes to arrive, and the length of one simulation step.
const LATENCY: Duration = Duration::from_millis(5);

/// One process: a vote machine and its driver.
struct Voter {
    config: Config,
    vote: Vote,
    fingerprint: ElectionFingerprint,
    /// When to ask the other voters to confirm our leadership, if we have won.
    confirm_at: Option<Moment>,
    requests: u64,
    /// Packets to send to every other voter.
    outbox: Vec<Bytes>,
}

impl Voter {
    /// A real process must use a new random `seed` every time it starts.
    fn start(name: &str, seed: u64, trust: LeaseTiming, at: ClockReading) -> Self {
        let config = Config {
            me: MemberId::new(name),
            instance: Instance::from_random(seed.into()),
            electorate: Electorate::Fixed(NAMES.map(MemberId::new).into()),
            trust,
            round_trip: 2 * LATENCY,
        };
        let mut voter = Self {
            vote: Vote::new(config.clone(), at, StdRng::seed_from_u64(seed)),
            fingerprint: ElectionFingerprint::new(&Key::new("jobs"), &config.electorate, &trust),
            config,
            confirm_at: None,
            requests: 0,
            outbox: Vec::new(),
        };
        voter.step(at, Event::Stand { floor: None });
        voter
    }

    fn is_leader(&self, now: Moment) -> bool {
        self.vote.trusted_until().is_some_and(|until| now < until)
    }

    fn run_timers(&mut self, at: ClockReading) {
        if self.vote.deadline().is_some_and(|due| at.now >= due) {
            self.step(at, Event::Tick);
        }
        // Winning isn't enough. A member only leads for as long as it keeps asking for confirmation.
        if self.confirm_at.is_some_and(|due| at.now >= due) {
            self.confirm_at = Some(at.now + self.config.trust.renew_every());
            self.requests += 1;
            self.step(at, Event::Confirm { request: self.requests });
        }
    }

    fn receive(&mut self, at: ClockReading, packet: &[u8]) {
        match self.fingerprint.open(packet) {
            Ok((message, to)) if to.is_none_or(|to| to == self.config.instance) => {
                self.step(at, Event::Received(message));
            }
            Ok(_) => {} // addressed to another process
            Err(error) => println!("{} drops a packet: {error}", self.config.me),
        }
    }

    fn step(&mut self, at: ClockReading, event: Event) {
        let (me, instance) = (&self.config.me, self.config.instance);
        let seal =
            |body, to| self.fingerprint.seal(&Message { from: me.clone(), instance, body }, to);
        for action in self.vote.step(at, event) {
            match action {
                Action::Broadcast(body) => self.outbox.push(seal(body, None)),
                Action::Send { instance, body, .. } => self.outbox.push(seal(body, Some(instance))),
                Action::Won { term } => {
                    println!("{:>7.2?}  {me} wins term {term}", at.now.as_duration());
                    self.confirm_at = Some(at.now);
                }
                Action::Deposed { term } => {
                    println!("{:>7.2?}  {me} loses term {term}", at.now.as_duration());
                    self.confirm_at = None;
                }
                Action::Confirmed { .. } | Action::Refused { .. } | Action::Changed => {}
            }
        }
    }
}

/// The simulated network and clocks.
struct Network {
    now: Moment,
    voters: Vec<Voter>,
    /// The voter that can neither send nor receive.
    cut_off: Option<usize>,
}

impl Network {
    /// Lets 20 s pass, checks that there are never two leaders, and returns the last one's index.
    fn run(&mut self) -> anyhow::Result<usize> {
        let end = self.now + Duration::from_secs(20);
        while self.now < end {
            self.now = self.now + LATENCY;
            let at = clocks(self.now)?;
            let sent: Vec<_> = self.voters.iter_mut().map(|it| it.outbox.split_off(0)).collect();
            for (to, voter) in self.voters.iter_mut().enumerate() {
                for (from, packets) in sent.iter().enumerate() {
                    if from != to && self.cut_off.is_none_or(|it| it != from && it != to) {
                        for packet in packets {
                            voter.receive(at, packet);
                        }
                    }
                }
                voter.run_timers(at);
            }
            let leaders = self.voters.iter().filter(|it| it.is_leader(self.now));
            ensure!(leaders.count() <= 1, "two voters lead at {:?}", self.now);
        }
        self.voters.iter().position(|it| it.is_leader(self.now)).context("nobody leads")
    }
}

/// A real process reads `now` and `steady` from monotonic clocks, and `wall_millis` from the system's.
fn clocks(now: Moment) -> anyhow::Result<ClockReading> {
    Ok(ClockReading { now, steady: now, wall_millis: now.as_duration().as_millis().try_into()? })
}

fn main() -> anyhow::Result<()> {
    let trust = LeaseTiming::new(Duration::from_secs(2))?;
    let at = clocks(Moment::ZERO)?;
    let voters = (1..).zip(NAMES).map(|(seed, name)| Voter::start(name, seed, trust, at));
    let mut network = Network { now: at.now, voters: voters.collect(), cut_off: None };

    let first = network.run()?;
    println!("{} leads, and is now cut off", NAMES[first]);
    network.cut_off = Some(first);

    let second = network.run()?;
    ensure!(second != first, "a voter leads without a majority");
    println!("{} has taken over, and the partition now heals", NAMES[second]);
    network.cut_off = None;

    ensure!(network.run()? == second, "the former leader disrupted its successor");
    let known = network.voters[first].vote.leader(network.now).context("no leader is known")?;
    println!("{} follows {}", NAMES[first], known.member);
    Ok(())
}
