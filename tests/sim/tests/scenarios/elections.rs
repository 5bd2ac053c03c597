//! E: elections by lease and by vote.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_node::core::LostCause;
use coordinator_sim::bounds::{Bound, COOL_DOWN, Timing};
use coordinator_sim::faults::Class;
use coordinator_sim::figures::is_led;
use coordinator_sim::observation::Observation;
use coordinator_sim::state::{Hold, Phase, Process, WorldState};
use coordinator_sim::worlds::Kind;

use super::play::{Scenario, ensure};
use super::undisturbed::{Undisturbed, is_over, keeps_its_leader};

/// All worlds that focus on elections.
const ALL: [Kind; 3] = [Kind::Leases, Kind::Votes, Kind::Live];

/// Returns the current leader, if there is one.
fn leader(state: &WorldState) -> Option<&Hold> {
    let mut holds = state.open_holds().map(|(_, hold)| hold);
    holds.find(|hold| is_led(&hold.what) && hold.is_trusted())
}

/// Returns whether a process that has just been killed was the leader.
fn was_leading(state: &WorldState, process: Process) -> bool {
    let holds = state.holds.iter().rev();
    let mut its = holds.filter(|hold| hold.process == process && is_led(&hold.what));
    its.any(|hold| hold.lost.is_none() && hold.stopped == Some(state.now))
}

/// Bounds the failover time after a leader dies, assuming all other members are healthy.
fn successor_within(timing: &Timing) -> Bound {
    let bound = match timing.window {
        None => Bound::new()
            .and("the dead leader's lease", timing.ttl)
            .and("an unused reservation", timing.ttl)
            .and("a lost hint", Duration::from_secs(5)),
        Some(window) => Bound::new()
            .and("timeouts and split votes", window * 6)
            .and("the dead leader's lease", window),
    };
    bound.and("cool-down", COOL_DOWN)
}

/// E4: every killed leader is replaced within the bound, measured from the most recent crash or
/// restart of any member.
#[test]
fn e4_a_killed_leader_has_a_successor_within_the_bound() {
    let scenario = Scenario::of(&ALL, &[Class::Crash, Class::RestartSameId]);
    let played = scenario.seeds(3).play(|| {
        let mut since = None;
        move |state, observation, counts| {
            let abstention = state.timing.window.unwrap_or_default() * 2;
            match observation {
                Observation::Crashed(process) if was_leading(state, *process) => {
                    counts.add("leaders killed");
                    since = Some(state.now);
                }
                // A restarted member abstains for a while, and it may have been next in line.
                Observation::Crashed(_) | Observation::Started(_) if since.is_some() => {
                    since = Some(state.now);
                }
                Observation::Begins(id)
                    if is_led(&state.holds[*id].what) && since.take().is_some() =>
                {
                    counts.add("successors");
                }
                Observation::Sample if !is_over(state) => {
                    let waited = since.map_or(Duration::ZERO, |at| state.since(at));
                    let enough = state.present().count() > state.hosts.len() / 2;
                    let enough = enough || state.timing.window.is_none();
                    let bound = successor_within(&state.timing).and("abstention", abstention);
                    return ensure(!enough || waited <= bound.total(), || {
                        format!("no leader for {waited:.1?}; the bound is {bound}")
                    });
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(10, "leaders killed");
    played.at_least(8, "successors");
}

/// E5: in every kind of partition, the leader steps down before its successor starts.
#[test]
fn e5_a_leader_that_is_cut_off_steps_down_before_its_successor() {
    let classes = [Class::Partition, Class::OneWayOut, Class::OneWayIn, Class::HalfOpen];
    let scenario = Scenario::of(&ALL, &classes).lasting(|timing| {
        let window = timing.window.unwrap_or(timing.ttl);
        (window * 3 / 2, window * 4)
    });
    let played = scenario.play(|| {
        let mut stepped_down = false;
        move |state, observation, counts| {
            match observation {
                Observation::Lost(id, LostCause::Expired) => {
                    let hold = &state.holds[*id];
                    if is_led(&hold.what) && state.is_alive(hold.process) {
                        counts.add("leaders that stepped down");
                        stepped_down = true;
                    }
                }
                Observation::Begins(id) if is_led(&state.holds[*id].what) => {
                    let begins = &state.holds[*id];
                    let others = state.holds.iter().filter(|hold| hold.what == begins.what);
                    let still = others.filter(|hold| hold.is_trusted()).count();
                    ensure(still == 1, || format!("{still} concurrent leaders"))?;
                    if std::mem::take(&mut stepped_down) {
                        counts.add("successors");
                    }
                }
                _ => {}
            }
            Ok(())
        }
    });
    played.at_least(3, "leaders that stepped down");
    played.at_least(3, "successors");
}

/// E8: the remaining properties are checked by ONE-LEADER and LEADERLESS-BOUNDED.
#[test]
fn e8_repeated_short_partitions_leave_exactly_one_leader() {
    let cuts = [Class::Partition, Class::HalfOpen, Class::OneWayIn];
    let by_store = [&cuts[..], &[Class::StoreOutage]].concat();
    let by_bus = [&cuts[..], &[Class::BusSplit]].concat();
    for (kinds, classes) in [(&[Kind::Leases, Kind::Live][..], by_store), (&ALL[1..], by_bus)] {
        let scenario = Scenario::of(kinds, &classes)
            .lasting(move |_| (Duration::from_millis(500), Duration::from_secs(5)));
        let played = scenario.play(|| {
            let mut settled = 0;
            move |state, observation, counts| {
                match observation {
                    Observation::Fault(..) => counts.add("cuts"),
                    Observation::Sample if state.phase == Phase::Settled => {
                        let leading = |hold: &&Hold| is_led(&hold.what) && hold.is_trusted();
                        let holds = state.open_holds().map(|(_, hold)| hold);
                        settled = holds.filter(leading).count();
                    }
                    Observation::Closes => {
                        counts.add("ends");
                        return ensure(settled == 1, || format!("{settled} leaders at the end"));
                    }
                    _ => {}
                }
                Ok(())
            }
        });
        played.at_least(5 * played.runs, "cuts");
        played.at_least(played.runs, "ends");
    }
}

/// E9: NO-ORPHAN-LEASE and LEADERLESS-BOUNDED check that no lease is orphaned and that the election
/// doesn't stall.
#[test]
fn e9_a_candidate_dies_mid_campaign() {
    let classes = [Class::Crash, Class::RestartSameId, Class::CancelledCall];
    let played = Scenario::of(&ALL, &classes).seeds(3).play(|| {
        |state, observation, counts| {
            if let Observation::Crashed(_) = observation
                && leader(state).is_none()
                && state.now > state.timing.ttl
            {
                counts.add("candidates that died");
            }
            Ok(())
        }
    });
    played.at_least(5, "candidates that died");
    assert!(played.figures.elections > played.runs * 2, "{played:?}");
}

/// E11: a member that joins or returns does not depose the existing leader.
#[test]
fn e11_a_newcomer_never_deposes_a_healthy_leader() {
    let newcomers = [Class::RestartSameId, Class::Leave];
    let joins = Scenario::of(&[Kind::Leases], &[Class::MassJoin]);
    for scenario in [joins, Scenario::of(&ALL, &newcomers)] {
        let played = scenario.fitting(keeps_its_leader).play(|| {
            let mut undisturbed = Undisturbed::default();
            move |state, observation, counts| {
                if let Observation::Started(_) = observation
                    && leader(state).is_some()
                {
                    counts.add("newcomers");
                }
                undisturbed.observe(state, observation)
            }
        });
        played.at_least(5, "newcomers");
    }
}

/// E12: a leader resumes after losing its term. FENCED and ENDED-STAYS-ENDED check that it has no
/// further effect.
#[test]
fn e12_a_resumed_member_neither_seizes_nor_keeps_leadership() {
    let scenario = Scenario::of(&ALL, &[Class::Pause]).seeds(3);
    let played = scenario.fitting(keeps_its_leader).play(|| {
        let mut undisturbed = Undisturbed::default();
        move |state, observation, counts| {
            if let (Observation::Thawed(host), Some(leads)) = (observation, leader(state))
                && leads.process.host != *host
            {
                let open = state.open_holds().map(|(_, hold)| hold);
                let mut old = open.filter(|hold| hold.process.host == *host && is_led(&hold.what));
                let overtaken = old.any(|hold| hold.token < leads.token);
                counts.add(if overtaken {
                    "leaders that woke too late"
                } else {
                    "followers that woke"
                });
            }
            undisturbed.observe(state, observation)
        }
    });
    played.at_least(10, "followers that woke");
    played.at_least(2, "leaders that woke too late");
}

/// E15: tokens keep increasing even if the store loses some or all of its data.
#[test]
fn e15_tokens_strictly_increase() {
    let by_store =
        [Class::Crash, Class::StoreRestart, Class::StoreDataLoss, Class::FailOver, Class::WallBack];
    let by_vote = [Class::Crash, Class::Transfer, Class::MemberWall];
    let stored = Scenario::of(&[Kind::Leases, Kind::Live], &by_store);
    for scenario in [stored, Scenario::of(&[Kind::Votes], &by_vote)] {
        let played = scenario.seeds(3).play(|| {
            let mut highest = BTreeMap::new();
            move |state, observation, counts| {
                let Observation::Begins(id) = observation else {
                    return Ok(());
                };
                let hold = &state.holds[*id];
                let last = highest.insert(hold.what.clone(), hold.token);
                counts.add("terms");
                ensure(last.is_none_or(|last| last < hold.token), || {
                    format!("token {} follows {last:?}", hold.token)
                })
            }
        });
        played.at_least(3 * played.runs, "terms");
    }
}

/// E21: also checks that stalls are never reported falsely.
#[test]
fn e21_work_that_is_stuck_ends_its_term_at_the_stall_limit() {
    let scenario = Scenario::of(&ALL, &[Class::WedgedWork]).seeds(3);
    let scenario = scenario.fitting(|world| world.timing().stall.is_some());
    let scenario = scenario.lasting(|timing| (timing.ttl, timing.ttl * 4));
    let played = scenario.play(|| {
        move |state, observation, counts| {
            if let Observation::Lost(id, LostCause::Stalled) = observation {
                let hold = &state.holds[*id];
                counts.add("stalled terms");
                return ensure(hold.stuck.is_some(), || format!("{} was not stuck", hold.process));
            }
            Ok(())
        }
    });
    played.at_least(5, "stalled terms");
}
