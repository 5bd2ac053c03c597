//! Runs the lease and membership machines against a store that is away or slow (T6, T7).

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::lease::{Action, Config, Event, LeaseMachine, Patience};
use super::membership::{BeatAnswer, JoinAnswer, Membership, MembershipAction, MembershipEvent};
use crate::errors::ErrorKind;
use crate::lock::Claim;
use crate::numbers::{ClaimId, FencingToken, Incarnation, Instance};
use crate::time::Moment;
use crate::trust::LeaseTiming;

const START: Moment = Moment::since_origin(Duration::ZERO);

/// A machine that holds a lease from `START`.
trait Holder {
    /// Delivers a tick, or a response. Returns the new renewals, and updates `until`.
    fn step(&mut self, now: Moment, reply: Option<Reply>, until: &mut Moment) -> Vec<u64>;
    fn deadline(&self) -> Option<Moment>;
}

type Reply = (u64, Result<(), ErrorKind>);

impl Holder for LeaseMachine {
    fn step(&mut self, now: Moment, reply: Option<Reply>, until: &mut Moment) -> Vec<u64> {
        let event = reply.map_or(Event::Tick, |(request, result)| match result {
            Ok(()) => Event::Renewed { request },
            Err(kind) => Event::Failed { request, kind },
        });
        let mut sent = Vec::new();
        for action in Self::step(self, now, event) {
            match action {
                Action::Renew { request, .. } => sent.push(request),
                Action::Trust { until: end } => *until = end,
                other => panic!("{other:?} at {now:?}"),
            }
        }
        self.check().unwrap();
        sent
    }

    fn deadline(&self) -> Option<Moment> {
        Self::deadline(self)
    }
}

impl Holder for Membership {
    fn step(&mut self, now: Moment, reply: Option<Reply>, until: &mut Moment) -> Vec<u64> {
        let event = reply.map_or(MembershipEvent::Tick, |(request, result)| {
            let alive = |()| BeatAnswer::Alive { memory: "m".into() };
            let answer = result.map_or_else(BeatAnswer::Failed, alive);
            MembershipEvent::BeatAnswered { request, answer }
        });
        let mut sent = Vec::new();
        for action in Self::step(self, now, event) {
            match action {
                MembershipAction::Beat { request, .. } => sent.push(request),
                MembershipAction::Trusted { until: end } => *until = end,
                other => panic!("{other:?} at {now:?}"),
            }
        }
        self.check(now).unwrap();
        sent
    }

    fn deadline(&self) -> Option<Moment> {
        Self::deadline(self)
    }
}

fn holders(timing: LeaseTiming, seed: u64) -> [Box<dyn Holder>; 2] {
    let (instance, id) = (Instance::from_random(1), ClaimId::new(1));
    let config = Config {
        claim: Claim::new("key".into(), "a".into(), instance, id, timing.ttl()),
        trust: timing,
        patience: Patience::Wait,
        wakes: true,
        stall_limit: None,
    };
    let (request, token) = (1, FencingToken::new(7));
    let mut lease = LeaseMachine::new(config, START, StdRng::seed_from_u64(seed));
    drop(lease.step(START, Event::Tick));
    drop(lease.step(START, Event::Granted { request, token }));
    let mut member = Membership::new(timing, StdRng::seed_from_u64(seed), START);
    let answer = JoinAnswer::Member {
        incarnation: Incarnation::new(1),
        memory: "m".into(),
        expires_in: timing.ttl(),
    };
    drop(member.step(START, MembershipEvent::Tick));
    drop(member.step(START, MembershipEvent::JoinAnswered { request, answer }));
    [Box::new(lease), Box::new(member)]
}

/// Runs a holder for three TTLs, and returns the number of renewals. `store` gives the latency and
/// result of a request that is sent at the given time. Panics if the work would have to stop.
fn run(
    holder: &mut dyn Holder,
    timing: LeaseTiming,
    store: impl Fn(Moment) -> (Duration, Result<(), ErrorKind>),
) -> usize {
    let (mut until, mut renewals) = (timing.until(START), 0);
    let mut replies: Vec<(Moment, Reply)> = Vec::new();
    loop {
        replies.sort_by_key(|(at, _)| *at);
        let tick_at = holder.deadline().unwrap();
        let is_reply = replies.first().is_some_and(|(at, _)| *at <= tick_at);
        let reply = is_reply.then(|| replies.remove(0));
        let now = reply.map_or(tick_at, |(at, _)| at);
        if now > START + timing.ttl() * 3 {
            return renewals;
        }
        assert!(now + timing.stop_lead() < until, "{timing:?} at {now:?}");
        for request in holder.step(now, reply.map(|(_, reply)| reply), &mut until) {
            let (latency, result) = store(now);
            replies.push((now + latency, (request, result)));
            renewals += 1;
        }
    }
}

fn timing(ttl: Duration) -> LeaseTiming {
    LeaseTiming::with_limit(ttl, None, ttl).unwrap()
}

/// Checks an outage that begins at any point of the renewal cycle, and that either refuses requests
/// or drops them.
fn assert_survives(timing: LeaseTiming, outage: Duration) {
    let refused = (Duration::ZERO, Err(ErrorKind::Unavailable));
    let dropped = (timing.request_timeout(), Err(ErrorKind::Indeterminate));
    for (step, failure) in (0..=40).flat_map(|step| [(step, refused), (step, dropped)]) {
        let begins = START + timing.renew_every() * step / 20;
        for mut holder in holders(timing, step.into()) {
            run(&mut *holder, timing, |now| {
                let is_away = (begins..begins + outage).contains(&now);
                if is_away { failure } else { (Duration::ZERO, Ok(())) }
            });
        }
    }
}

/// T6, T7.
#[test]
fn work_survives_an_outage_of_half_the_ttl() {
    for seconds in [1, 3, 10, 30, 100] {
        let timing = timing(Duration::from_secs(seconds));
        assert_survives(timing, timing.ttl() / 2);
        assert_survives(timing.stopping_early(), timing.ttl() / 2);
    }
}

/// T6.
#[test]
fn a_ttl_of_100_seconds_survives_an_outage_of_a_minute() {
    let timing = timing(Duration::from_secs(100));
    assert_survives(timing, Duration::from_mins(1));
    assert_survives(timing.stopping_early(), Duration::from_mins(1));
}

/// T7.
#[test]
fn a_slow_store_gets_few_extra_renewals() {
    let timing = LeaseTiming::default();
    let renewals = |millis| {
        let store = |_| (Duration::from_millis(millis), Ok(()));
        holders(timing, 1).map(|mut holder| run(&mut *holder, timing, store))
    };
    assert_eq!(renewals(2_800), renewals(0));
    for (slow, usual) in renewals(3_300).into_iter().zip(renewals(0)) {
        assert!(slow <= usual * 2, "{slow} instead of {usual}");
    }
}

/// T1, T7.
#[test]
fn a_repeated_renewal_extends_the_window_from_its_own_request() {
    let timing = LeaseTiming::default();
    for mut holder in holders(timing, 1) {
        let mut until = timing.until(START);
        let first_at = holder.deadline().unwrap();
        let first = holder.step(first_at, None, &mut until)[0];
        let second_at = holder.deadline().unwrap();
        let second = holder.step(second_at, None, &mut until)[0];
        holder.step(second_at, Some((first, Ok(()))), &mut until);
        assert_eq!(until, timing.until(first_at));
        holder.step(second_at, Some((second, Ok(()))), &mut until);
        assert_eq!(until, timing.until(second_at));
    }
}
