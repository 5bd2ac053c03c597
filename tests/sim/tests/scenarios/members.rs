//! M: members with wrong clocks, lost heartbeats, or an unavailable store.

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

use super::play::{Scenario, that};
use super::undisturbed::keeps_its_leader;

/// By lease, and with shards, in one group and in two.
const STORED: [Kind; 4] = [Kind::Leases, Kind::Shards, Kind::Dense, Kind::TwoGroups];

/// While there are faults, no membership, leadership or shard ends except on request.
fn nothing_ends(state: &WorldState, seen: &Observation) -> Verdict {
    if state.phase != Phase::Faulty {
        return Ok(());
    }
    match seen {
        Observation::Store(Event::Ended { id, reason, .. }) => {
            that(*reason == EndReason::Left, || {
                format!("{id} ended: {reason:?}")
            })
        }
        Observation::Store(Event::Evicted { id, .. }) => Err(format!("{id} was evicted")),
        Observation::Lost(id, cause) => {
            let hold = &state.holds[*id];
            // A voluntary release has the cause `Released`.
            let let_go = *cause == LostCause::Released;
            that(let_go, || {
                format!("{} of {}: {cause}", hold.what, hold.process)
            })
        }
        _ => Ok(()),
    }
}

#[test]
#[should_panic(expected = "THE-SCENARIO-ITSELF")]
fn an_end_that_nobody_asked_for_is_noticed() {
    let scenario = Scenario::of(&[Kind::Shards], &[Class::Partition]);
    let scenario = scenario.lasting(|timing| (timing.ttl * 2, timing.ttl * 3));
    scenario.play(|| |state, seen, _| nothing_ends(state, seen));
}

/// How often the store is written to in a run.
fn writes(classes: &[Class]) -> u64 {
    let scenario = Scenario::of(&STORED, classes).fitting(keeps_its_leader);
    let played = scenario.play(|| {
        |state, seen, counts| {
            if let (Observation::Store(_), Phase::Faulty) = (seen, state.phase) {
                counts.add("writes");
            }
            nothing_ends(state, seen)
        }
    });
    played.count("writes")
}

/// M4: clocks are repeatedly an hour ahead or behind. The store gets as many writes as without the fault.
#[test]
fn m4_a_clock_that_is_an_hour_off_spins_no_loop_and_ends_nobody() {
    let (off, quiet_period) = (writes(&[Class::MemberWall]), writes(&[]));
    assert!(quiet_period > 500, "{quiet_period} writes");
    let allowed = quiet_period / 20;
    assert!(
        off.abs_diff(quiet_period) <= allowed,
        "{off} writes with wrong clocks, {quiet_period} without"
    );
}

/// M5: a member is cut off for less than two heartbeats, not again within a ttl.
#[test]
fn m5_one_missed_heartbeat_is_tolerated() {
    let cuts = [Class::Partition, Class::OneWayOut, Class::OneWayIn];
    let scenario = Scenario::of(&STORED, &cuts).fitting(keeps_its_leader);
    let scenario = scenario.lasting(|timing| (timing.ttl / 4, timing.ttl / 4));
    let played = scenario.seeds(3).play(|| {
        let mut cut: BTreeMap<usize, Duration> = BTreeMap::new();
        let mut twice: BTreeMap<usize, Duration> = BTreeMap::new();
        let mut beats = BTreeMap::new();
        move |state, seen, counts| {
            let ttl = state.timing.ttl;
            if let Observation::Fault(_, Some(host)) = seen {
                let last = cut.insert(*host, state.now);
                if last.is_some_and(|last| state.since(last) < ttl * 2) {
                    twice.insert(*host, state.now);
                }
            }
            if let Observation::Store(Event::Beat { id, .. }) = seen {
                let last = beats.insert(id.clone(), state.now);
                if last.is_some_and(|last| state.since(last) > ttl / 3 * 3 / 2) {
                    counts.add("missed heartbeats");
                }
            }
            // A member that was cut off twice in a row may miss more than one heartbeat.
            let often = |host: &usize| twice.get(host).is_some_and(|at| state.since(*at) < ttl * 3);
            let excused = match seen {
                Observation::Lost(id, _) => often(&state.holds[*id].process.host),
                _ => twice.keys().any(often),
            };
            if excused {
                return Ok(());
            }
            nothing_ends(state, seen)
        }
    });
    played.at_least(10, "missed heartbeats");
}

/// M7: the store is down for longer than the ttl. Each member rejoins at most once per outage, and the writes in the
/// first second afterwards are proportional to the number of members.
#[test]
fn m7_after_an_outage_of_the_whole_store_there_is_no_overlap_and_no_storm() {
    let kinds = [Kind::Leases, Kind::Shards, Kind::TwoGroups];
    let scenario = Scenario::of(&kinds, &[Class::StoreOutage]);
    let scenario = scenario.lasting(|timing| (timing.ttl * 5 / 4, timing.ttl * 2));
    let played = scenario.play(|| {
        let (mut outages, mut joins, mut since, mut written) = (1, 0, None, 0);
        move |state, seen, counts| {
            let members = state.hosts.len();
            let just = since.is_some_and(|at| state.since(at) < Duration::from_secs(1));
            match seen {
                Observation::Fault(Class::StoreOutage, _) => outages += 1,
                Observation::Healed(Class::StoreOutage, _) => {
                    (since, written) = (Some(state.now), 0);
                    counts.add("outages");
                }
                Observation::Store(Event::Joined { .. }) => joins += 1,
                _ => {}
            }
            if let (Observation::Store(_) | Observation::Swapped(_), true) = (seen, just) {
                written += 1;
            }
            let served = state.wanted.iter().filter(|what| is_led(what));
            if matches!(seen, Observation::Closes)
                && served.clone().all(|what| state.is_served(what))
            {
                counts.add("ends");
            }
            if is_asked(state) {
                return Ok(());
            }
            that(joins <= outages * members, || {
                format!("{joins} joins of {members} members in {outages} outages")
            })?;
            let shards = usize::from(state.timing.shards) * state.timing.keyspaces;
            let most = 10 * (members + shards);
            that(written <= most, || {
                format!("{written} writes at once, allowed are {most}")
            })
        }
    });
    played.at_least(played.runs * 2, "outages");
    played.at_least(played.runs, "ends");
}

/// Whether members leave and return for other reasons.
fn is_asked(state: &WorldState) -> bool {
    !matches!(state.phase, Phase::Faulty | Phase::Healed)
}
