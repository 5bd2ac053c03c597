//! M: membership under clock skew, lost heartbeats and store outages.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{EndReason, LostCause};
use coordinator_sim::faults::Class;
use coordinator_sim::figures::is_led;
use coordinator_sim::invariants::Verdict;
use coordinator_sim::observation::Observation;
use coordinator_sim::state::{Phase, WorldState};
use coordinator_sim::worlds::Kind;

use super::play::{Scenario, ensure};
use super::undisturbed::keeps_its_leader;

/// The worlds used here, all of which keep their membership in the store.
const STORED: [Kind; 4] = [Kind::Leases, Kind::Shards, Kind::Dense, Kind::TwoGroups];

/// Checks that no membership, leadership or shard is lost involuntarily during the fault phase.
fn nothing_ends(state: &WorldState, observation: &Observation) -> Verdict {
    if state.phase != Phase::Faulty {
        return Ok(());
    }
    match observation {
        Observation::Store(Event::Ended { id, reason, .. }) => {
            ensure(*reason == EndReason::Left, || format!("{id} ended: {reason:?}"))
        }
        Observation::Store(Event::Evicted { id, .. }) => Err(format!("{id} was evicted")),
        Observation::Lost(id, cause) => {
            let hold = &state.holds[*id];
            // A voluntary release has the cause `Released`.
            let is_voluntary = *cause == LostCause::Released;
            ensure(is_voluntary, || format!("{} lost by {}: {cause}", hold.what, hold.process))
        }
        _ => Ok(()),
    }
}

#[test]
#[should_panic(expected = "THE-SCENARIO-ITSELF")]
fn an_involuntary_loss_is_detected() {
    let scenario = Scenario::of(&[Kind::Shards], &[Class::Partition]);
    let scenario = scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 3));
    scenario.play(|| |state, observation, _| nothing_ends(state, observation));
}

/// Runs the scenario and returns the number of store writes.
fn writes(classes: &[Class]) -> u64 {
    let scenario = Scenario::of(&STORED, classes).fitting(keeps_its_leader);
    let played = scenario.play(|| {
        |state, observation, counts| {
            if let (Observation::Store(_), Phase::Faulty) = (observation, state.phase) {
                counts.add("writes");
            }
            nothing_ends(state, observation)
        }
    });
    played.count("writes")
}

/// M4: clocks repeatedly jump an hour ahead or behind, without changing the store's write rate.
#[test]
fn m4_an_hour_of_clock_skew_causes_no_hot_loop_or_expiry() {
    let (skewed, baseline) = (writes(&[Class::MemberWall]), writes(&[]));
    assert!(baseline > 500, "{baseline} writes");
    let allowed = baseline / 20;
    assert!(
        skewed.abs_diff(baseline) <= allowed,
        "{skewed} writes with wrong clocks, {baseline} without"
    );
}

/// M5: a member is partitioned for less than two heartbeat intervals, at most once per TTL.
#[test]
fn m5_one_missed_heartbeat_is_tolerated() {
    let cuts = [Class::Partition, Class::OneWayOut, Class::OneWayIn];
    let scenario = Scenario::of(&STORED, &cuts).fitting(keeps_its_leader);
    let scenario = scenario.lasting(|timing| (timing.ttl / 4, timing.ttl / 4));
    let played = scenario.seeds(3).play(|| {
        let mut cut: BTreeMap<usize, Duration> = BTreeMap::new();
        let mut twice: BTreeMap<usize, Duration> = BTreeMap::new();
        let mut beats = BTreeMap::new();
        move |state, observation, counts| {
            let ttl = state.timing.ttl;
            if let Observation::Fault(_, Some(host)) = observation {
                let last = cut.insert(*host, state.now);
                if last.is_some_and(|last| state.since(last) < ttl * 2) {
                    twice.insert(*host, state.now);
                }
            }
            if let Observation::Store(Event::Beat { id, .. }) = observation {
                let last = beats.insert(id.clone(), state.now);
                if last.is_some_and(|last| state.since(last) > ttl / 3 * 3 / 2) {
                    counts.add("missed heartbeats");
                }
            }
            // A member that was cut off twice in a row may miss more than one heartbeat.
            let often = |host: &usize| twice.get(host).is_some_and(|at| state.since(*at) < ttl * 3);
            let excused = match observation {
                Observation::Lost(id, _) => often(&state.holds[*id].process.host),
                _ => twice.keys().any(often),
            };
            if excused {
                return Ok(());
            }
            nothing_ends(state, observation)
        }
    });
    played.at_least(10, "missed heartbeats");
}

/// M7: the store is down for longer than the TTL. Each member rejoins at most once per outage, and
/// the number of writes in the first second afterward is proportional to the number of members.
#[test]
fn m7_after_an_outage_of_the_whole_store_there_is_no_overlap_and_no_storm() {
    let kinds = [Kind::Leases, Kind::Shards, Kind::TwoGroups];
    let scenario = Scenario::of(&kinds, &[Class::StoreOutage]);
    let scenario = scenario.lasting(|timing| (timing.ttl * 5 / 4, timing.ttl * 2));
    let played = scenario.play(|| {
        let (mut outages, mut joins, mut since, mut written) = (1, 0, None, 0);
        move |state, observation, counts| {
            let members = state.hosts.len();
            let just = since.is_some_and(|at| state.since(at) < Duration::from_secs(1));
            match observation {
                Observation::Fault(Class::StoreOutage, _) => outages += 1,
                Observation::Healed(Class::StoreOutage, _) => {
                    (since, written) = (Some(state.now), 0);
                    counts.add("outages");
                }
                Observation::Store(Event::Joined { .. }) => joins += 1,
                _ => {}
            }
            if let (Observation::Store(_) | Observation::Swapped(_), true) = (observation, just) {
                written += 1;
            }
            let served = state.wanted.iter().filter(|what| is_led(what));
            if matches!(observation, Observation::Closes)
                && served.clone().all(|what| state.is_served(what))
            {
                counts.add("ends");
            }
            if is_past_recovery(state) {
                return Ok(());
            }
            ensure(joins <= outages * members, || {
                format!("{joins} joins by {members} members in {outages} outages")
            })?;
            let shards = usize::from(state.timing.shards) * state.timing.keyspaces;
            let max = 10 * (members + shards);
            ensure(written <= max, || {
                format!("{written} writes in the first second; the limit is {max}")
            })
        }
    });
    played.at_least(played.runs * 2, "outages");
    played.at_least(played.runs, "ends");
}

/// Returns whether the run has reached the phases in which members are asked to leave.
fn is_past_recovery(state: &WorldState) -> bool {
    !matches!(state.phase, Phase::Faulty | Phase::Healed)
}
